//! Lists the promises of a library, from rustdoc's JSON. Each line has the path of a public item, a space, and one promise.
//!
//! A compatible change only adds lines. A new variant, field or required method can break programs too, so an exhaustive type and a
//! trait have one line with all such members.

use std::collections::{BTreeSet, HashMap};
use std::path::Path;

use anyhow::{Context, Result};
use public_api::tokens::Token;
use rustdoc_types::{
    Attribute, Crate, FORMAT_VERSION, Id, Impl, Item, ItemEnum, StructKind, VariantKind,
};

use crate::docs::read;

/// Traits that rustdoc shows, and that programs cannot name in stable Rust.
const UNSTABLE_TRAITS: [&str; 4] = [
    "Freeze",
    "StructuralPartialEq",
    "TrivialClone",
    "UnsafeUnpin",
];

/// Lists the library that this file describes.
pub fn of_json(json: &Path) -> Result<BTreeSet<String>> {
    let library: Crate = serde_json::from_str(&read(json)?).with_context(|| {
        format!(
            "expected format {FORMAT_VERSION} of Rust {}",
            env!("CARGO_PKG_RUST_VERSION")
        )
    })?;
    let items = public_api::Builder::from_rustdoc_json(json)
        .omit_blanket_impls(true)
        .sorted(false)
        .build()?;
    let declarations = items
        .items()
        .map(|item| (item.id(), declaration(&Vec::from_iter(item.tokens()))));
    let mut listing = Listing {
        items: &library.index,
        declarations: declarations.collect(),
        lines: BTreeSet::new(),
    };
    let root = library.index.get(&library.root).context("it has no root")?;
    listing.add_item(name(root), root);
    Ok(listing.lines)
}

/// A declaration without the modules in its paths, so that a type can move. Types of other projects keep the name of their crate.
fn declaration(tokens: &[&Token]) -> String {
    let (mut text, mut rest, mut is_in_path) = (String::new(), tokens, false);
    while let [token, after @ ..] = rest {
        let word = token.text();
        let is_prefix = matches!(token, Token::Identifier(_) | Token::Type(_))
            && after.first().is_some_and(|next| next.text() == "::");
        if !is_prefix {
            text += word;
        } else if !(is_in_path || word.starts_with("dlog_") || ["core", "alloc"].contains(&word)) {
            text.extend([word, "::"]);
        }
        is_in_path = is_prefix;
        rest = &after[usize::from(is_prefix)..];
    }
    text.replace("#[non_exhaustive] ", "")
        .trim_start_matches("pub ")
        .to_owned()
}

fn name(item: &Item) -> &str {
    item.name.as_deref().unwrap_or_default()
}

/// The visible fields or variants of an item, and whether it has hidden ones.
fn members(item: &Item) -> Option<(Vec<Id>, bool)> {
    let of_tuple = |fields: &[Option<Id>]| {
        (
            fields.iter().flatten().copied().collect(),
            fields.contains(&None),
        )
    };
    Some(match &item.inner {
        ItemEnum::Enum(it) => (it.variants.clone(), it.has_stripped_variants),
        ItemEnum::Struct(it) => match &it.kind {
            StructKind::Unit => (Vec::new(), false),
            StructKind::Tuple(fields) => of_tuple(fields),
            StructKind::Plain {
                fields,
                has_stripped_fields,
            } => (fields.clone(), *has_stripped_fields),
        },
        ItemEnum::Variant(it) => match &it.kind {
            VariantKind::Plain => (Vec::new(), false),
            VariantKind::Tuple(fields) => of_tuple(fields),
            VariantKind::Struct {
                fields,
                has_stripped_fields,
            } => (fields.clone(), *has_stripped_fields),
        },
        _ => return None,
    })
}

/// Whether each implementation of a trait must define this item.
fn is_required(item: &Item) -> bool {
    match &item.inner {
        ItemEnum::Function(function) => !function.has_body,
        ItemEnum::AssocConst { value, .. } => value.is_none(),
        _ => true,
    }
}

struct Listing<'a> {
    items: &'a HashMap<Id, Item>,
    declarations: HashMap<Id, String>,
    lines: BTreeSet<String>,
}

impl<'a> Listing<'a> {
    fn find(&self, ids: &[Id]) -> Vec<&'a Item> {
        ids.iter().filter_map(|id| self.items.get(id)).collect()
    }

    fn promise(&mut self, path: &str, promise: &str) {
        self.lines.insert(format!("{path} {promise}"));
    }

    fn add_declaration(&mut self, path: &str, item: &Item) {
        let Some(text) = self.declarations.get(&item.id).cloned() else {
            return;
        };
        // Programs see neither the private fields of a tuple, nor that a function has become `const`.
        let visible = match text.split_once("(_") {
            Some((head, fields)) if head.starts_with("struct ") && !fields.contains("pub ") => head,
            _ => &text,
        };
        self.promise(path, visible);
        self.promise(path, &visible.replace("const fn ", "fn "));
    }

    fn add_item(&mut self, path: &str, item: &Item) {
        self.add_declaration(path, item);
        if let Some((members, has_hidden)) = members(item) {
            if !has_hidden && !item.attrs.contains(&Attribute::NonExhaustive) {
                let mut names: Vec<_> = self.find(&members).into_iter().map(name).collect();
                // The order of variants gives their numbers.
                if !matches!(item.inner, ItemEnum::Enum(_)) {
                    names.sort_unstable();
                }
                self.promise(path, &format!("has only [{}]", names.join(", ")));
            }
            self.add_children(path, &members);
        }
        match &item.inner {
            ItemEnum::Module(it) => self.add_children(path, &it.items),
            ItemEnum::Struct(it) => self.add_children(path, &it.impls),
            ItemEnum::Enum(it) => self.add_children(path, &it.impls),
            ItemEnum::Trait(it) => {
                let required = self
                    .find(&it.items)
                    .into_iter()
                    .filter(|item| is_required(item));
                let mut names: Vec<_> = required.map(name).collect();
                names.sort_unstable();
                self.promise(path, &format!("requires only [{}]", names.join(", ")));
                if it.is_dyn_compatible {
                    self.promise(path, "is dyn compatible");
                }
                self.add_children(path, &it.items);
                self.add_children(path, &it.implementations);
            }
            _ => {}
        }
    }

    fn add_children(&mut self, path: &str, ids: &[Id]) {
        for child in self.find(ids) {
            match &child.inner {
                ItemEnum::Impl(block) => self.add_impl(path, child, block),
                ItemEnum::Use(export) => match self.find(export.id.as_slice()).pop() {
                    Some(target) if export.is_glob => self.add_item(path, target),
                    Some(target) => self.add_item(&format!("{path}::{}", export.name), target),
                    None => self.promise(
                        &format!("{path}::{}", export.name),
                        "is an item of another crate",
                    ),
                },
                _ => self.add_item(&format!("{path}::{}", name(child)), child),
            }
        }
    }

    fn add_impl(&mut self, path: &str, item: &Item, block: &Impl) {
        let of_trait = block.trait_.as_ref().map(|it| it.path.as_str());
        if block.is_negative
            || block.blanket_impl.is_some()
            || of_trait.is_some_and(|it| UNSTABLE_TRAITS.contains(&it))
        {
            return;
        }
        self.add_declaration(path, item);
        for member in self.find(&block.items) {
            // The trait declares the signatures of its methods.
            if of_trait.is_none() || matches!(member.inner, ItemEnum::AssocType { .. }) {
                self.add_item(&format!("{path}::{}", name(member)), member);
            }
        }
    }
}
