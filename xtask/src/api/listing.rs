//! Lists the promises of a library, from rustdoc's JSON. Each line has the path of a public item, a space, and one promise.
//!
//! A compatible change only adds lines. A new variant, field or required method can break programs too, so an exhaustive type and a
//! trait have one line with all such members.
//!
//! A program also uses each type that appears in a public signature, field or trait implementation. So the listing follows these
//! types into the other crates of the workspace, and notes the third-party crates that it reaches.

use std::collections::{BTreeMap, BTreeSet};

use rustdoc_types::{Attribute, Id, Impl, Item, ItemEnum, StructKind, VariantKind};
use serde_json::{Value, json};

use super::index::{Index, ItemRef, Target, name};
use super::is_exempt;

/// The prefix of the path of a type that signatures expose, but that no module exports.
const UNNAMEABLE: &str = "unnameable";

/// Traits that rustdoc shows, and that programs cannot name in stable Rust.
const UNSTABLE_TRAITS: [&str; 4] = [
    "Freeze",
    "StructuralPartialEq",
    "TrivialClone",
    "UnsafeUnpin",
];

/// The public API of a library.
#[derive(Default)]
pub struct Api<'a> {
    pub lines: BTreeSet<String>,
    /// Pairs of a crate of the workspace and a third-party crate whose items it exposes.
    pub dependencies: BTreeSet<(&'a str, &'a str)>,
}

/// Lists a library. It leaves out the items of `exempt`, and the types that only those items expose.
pub fn of_library<'a>(index: &'a Index, library: &str, exempt: &'a str) -> Api<'a> {
    let mut listing = Listing {
        index,
        exempt,
        krate: "",
        exposed: Vec::new(),
        api: Api::default(),
    };
    let mut paths = BTreeMap::<_, Vec<_>>::new();
    for (path, target) in index.public_paths() {
        if path.split("::").next() == Some(library) {
            listing.add_export(&path, target);
        }
        paths.entry(target).or_default().push(path);
    }
    let mut followed = BTreeSet::new();
    while let Some(target) = listing.exposed.pop() {
        match (target, paths.get(&target)) {
            _ if !followed.insert(target) => {}
            (Target::Dependency { user, name }, _) => {
                listing.api.dependencies.insert((user, name));
            }
            (Target::Workspace(_), Some(paths)) => paths
                .iter()
                .for_each(|path| listing.add_export(path, target)),
            (Target::Workspace(at), None) => {
                let name = index.item(at).map_or("", name);
                listing.add_export(&format!("{UNNAMEABLE}::{name}"), target);
            }
        }
    }
    listing.api
}

/// Collects the ids of the types and traits in the JSON of a declaration. Each of them is an object with a path and an id.
fn collect_references(json: &Value, ids: &mut Vec<Id>) {
    match json {
        Value::Array(elements) => elements.iter().for_each(|it| collect_references(it, ids)),
        Value::Object(fields) => {
            if let (Some(_), Some(id)) = (fields.get("path"), json["id"].as_u64()) {
                ids.extend(u32::try_from(id).map(Id));
            }
            fields.values().for_each(|it| collect_references(it, ids));
        }
        _ => {}
    }
}

/// The public fields or variants of an item, and whether it has private ones.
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
    index: &'a Index,
    exempt: &'a str,
    /// The crate of the item that is being listed. Ids are valid only within one crate.
    krate: &'a str,
    /// The types and traits that listed declarations mention, and that remain to be followed.
    exposed: Vec<Target<'a>>,
    api: Api<'a>,
}

impl<'a> Listing<'a> {
    fn at(&self, id: Id) -> ItemRef<'a> {
        ItemRef {
            krate: self.krate,
            id,
        }
    }

    fn find(&self, ids: &[Id]) -> Vec<&'a Item> {
        ids.iter()
            .filter_map(|id| self.index.item(self.at(*id)))
            .collect()
    }

    fn promise(&mut self, path: &str, promise: &str) {
        self.api.lines.insert(format!("{path} {promise}"));
    }

    fn add_export(&mut self, path: &str, target: Target<'a>) {
        match target {
            Target::Workspace(at) => {
                self.krate = at.krate;
                if let Some(item) = self.index.item(at) {
                    self.add_item(path, item);
                }
            }
            Target::Dependency { .. } if is_exempt(self.exempt, path) => {}
            Target::Dependency { .. } => {
                self.promise(path, "is an item of another crate");
                self.exposed.push(target);
            }
        }
    }

    fn add_declaration(&mut self, path: &str, item: &Item) {
        let mut ids = Vec::new();
        collect_references(&json!(item.inner), &mut ids);
        for id in ids {
            self.exposed.extend(self.index.resolve(self.at(id)));
        }
        let Some(text) = self.index.declaration(self.at(item.id)) else {
            return;
        };
        // A function may be exported under another name.
        let exported = path.rsplit("::").next().unwrap_or(path);
        let text = &text.replacen(&format!("fn {}", name(item)), &format!("fn {exported}"), 1);
        // Programs see neither the private fields of a tuple, nor that a function has become `const`.
        let visible = match text.split_once("(_") {
            Some((head, fields)) if head.starts_with("struct ") && !fields.contains("pub ") => head,
            _ => text,
        };
        self.promise(path, visible);
        self.promise(path, &visible.replace("const fn ", "fn "));
    }

    fn add_item(&mut self, path: &str, item: &Item) {
        if is_exempt(self.exempt, path) {
            return;
        }
        if matches!(item.inner, ItemEnum::Module(_)) {
            return self.promise(path, "is a module");
        }
        self.add_declaration(path, item);
        if let Some((members, has_private)) = members(item) {
            let has_hidden = has_private || self.find(&members).len() < members.len();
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
