//! A Rust source file as a flat list of tokens, in which calls and tuples can be found.

use std::ops::Range;
use std::path::{Path, PathBuf};

use anyhow::Result;
use proc_macro2::{Delimiter, TokenTree};

use crate::tokens::{is_for_tests, item_length, tokens};

/// An identifier, a literal or a punctuation mark, as it is written.
pub struct Token {
    pub text: String,
    pub line: usize,
}

impl Token {
    /// The value of an ordinary string literal. Only line continuations and quotes are unescaped.
    pub fn string(&self) -> Option<String> {
        let content = self.text.strip_prefix('"')?.strip_suffix('"')?;
        let joined: String = content.split("\\\n").map(str::trim_start).collect();
        Some(joined.replace("\\\"", "\""))
    }
}

/// The tokens of a file, without its tests and without brackets.
pub struct Source {
    pub path: PathBuf,
    pub tokens: Vec<Token>,
    /// The arguments of each call and the fields of each tuple, in the order in which they end.
    pub lists: Vec<List>,
}

/// A comma-separated list in parentheses.
pub struct List {
    /// The index of the first token.
    pub start: usize,
    /// The token range of each item.
    pub items: Vec<Range<usize>>,
}

impl Source {
    pub fn read(path: &Path) -> Result<Self> {
        let mut source = Self {
            path: path.to_owned(),
            tokens: Vec::new(),
            lists: Vec::new(),
        };
        source.append(&tokens(path)?);
        Ok(source)
    }

    /// Appends the trees, and returns the ranges between their top-level commas.
    fn append(&mut self, mut trees: &[TokenTree]) -> Vec<Range<usize>> {
        let (mut items, mut item_start) = (Vec::new(), self.tokens.len());
        while let Some(tree) = trees.first() {
            if is_for_tests(trees) {
                trees = &trees[item_length(trees)..];
                continue;
            }
            let start = self.tokens.len();
            if let TokenTree::Group(group) = tree {
                let items = self.append(&Vec::from_iter(group.stream()));
                if group.delimiter() == Delimiter::Parenthesis && !items.is_empty() {
                    self.lists.push(List { start, items });
                }
            } else {
                let (text, line) = (tree.to_string(), tree.span().start().line);
                if text == "," {
                    items.push(item_start..start);
                    item_start = start + 1;
                }
                self.tokens.push(Token { text, line });
            }
            trees = &trees[1..];
        }
        items.push(item_start..self.tokens.len());
        items.retain(|item| !item.is_empty());
        items
    }

    /// The tokens of each item of a list. No item is empty.
    pub fn items(&self, list: &List) -> Vec<&[Token]> {
        list.items
            .iter()
            .map(|item| &self.tokens[item.clone()])
            .collect()
    }

    /// The token at this distance before a list. At distance 1, it is the name of the called function.
    pub fn before(&self, list: &List, distance: usize) -> &str {
        list.start
            .checked_sub(distance)
            .map_or("", |at| &self.tokens[at].text)
    }

    /// The file and line of a list, for error messages.
    pub fn location(&self, list: &List) -> String {
        format!(
            "{}:{}",
            self.path.display(),
            self.tokens[list.items[0].start].line
        )
    }

    #[cfg(test)]
    pub fn parse(text: &str) -> Self {
        let root = crate::docs::tests::repository(&[("a.rs", text)]);
        Self::read(&root.path().join("a.rs")).unwrap()
    }
}
