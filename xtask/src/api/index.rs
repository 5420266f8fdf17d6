//! The items of the workspace's crates, from rustdoc's JSON, with the references between crates resolved.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use public_api::tokens::Token;
use rustdoc_types::{Attribute, Crate, Id, Item, ItemEnum, ItemKind};

use crate::docs::read;

/// The prefix of the internal crates behind `dlog-broker`.
const INTERNAL: &str = "dlog_broker_";

/// An item in a crate of the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ItemRef<'a> {
    pub krate: &'a str,
    pub id: Id,
}

/// The definition that a reference leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Target<'a> {
    Workspace(ItemRef<'a>),
    /// An item of the crate `name`, which the workspace's crate `user` refers to.
    Dependency {
        user: &'a str,
        name: &'a str,
    },
}

/// The crates by name.
pub struct Index(BTreeMap<String, Documented>);

struct Documented {
    json: Crate,
    declarations: HashMap<Id, String>,
    /// The items by the path of their definition, which other crates use to refer to them.
    definitions: HashMap<(Vec<String>, ItemKind), Id>,
}

impl Index {
    /// Reads one file for each crate.
    pub fn load(files: &[PathBuf]) -> Result<Self> {
        let mut crates = BTreeMap::new();
        for file in files {
            let documented = Documented::load(file)
                .with_context(|| format!("cannot load {}", file.display()))?;
            let root = &documented.json.index[&documented.json.root];
            crates.insert(name(root).to_owned(), documented);
        }
        Ok(Self(crates))
    }

    /// `None` for an item that is private or was removed by [`Self::remove_hidden`].
    pub fn item(&self, at: ItemRef<'_>) -> Option<&Item> {
        self.0[at.krate].json.index.get(&at.id)
    }

    /// Leaves only the items that the documentation shows.
    pub fn remove_hidden(&mut self) {
        let hidden = Attribute::Other("#[doc(hidden)]".to_owned());
        for documented in self.0.values_mut() {
            let items = &mut documented.json.index;
            items.retain(|_, item| !item.attrs.contains(&hidden));
        }
    }

    pub fn declaration(&self, at: ItemRef<'_>) -> Option<&str> {
        self.0[at.krate]
            .declarations
            .get(&at.id)
            .map(String::as_str)
    }

    /// Finds the definition of an id that a crate refers to. `None` if it is private.
    pub fn resolve<'a>(&'a self, at: ItemRef<'a>) -> Option<Target<'a>> {
        if self.item(at).is_some_and(|item| item.crate_id == 0) {
            return Some(Target::Workspace(at));
        }
        let summary = self.0[at.krate].json.paths.get(&at.id)?;
        let name = summary.path.first()?;
        let Some(owner) = self.0.get(name) else {
            return Some(Target::Dependency {
                user: at.krate,
                name,
            });
        };
        let id = *owner
            .definitions
            .get(&(summary.path.clone(), summary.kind))?;
        Some(Target::Workspace(ItemRef { krate: name, id }))
    }

    /// Each path by which a program can name a module or an item in a module. Programs must not depend on internal crates.
    pub fn public_paths(&self) -> Vec<(String, Target<'_>)> {
        let mut paths = Vec::new();
        for (krate, documented) in self
            .0
            .iter()
            .filter(|(name, _)| !name.starts_with(INTERNAL))
        {
            let id = documented.json.root;
            self.add_paths(krate, ItemRef { krate, id }, &mut paths);
        }
        paths
    }

    fn add_paths<'a>(&'a self, path: &str, at: ItemRef<'a>, paths: &mut Vec<(String, Target<'a>)>) {
        let Some(target) = self.resolve(at) else {
            return;
        };
        paths.push((path.to_owned(), target));
        let Target::Workspace(at) = target else {
            return;
        };
        let Some(ItemEnum::Module(module)) = self.item(at).map(|it| &it.inner) else {
            return;
        };
        for child in module
            .items
            .iter()
            .filter_map(|id| self.item(ItemRef { id: *id, ..at }))
        {
            let (path, id) = match &child.inner {
                ItemEnum::Use(export) if export.is_glob => (path.to_owned(), export.id),
                ItemEnum::Use(export) => (format!("{path}::{}", export.name), export.id),
                _ => (format!("{path}::{}", name(child)), Some(child.id)),
            };
            if let Some(id) = id {
                self.add_paths(&path, ItemRef { id, ..at }, paths);
            }
        }
    }
}

