//! Extracts the shell examples of a page, and compares their output with the output that the page shows.
//!
//! A `text` block directly after an `sh` block is its output. Blank lines and the amount of white space are ignored. `…` matches any
//! text within a line, and a line that contains only `…` matches any number of lines.

use std::path::Path;

/// Commands that run one after the other.
#[derive(Debug)]
pub struct Example {
    pub commands: Vec<String>,
    output: Option<Vec<String>>,
}

impl Example {
    fn without_output(command: String) -> Self {
        Self {
            commands: vec![command],
            output: None,
        }
    }

    pub fn runs(&self, command: &str) -> bool {
        self.commands.iter().any(|line| line.contains(command))
    }

    /// Whether the commands change nothing, so that they can be repeated.
    pub fn is_query(&self) -> bool {
        self.commands
            .iter()
            .all(|line| matches!(line.split(' ').nth(2), Some("describe" | "status" | "why")))
    }

    pub fn accepts(&self, output: &str) -> bool {
        self.output
            .as_ref()
            .is_none_or(|shown| lines_match(shown, &normalise(output.lines())))
    }
}

/// The `sh` blocks of a page, and the commands that its tables explain.
pub fn read(manual: &Path, page: &str) -> Vec<Example> {
    let examples = parse(&std::fs::read_to_string(manual.join(page)).unwrap());
    assert!(!examples.is_empty(), "{page} contains no command");
    examples
}

fn parse(page: &str) -> Vec<Example> {
    let mut examples = Vec::new();
    let mut lines = page.lines().filter(|line| !line.is_empty()).peekable();
    let is_inside = |line: &&str| *line != "```";
    while let Some(line) = lines.next() {
        if line == "```sh" {
            let commands: Vec<_> = lines
                .by_ref()
                .take_while(is_inside)
                .map(str::to_owned)
                .collect();
            if lines.next_if_eq(&"```text").is_some() {
                let output = Some(normalise(lines.by_ref().take_while(is_inside)));
                examples.push(Example { commands, output });
            } else {
                examples.extend(commands.into_iter().map(Example::without_output));
            }
        } else if let Some(row) = line.strip_prefix("| `dlog ")
            && let Some((arguments, _)) = row.split_once('`')
        {
            examples.push(Example::without_output(format!("dlog {arguments}")));
        }
    }
    examples
}

fn normalise<'a>(lines: impl Iterator<Item = &'a str>) -> Vec<String> {
    lines
        .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" "))
        .filter(|line| !line.is_empty())
        .collect()
}

fn lines_match(shown: &[String], actual: &[String]) -> bool {
    match (shown, actual) {
        ([first, rest @ ..], _) if first == "…" => {
            (0..=actual.len()).any(|skipped| lines_match(rest, &actual[skipped..]))
        }
        ([pattern, shown @ ..], [line, actual @ ..]) => {
            line_matches(pattern, line) && lines_match(shown, actual)
        }
        _ => shown.is_empty() && actual.is_empty(),
    }
}

fn line_matches(pattern: &str, line: &str) -> bool {
    let Some((prefix, rest)) = pattern.split_once('…') else {
        return pattern == line;
    };
    line.strip_prefix(prefix).is_some_and(|line| {
        (0..=line.len())
            .filter_map(|skipped| line.get(skipped..))
            .any(|line| line_matches(rest, line))
    })
}

#[test]
fn only_the_shown_output_is_accepted() {
    let examples = parse(
        "```sh\na\nb\n```\n\n```text\nid  … ok\n…\nend\n```\n```sh\nc\n```\nProse.\n```text\nd\n```",
    );
    assert_eq!(examples[0].commands, ["a", "b"]);
    for output in ["id 7 ok\nend", "id ü 8   ok\n\nx\ny\nend\n"] {
        assert!(examples[0].accepts(output), "{output}");
    }
    for output in [
        "",
        "id 7 ok",
        "id 7 ok!\nend",
        "x\nid 7 ok\nend",
        "id 7 ok\nend\nx",
    ] {
        assert!(!examples[0].accepts(output), "{output}");
    }
    assert!(examples[1].accepts("any"));
}
