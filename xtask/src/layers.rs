//! The layers of `crates/broker`: a module imports only from its own layer and from the layers below it.
//!
//! The table in `docs/ARCHITECTURE.md` assigns each top-level module to a layer. The check reads the tokens of each source
//! file, so it finds paths in `use` lines, in code and in macro calls. Tests may import from all layers. `places` has the
//! rules for single files and folders.

mod places;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::{Context, Result, bail};
use proc_macro2::{Delimiter, TokenTree};

use crate::docs::{collect, read};
use crate::tokens::{is_for_tests, is_word, item_length, tokens, word};

const TABLE: &str = "| layer | modules |";
const MAP: &str = "docs/ARCHITECTURE.md";
const SOURCE: &str = "crates/broker/src";

/// Fails if a module imports from a layer above its own or uses a misplaced name, or if the table does not name each module once.
///
/// # Errors
/// When the layers are violated, or a file cannot be read.
pub fn check(root: &Path) -> Result<()> {
    let heights = heights(&read(&root.join(MAP))?)?;
    let source = root.join(SOURCE);
    let exports = exports(&tokens(&source.join("lib.rs"))?);
    let mut files = Vec::new();
    collect(&source, "rs", &mut files)?;
    files.sort();
    let (mut findings, mut modules) = (Vec::new(), BTreeSet::new());
    for file in files {
        let name = file.strip_prefix(&source)?.to_string_lossy().into_owned();
        if name.ends_with("tests.rs") {
            continue;
        }
        let path = module_path(&name);
        let Some(module) = path.first().cloned() else {
            continue;
        };
        let height = heights.get(&module).copied();
        modules.insert(module);
        let code = tokens(&file)?;
        let misplaced = places::misplaced(&name, &code);
        findings.extend(misplaced.iter().map(|it| format!("{SOURCE}/{it}")));
        for (line, target) in imports(&code, &path) {
            let target = exports.get(&target).unwrap_or(&target);
            if height < heights.get(target).copied() {
                findings.push(format!(
                    "{SOURCE}/{name}:{line} imports from `{target}`, which is in a layer above"
                ));
            }
        }
    }
    let named: BTreeSet<String> = heights.into_keys().collect();
    let unnamed = modules.difference(&named);
    findings.extend(unnamed.map(|module| format!("{MAP}: `{module}` is in no layer")));
    let stale = named.difference(&modules);
    findings.extend(stale.map(|module| format!("{MAP}: the module `{module}` does not exist")));
    for finding in &findings {
        println!("  {finding}");
    }
    if findings.is_empty() {
        return Ok(());
    }
    bail!("{} findings in the layers of the broker", findings.len())
}

/// The height of each module's layer. The lowest layer is the last row of the table.
fn heights(text: &str) -> Result<BTreeMap<String, usize>> {
    let (_, table) = text
        .split_once(TABLE)
        .with_context(|| format!("{MAP} has no table `{TABLE}`"))?;
    let rows: Vec<&str> = table
        .lines()
        .skip(2)
        .take_while(|line| line.starts_with('|'))
        .collect();
    let mut heights = BTreeMap::new();
    for (height, row) in rows.iter().rev().enumerate() {
        for module in row.split('`').skip(1).step_by(2) {
            if heights.insert(module.to_owned(), height).is_some() {
                bail!("{MAP}: `{module}` is in two layers");
            }
        }
    }
    Ok(heights)
}

/// `cluster/mod.rs` is `[cluster]`, `cluster/plan.rs` is `[cluster, plan]`, and `lib.rs` is `[]`.
fn module_path(file: &str) -> Vec<String> {
    let parts = file.trim_end_matches(".rs").split('/');
    parts
        .filter(|part| !matches!(*part, "mod" | "lib"))
        .map(str::to_owned)
        .collect()
}

/// Names that `lib.rs` exports from its modules, with their modules.
fn exports(tokens: &[TokenTree]) -> BTreeMap<String, String> {
    let mut exports = BTreeMap::new();
    for (at, token) in tokens.iter().enumerate() {
        let Some(module) = is_word(token, "use")
            .then(|| word(tokens.get(at + 1)))
            .flatten()
        else {
            continue;
        };
        let names = path_heads(&tokens[at + 2..]);
        exports.extend(names.into_iter().map(|(_, name)| (name, module.clone())));
    }
    exports
}

