//! Sorts the Rust tests by the list of slow ones. Each test is in exactly one suite.

use anyhow::{Result, bail, ensure};

use super::catalog::Test;

/// The list of slow tests. Its first lines describe the format.
pub const LIST: &str = include_str!("../../slow-tests.txt");

/// All Rust tests.
#[derive(Debug, Default)]
pub struct Suites {
    /// The tests that a run without options has.
    pub quick: Vec<Test>,
    /// Slow tests that mostly wait for servers.
    pub waiting: Vec<Test>,
    /// Slow tests that keep a core busy.
    pub computing: Vec<Test>,
    /// Tests that repeat the check of another test with further inputs. CI leaves them out.
    pub long: Vec<Test>,
}

/// Moves each test into the suite of the first entry that matches it, in the order of the list.
pub fn split(mut tests: Vec<Test>, list: &str) -> Result<Suites> {
    let mut suites = Suites::default();
    let is_entry = |line: &&str| !line.is_empty() && !line.starts_with('#');
    for line in list.lines().filter(is_entry) {
        let (suite, pattern) = match line.split_once(' ') {
            Some(("quick", pattern)) => (&mut suites.quick, pattern),
            Some(("waiting", pattern)) => (&mut suites.waiting, pattern),
            Some(("computing", pattern)) => (&mut suites.computing, pattern),
            Some(("long", pattern)) => (&mut suites.long, pattern),
            _ => {
                bail!(
                    "xtask/slow-tests.txt: {line:?} must begin with quick, waiting, computing or long"
                )
            }
        };
        let before = suite.len();
        suite.extend(tests.extract_if(.., |test| is_match(pattern, &test.id())));
        ensure!(
            suite.len() > before,
            "xtask/slow-tests.txt: {pattern} matches no test, or only those of earlier entries: correct or remove it"
        );
    }
    suites.quick.extend(tests);
    Ok(suites)
}

fn is_match(pattern: &str, id: &str) -> bool {
    match pattern.strip_suffix('*') {
        Some(prefix) => id.starts_with(prefix),
        None => id == pattern,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split_by(list: &str) -> Result<Suites> {
        let tests = ["a::one", "a::two", "b", "b_too"].map(|name| Test {
            folder: "x".into(),
            program: "all".into(),
            name: name.to_owned(),
        });
        split(tests.into(), list)
    }

    #[test]
    fn the_first_entry_decides_and_other_tests_are_quick() {
        let suites =
            split_by("# Why.\n\nquick x::a::two\nwaiting x::a::*\ncomputing x::b\n").unwrap();
        let ids = |tests: &[Test]| tests.iter().map(Test::id).collect::<Vec<_>>();
        assert_eq!(ids(&suites.quick), ["x::a::two", "x::b_too"]);
        assert_eq!(ids(&suites.waiting), ["x::a::one"]);
        assert_eq!(ids(&suites.computing), ["x::b"]);
    }

    #[test]
    fn an_entry_without_an_effect_is_an_error() {
        for list in ["waiting x::a", "waiting x::*\nquick x::b", "slow x::b"] {
            assert!(split_by(list).is_err(), "{list}");
        }
    }
}
