//! The automaton of patterns.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::*;

fn with_pattern(pattern: &str) -> Schema {
    schema(&format!("{{'items':{{'pattern':{pattern:?}}}}}"))
}

#[test]
fn long_repetitions_of_large_classes_are_checked() {
    for (pattern, most) in [
        (r"^[\p{L} ]{1,128}$", 128),
        (r"^(\p{L}\p{M}*){1,4000}$", 4000),
        (r"^[^!]{0,65535}$", 65535),
    ] {
        let parsed = with_pattern(pattern);
        let fits = |text: &str| accepts(&parsed, &format!("['{text}']"));
        assert!(fits(&"é".repeat(most)), "{pattern}");
        assert!(!fits("123 !!") && !fits(&"é".repeat(most + 1)), "{pattern}");
        assert!(
            accepts(&parsed, &format!("[{}'a']", "'a',".repeat(5000))),
            "{pattern}"
        );
    }
}

fn random_pattern(random: &mut StdRng, depth: u32) -> String {
    const ATOMS: [&str; 12] = [
        "a", "b", "é", "aé", ".", "[a-c]", "[^a]", "^", "$", r"\b", r"[^\s\S]", "",
    ];
    const COUNTS: [&str; 9] = ["*", "+", "?", "*?", "{0}", "{2}", "{0,2}", "{1,3}", "{2,}"];
    if depth == 0 {
        return ATOMS[random.random_range(0..ATOMS.len())].to_owned();
    }
    let [first, second] =
        [depth - 1, random.random_range(0..depth)].map(|depth| random_pattern(random, depth));
    match random.random_range(0..4) {
        0 => format!("({first}|{second})"),
        1 => format!("({first}){}", COUNTS[random.random_range(0..COUNTS.len())]),
        _ => first + &second,
    }
}

#[test]
fn random_patterns_match_as_in_the_regex_crate() {
    let mut random = StdRng::seed_from_u64(1);
    for round in 0..600 {
        let inner = random_pattern(&mut random, 3);
        let pattern = if round % 2 == 0 {
            format!("^{inner}$")
        } else {
            inner
        };
        let model = regex::Regex::new(&pattern.replace(r"\b", r"(?-u:\b)")).unwrap();
        let parsed = with_pattern(&pattern);
        for length in (0..6).cycle().take(24) {
            let text: String = (0..length)
                .map(|_| ['a', 'b', 'é', ' '][random.random_range(0..4)])
                .collect();
            assert_eq!(
                accepts(&parsed, &format!("['{text}']")),
                model.is_match(&text),
                "{pattern} with {text:?}"
            );
        }
    }
}