/// The top-level modules that a file names, with their lines. `module` is the path of the module with these tokens.
fn imports(tokens: &[TokenTree], module: &[String]) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut at = 0;
    while at < tokens.len() {
        if is_for_tests(&tokens[at..]) {
            at += item_length(&tokens[at..]);
            continue;
        }
        let mut inner = module.to_vec();
        match &tokens[at] {
            TokenTree::Ident(name) if name == "crate" => {
                found.extend(path_heads(&tokens[at + 1..]));
            }
            TokenTree::Ident(name) if name == "super" => {
                let levels = supers(&tokens[at..]);
                if levels == module.len() {
                    found.extend(path_heads(&tokens[at + 3 * levels - 2..]));
                }
                at += 3 * (levels - 1);
            }
            TokenTree::Group(group) => {
                let is_module = at > 1 && is_word(&tokens[at - 2], "mod");
                if let Some(name) = is_module.then(|| word(tokens.get(at - 1))).flatten() {
                    inner.push(name);
                }
                let stream: Vec<TokenTree> = group.stream().into_iter().collect();
                found.extend(imports(&stream, &inner));
            }
            _ => {}
        }
        at += 1;
    }
    found
}

/// The number of `super` in a path that begins with one.
fn supers(tokens: &[TokenTree]) -> usize {
    let words = tokens.iter().step_by(3);
    words.take_while(|token| is_word(token, "super")).count()
}

/// The first names of the paths after `::`: one, or several in braces.
fn path_heads(tokens: &[TokenTree]) -> Vec<(usize, String)> {
    let is_colon = |token: &TokenTree| matches!(token, TokenTree::Punct(it) if it.as_char() == ':');
    if tokens.len() < 3 || !tokens[..2].iter().all(is_colon) {
        return Vec::new();
    }
    match &tokens[2] {
        TokenTree::Ident(name) => vec![(name.span().start().line, name.to_string())],
        TokenTree::Group(group) if group.delimiter() == Delimiter::Brace => {
            let inner: Vec<TokenTree> = group.stream().into_iter().collect();
            let paths =
                inner.split(|token| matches!(token, TokenTree::Punct(it) if it.as_char() == ','));
            let heads = paths.filter_map(|path| {
                let first = path.first()?;
                Some((first.span().start().line, word(Some(first))?))
            });
            heads.collect()
        }
        _ => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use std::str::FromStr;

    use proc_macro2::TokenStream;

    use super::*;

    fn found(source: &str, module: &[&str]) -> Vec<String> {
        let tokens: Vec<TokenTree> = TokenStream::from_str(source).unwrap().into_iter().collect();
        let module: Vec<String> = module.iter().map(|it| (*it).to_owned()).collect();
        let imports = imports(&tokens, &module).into_iter();
        imports.map(|(_, target)| target).collect()
    }

    #[test]
    fn paths_are_found_wherever_they_stand() {
        let source = "use crate::{api::fetch, state}; use crate::net::Reply;
            fn f() { info!(\"{}\", crate::metrics::name()); }";
        assert_eq!(found(source, &["a"]), ["api", "state", "net", "metrics"]);
    }

    #[test]
    fn super_counts_when_it_leads_to_the_root() {
        let source = "use super::x; use super::super::y; mod inner { use super::super::super::z; }";
        assert_eq!(found(source, &["a", "b"]), ["y", "z"]);
        assert_eq!(found("use super::{x, y::z};", &["a"]), ["x", "y"]);
    }

    #[test]
    fn tests_may_import_from_all_layers() {
        let source = "#[cfg(test)] mod tests { use crate::api; } use crate::net;
            #[cfg(test)] use crate::state; fn f() {}";
        assert_eq!(found(source, &["a"]), ["net"]);
    }

    #[test]
    fn the_last_row_is_the_lowest_layer() {
        let table = "x\n| layer | modules |\n|---|---|\n| top | `a`, `b` |\n| low | `c` |\n\n`d`";
        let heights = heights(table).unwrap();
        assert_eq!(heights["a"], 1);
        assert_eq!(heights["b"], 1);
        assert_eq!(heights["c"], 0);
        assert!(!heights.contains_key("d"));
        let twice = table.replace("`c`", "`a`");
        assert!(super::heights(&twice).is_err());
    }
}
