//! Pairs of an old and a new source, listed with the real rustdoc.

use std::fmt::Write as _;
use std::process::Command;

use dlog_test_clients::process::must;

use super::*;

/// Each line is `OLD => NEW`.
const BREAKING: &str = "\
pub fn f() {} => fn f() {}
#[doc(hidden)] pub fn f() {} => fn f() {}
pub struct S { pub a: u8 } => pub struct S { pub a: u8, #[doc(hidden)] pub b: u8 }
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
pub fn f() {} => #[doc(hidden)] pub fn f() {}
pub fn f() {} => mod m { pub fn g() {} } pub use m::g as f;
pub fn f(a: u8) {} => pub const fn f(b: u8) {} pub fn g() {}
#[non_exhaustive] pub enum E { A } => pub enum E { A, B }
pub struct S { pub a: u8, b: u8 } => pub struct S { pub a: u8, pub c: u8 }
pub struct S { pub a: u8, pub b: u8 } => #[derive(Clone)] pub struct S { pub b: u8, pub a: u8 }
pub struct S(std::rc::Rc<u8>); => pub struct S { a: u8 }
pub trait T {} => pub trait T { fn f(&self) {} }
pub struct S<A>(A); impl<A> S<A> { pub fn f() {} } => #[doc = \"[`S::f`]\"] pub struct S<A>(A); impl<A> S<A> { pub fn f() {} }
pub mod m { pub struct S; impl S { pub fn f(a: S) {} } } => pub struct S; impl S { pub fn f(a: S) {} } pub mod m { pub use super::S; }";

/// As [`BREAKING`], in a crate whose type `S` the library exposes.
const BREAKING_WHEN_EXPOSED: &str = "\
pub enum S { A } => pub enum S { A, B }
pub struct S(pub Vec<E>); pub enum E { A } => pub struct S(pub Vec<E>); pub enum E { A, B }
pub type S = E; pub struct E {} => pub type S = E; pub struct E { pub a: u8 }
pub struct S; impl S { pub fn f(a: &dyn T) {} } pub trait T {} => pub struct S; impl S { pub fn f(a: &dyn T) {} } pub trait T { fn f(&self); }
mod m { pub enum S { A } } pub use m::S; => mod m { pub enum S { A, B } } pub use m::S;";

const COMPATIBLE_WHEN_EXPOSED: &str = "\
pub struct S(E); pub enum E { A } => pub struct S(E); pub enum E { A, B }
pub struct S; pub fn f() {} => pub struct S;
pub enum S { A } => mod m { pub enum S { A } } pub use m::S;";

/// Documents the library `dlog_x` and its dependency `dlog_y`.
fn index_of(library: &str, dependency: &str) -> Index {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("dlog_x.rs"), library).unwrap();
    fs::write(dir.path().join("dlog_y.rs"), dependency).unwrap();
    for (program, arguments) in [
        ("rustc", "dlog_y.rs --crate-type lib --emit metadata"),
        (
            "rustdoc",
            "dlog_y.rs --output-format json --document-hidden-items",
        ),
        (
            "rustdoc",
            "dlog_x.rs --output-format json --document-hidden-items --extern dlog_y=libdlog_y.rmeta",
        ),
    ] {
        let mut command = Command::new(program);
        command
            .args(["--edition=2024", "-Zunstable-options"])
            .args(arguments.split(' '));
        must(command.env("RUSTC_BOOTSTRAP", "1").current_dir(&dir)).unwrap();
    }
    Index::load(&["x", "y"].map(|it| dir.path().join(format!("doc/dlog_{it}.json")))).unwrap()
}

fn lines_of(library: &str, dependency: &str, exempt: &str) -> BTreeSet<String> {
    listing::of_library(&index_of(library, dependency), "dlog_x", exempt).lines
}

/// A crate that has each source in a module of its own.
fn modules(sources: &[&str]) -> String {
    let mut text = String::new();
    for (number, source) in sources.iter().enumerate() {
        writeln!(text, "pub mod case{number} {{ {source} }}").unwrap();
    }
    text
}

fn in_library(sources: &[&str]) -> BTreeSet<String> {
    lines_of(&modules(sources), "", "")
}

fn reexported(sources: &[&str]) -> BTreeSet<String> {
    lines_of("pub use dlog_y::*;", &modules(sources), "")
}