impl Documented {
    fn load(file: &Path) -> Result<Self> {
        let json: Crate = serde_json::from_str(&read(file)?).with_context(|| {
            let version = env!("CARGO_PKG_RUST_VERSION");
            format!("expected the JSON format of rustdoc {version}")
        })?;
        let own = json.paths.iter().filter(|(_, it)| it.crate_id == 0);
        Ok(Self {
            definitions: own
                .map(|(id, it)| ((it.path.clone(), it.kind), *id))
                .collect(),
            declarations: declarations(&json)?,
            json,
        })
    }
}

/// Renders the declarations of a crate.
///
/// public-api renders only the items that have a public path, but a signature can also expose a type of a private module. So it
/// gets a flat copy of the crate, with all items in the root module.
fn declarations(json: &Crate) -> Result<HashMap<Id, String>> {
    let is_blanket =
        |item: &Item| matches!(&item.inner, ItemEnum::Impl(it) if it.blanket_impl.is_some());
    // A method has a path too if the documentation links to it.
    let members = json.index.values().flat_map(|item| match &item.inner {
        ItemEnum::Impl(it) => it.items.as_slice(),
        ItemEnum::Trait(it) => it.items.as_slice(),
        _ => &[],
    });
    let members: HashSet<_> = members.collect();
    let is_in_module = |item: &&Item| match item.inner {
        ItemEnum::Module(_) | ItemEnum::Variant(_) => false,
        _ if members.contains(&item.id) => false,
        _ => item.crate_id == 0 && json.paths.contains_key(&item.id),
    };
    let mut flat = json.clone();
    flat.index.retain(|_, item| !is_blanket(item));
    if let Some(ItemEnum::Module(root)) = flat.index.get_mut(&json.root).map(|it| &mut it.inner) {
        root.items = json
            .index
            .values()
            .filter(is_in_module)
            .map(|it| it.id)
            .collect();
    }
    let file = tempfile::NamedTempFile::new()?;
    fs::write(&file, serde_json::to_vec(&flat)?)?;
    let items = public_api::Builder::from_rustdoc_json(file.path())
        .sorted(false)
        .build()?;
    let rendered = items
        .items()
        .map(|item| (item.id(), declaration(&Vec::from_iter(item.tokens()))));
    Ok(rendered.collect())
}

/// A declaration without the modules in its paths, so that a type can move. Types of other projects keep the name of their crate.
///
/// The released listings were written with Rust 1.95. There, all of `io` was in `std`, and `Infallible` was not an alias of `!`.
fn declaration(tokens: &[&Token]) -> String {
    let (mut text, mut rest, mut is_in_path) = (String::new(), tokens, false);
    while let [token, after @ ..] = rest {
        let word = token.text();
        let is_prefix = matches!(token, Token::Identifier(_) | Token::Type(_))
            && after.first().is_some_and(|next| next.text() == "::");
        let is_in_core = !is_in_path && ["core", "alloc"].contains(&word);
        if matches!(token, Token::Primitive(_)) && word == "never" {
            text += "Infallible";
        } else if !is_prefix {
            text += word;
        } else if is_in_core && after.get(1).is_some_and(|module| module.text() == "io") {
            text += "std::";
        } else if !(is_in_path || is_in_core || word.starts_with("dlog_")) {
            text.extend([word, "::"]);
        }
        is_in_path = is_prefix;
        rest = &after[usize::from(is_prefix)..];
    }
    text.replace("#[non_exhaustive] ", "")
        .trim_start_matches("pub ")
        .to_owned()
}

pub fn name(item: &Item) -> &str {
    item.name.as_deref().unwrap_or_default()
}
