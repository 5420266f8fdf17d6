//! Pairs of an old and a new source, listed with the real rustdoc.

use std::fmt::Write as _;
use std::process::Command;

use dlog_test_clients::process::must;

use super::*;

/// Each line is `OLD => NEW`.
const BREAKING: &str = "\
pub fn f() {} => fn f() {}
pub fn f() {} => #[doc(hidden)] pub fn f() {}
pub fn f(a: u8) {} => pub fn f(a: u16) {}
pub fn f(a: fn(u8), b: u8) {} => pub fn f(a: fn(u8), b: u16) {}
pub fn f(a: std::io::Error) {} => pub fn f(a: std::fmt::Error) {}
pub const fn f() {} => pub fn f() {}
pub enum E { A } => pub enum E { A, B }
pub enum E { A, B } => pub enum E { B, A }
pub enum E { A } => #[non_exhaustive] pub enum E { A }
pub enum E { A { a: u8 } } => pub enum E { A { a: u8, b: u8 } }
pub enum E { A(u8) } => pub enum E { A(u16) }
pub struct S { pub a: u8 } => pub struct S { pub a: u8, pub b: u8 }
pub struct S { pub a: u8 } => pub struct S { pub a: u8, b: u8 }
pub struct S { pub a: u8 } => pub struct S { pub a: u16 }
pub struct S(u8, pub u8); => pub struct S(u8, pub u16);
pub struct S(u8); => pub struct S(std::rc::Rc<u8>);
#[derive(Clone)] pub struct S; => pub struct S;
pub struct S; impl S { pub fn f(&self) {} } => pub struct S; impl S { pub fn f(&mut self) {} }
pub trait T {} => pub trait T { fn f(&self); }
pub trait T {} => pub trait T { fn f<A>(&self) {} }
pub trait T {} => pub trait T: Send {}
pub trait T {} impl T for u8 {} => pub trait T {}
pub mod m { pub struct S; } pub use m::S; => pub mod m { pub struct S; }
mod m { pub fn f() {} } pub use m::*; => mod m { pub fn g() {} } pub use m::*;
pub use std::rc::Rc; => use std::rc::Rc;";

const COMPATIBLE: &str = "\
pub fn f(a: u8) {} => pub const fn f(b: u8) {} pub fn g() {}
#[non_exhaustive] pub enum E { A } => pub enum E { A, B }
pub struct S { pub a: u8, b: u8 } => pub struct S { pub a: u8, pub c: u8 }
pub struct S { pub a: u8, pub b: u8 } => #[derive(Clone)] pub struct S { pub b: u8, pub a: u8 }
pub struct S(std::rc::Rc<u8>); => pub struct S { a: u8 }
pub trait T {} => pub trait T { fn f(&self) {} }
pub mod m { pub struct S; impl S { pub fn f(a: S) {} } } => pub struct S; impl S { pub fn f(a: S) {} } pub mod m { pub use super::S; }";

/// Lists a library that has each source in a module of its own.
fn listing_of(sources: &[&str]) -> BTreeSet<String> {
    let (folder, mut text) = (tempfile::tempdir().unwrap(), String::new());
    for (number, source) in sources.iter().enumerate() {
        writeln!(text, "pub mod case{number} {{ {source} }}").unwrap();
    }
    fs::write(folder.path().join("dlog_x.rs"), text).unwrap();
    let mut rustdoc = Command::new("rustdoc");
    rustdoc.args("dlog_x.rs --edition 2024 -Z unstable-options --output-format json".split(' '));
    must(rustdoc.env("RUSTC_BOOTSTRAP", "1").current_dir(&folder)).unwrap();
    listing::of_json(&folder.path().join("doc/dlog_x.json")).unwrap()
}

/// The cases that the check refuses.
fn refused(cases: &str) -> Vec<&str> {
    let (old, new): (Vec<_>, Vec<_>) = cases
        .lines()
        .map(|case| case.split_once(" => ").unwrap())
        .unzip();
    let (old, new) = (listing_of(&old), listing_of(&new));
    let broken = broken_items(&old, &new, "");
    let is_broken = |number| {
        broken
            .iter()
            .any(|path| path.starts_with(&format!("dlog_x::case{number}::")))
    };
    let numbered = cases.lines().enumerate();
    numbered
        .filter_map(|(number, case)| is_broken(number).then_some(case))
        .collect()
}

#[test]
fn breaking_changes_are_refused() {
    assert_eq!(refused(BREAKING), Vec::from_iter(BREAKING.lines()));
}

#[test]
fn compatible_changes_pass() {
    assert_eq!(refused(COMPATIBLE), [""; 0]);
}

#[test]
fn an_exemption_covers_an_item_and_its_members() {
    let released = ["a::B enum B", "a::B::C C", "a::Big struct Big"]
        .map(str::to_owned)
        .into();
    assert_eq!(
        broken_items(&released, &BTreeSet::new(), "# Text\n\na::B"),
        ["a::Big"].into()
    );
}