fn exposed(sources: &[&str]) -> BTreeSet<String> {
    let types: Vec<_> = (0..sources.len())
        .map(|it| format!("dlog_y::case{it}::S"))
        .collect();
    lines_of(
        &format!("pub fn f(a: ({})) {{}}", types.join(",")),
        &modules(sources),
        "",
    )
}

/// The cases that the check refuses.
fn refused(cases: &str, listing_of: fn(&[&str]) -> BTreeSet<String>) -> Vec<&str> {
    let (old, new): (Vec<_>, Vec<_>) = cases
        .lines()
        .map(|case| case.split_once(" => ").unwrap())
        .unzip();
    let (old, new) = (listing_of(&old), listing_of(&new));
    let broken = broken_items(&old, &new, "");
    let is_broken = |number| {
        broken
            .iter()
            .any(|path| path.contains(&format!("::case{number}::")))
    };
    let numbered = cases.lines().enumerate();
    numbered
        .filter_map(|(number, case)| is_broken(number).then_some(case))
        .collect()
}

#[test]
fn breaking_changes_are_refused() {
    for listing in [in_library, reexported] {
        assert_eq!(refused(BREAKING, listing), Vec::from_iter(BREAKING.lines()));
    }
}

#[test]
fn compatible_changes_pass() {
    assert_eq!(refused(COMPATIBLE, in_library), [""; 0]);
}

#[test]
fn new_items_are_refused_unless_they_are_accepted_or_hidden_members() {
    let released = lines_of(
        "pub struct Shown; pub struct Derives; pub mod m { pub struct S; }",
        "",
        "",
    );
    let mut index = index_of(
        "pub struct Shown; impl Shown { pub fn new() {} #[doc(hidden)] pub fn hidden() {} }
         #[derive(Clone)] pub struct Derives; pub fn accepted() {}
         #[doc(hidden)] pub mod m { pub use dlog_y::*; }",
        "pub struct S; impl S { pub fn new() {} } pub fn leaked() {}",
    );
    let all = listing::of_library(&index, "dlog_x", "").lines;
    index.remove_hidden();
    let documented = listing::of_library(&index, "dlog_x", "").lines;
    let now = Listings { all, documented };
    assert_eq!(
        added_items(&released, &now, "dlog_x::", "dlog_x::accepted"),
        ["dlog_x::Derives", "dlog_x::Shown::new", "dlog_x::m::leaked"].into()
    );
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

#[test]
fn the_exposed_types_of_other_crates_are_checked() {
    assert_eq!(
        refused(BREAKING_WHEN_EXPOSED, exposed),
        Vec::from_iter(BREAKING_WHEN_EXPOSED.lines())
    );
    assert_eq!(refused(COMPATIBLE_WHEN_EXPOSED, exposed), [""; 0]);
}

#[test]
fn a_type_without_a_public_path_is_checked_unless_only_exempt_items_expose_it() {
    let library = "mod m { pub struct S { pub a: u8 } } pub fn f(a: m::S) {}";
    let lines = lines_of(library, "", "");
    for line in ["unnameable::S::a a: u8", "unnameable::S has only [a]"] {
        assert!(lines.contains(line), "{line} is not in {lines:#?}");
    }
    assert_eq!(
        Vec::from_iter(lines_of(library, "", "dlog_x::f")),
        ["dlog_x is a module"]
    );
}

#[test]
fn an_exposed_dependency_keeps_its_version_and_its_features() {
    let index = index_of(
        "pub fn f(a: dlog_y::S) {}",
        "pub struct S(pub std::fs::File);",
    );
    let api = listing::of_library(&index, "dlog_x", "");
    assert!(api.dependencies.contains(&("dlog_y", "std")));

    let promises = |version: &str, features: &str| {
        // Another crate keeps the old version in the tree.
        let tree = [("0.18.0", ""), (version, features)];
        let tree = tree.map(|(version, features)| (format!("a-b v{version}"), features.to_owned()));
        let lines = dependencies::promises(
            "dlog_x",
            "a_b",
            Some(&version.parse().unwrap()),
            &tree.into(),
        );
        BTreeSet::from_iter(lines.unwrap())
    };
    let released = promises("0.18.1", "client,gzip");
    for (version, features, breaks) in [
        ("0.18.7", "broker,client,gzip", false),
        ("0.18.1", "client", true),
        ("0.19.0", "client,gzip", true),
    ] {
        let now = promises(version, features);
        assert_eq!(
            !broken_items(&released, &now, "").is_empty(),
            breaks,
            "{now:?}"
        );
    }
}
