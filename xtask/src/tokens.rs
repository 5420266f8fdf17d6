//! Reads Rust source files as tokens, for the checks and generators that need no compiler.

use std::fs;
use std::path::Path;
use std::str::FromStr;

use anyhow::{Result, anyhow};
use proc_macro2::{Delimiter, TokenStream, TokenTree};

/// The top-level tokens of a file.
pub fn tokens(file: &Path) -> Result<Vec<TokenTree>> {
    let text = fs::read_to_string(file)?;
    let stream = TokenStream::from_str(&text)
        .map_err(|error| anyhow!("cannot read {}: {error}", file.display()))?;
    Ok(stream.into_iter().collect())
}

/// Whether an item begins here that exists in tests only.
pub fn is_for_tests(tokens: &[TokenTree]) -> bool {
    let [TokenTree::Punct(hash), TokenTree::Group(attribute), ..] = tokens else {
        return false;
    };
    let text = attribute.stream().to_string().replace(' ', "");
    hash.as_char() == '#' && (text == "cfg(test)" || text.starts_with("cfg(all(test,"))
}

/// The number of tokens up to the end of the item that begins here.
pub fn item_length(tokens: &[TokenTree]) -> usize {
    let ends = |token: &TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Punct(mark) => mark.as_char() == ';',
        _ => false,
    };
    let end = tokens.iter().position(ends);
    end.map_or(tokens.len(), |end| end + 1)
}

pub fn is_word(token: &TokenTree, expected: &str) -> bool {
    matches!(token, TokenTree::Ident(name) if name == expected)
}
