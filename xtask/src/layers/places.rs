//! Rules that the order of layers cannot express: names that some files of the broker must not use.
//!
//! The rules ignore comments, strings and tests.

use proc_macro2::TokenTree;

use crate::tokens::{is_for_tests, item_length};

/// Forbids names in some files. Files are given as prefixes of their paths in the broker's sources.
struct Rule {
    files: &'static str,
    except: &'static [&'static str],
    names: &'static [&'static str],
    advice: &'static str,
}

const RULES: [Rule; 7] = [
    Rule {
        files: "observe/",
        // The probe elects the leader of its own partition.
        except: &["observe/probe.rs"],
        names: &[
            "Command",
            "SecurityChange",
            "change_security",
            "end_sessions",
            "submit",
        ],
        advice: "make the changes of operators in `api::operator`",
    },
    Rule {
        files: "state.rs",
        except: &[],
        names: &["produce"],
        advice: "define the parts of the state in files that do not take the state",
    },
    Rule {
        files: "",
        except: &["tiering/", "remote/", "cluster/tiering.rs"],
        names: &[
            "TIERING_VERSION",
            "TieringChange",
            "asks_for_tiering",
            "is_stale",
            "is_tiered",
            "local_retention",
            "local_retention_bytes",
            "local_retention_ms",
            "offloaded_max_timestamp",
            "released_end",
            "remote_log_copy_disable",
            "remote_log_delete_on_disable",
            "remote_storage_enable",
            "store_id",
        ],
        advice: "put the decision into `tiering`, and ask it from here",
    },
    Rule {
        files: "",
        // ListOffsets searches all its partitions on the disk first, and then in the store.
        except: &["tiering/", "remote/", "api/list_offsets.rs"],
        names: &["has_offloaded", "offloaded_at", "youngest_offloaded"],
        advice: "use `Remote::offset_at` or `Remote::whole_log`",
    },
    Rule {
        files: "",
        except: &[
            "remote/",
            "api/fetch/read.rs",
            "share/look.rs",
            "share/read.rs",
        ],
        names: &["is_offloaded"],
        advice: "read with `remote::read_records`",
    },
    Rule {
        files: "",
        except: &[
            "tiering/",
            "remote/",
            // These report or follow the local start.
            "api/list_offsets.rs",
            "partitions/partition.rs",
            "replication/fetcher.rs",
            // These limit work to the records on the disk.
            "mirror/lane.rs",
            "mirror/leader.rs",
            "observe/verify.rs",
            "share/load.rs",
            "share/read.rs",
        ],
        names: &["local_start_offset"],
        advice: "put the decision into `tiering`, or use `Remote::whole_log`",
    },
    Rule {
        files: "tiering/",
        except: &[],
        names: &["async", "tokio"],
        advice: "put work that waits into `remote`",
    },
];

impl Rule {
    fn forbids(&self, file: &str, name: &str) -> bool {
        file.starts_with(self.files)
            && self.names.contains(&name)
            && !self.except.iter().any(|prefix| file.starts_with(*prefix))
    }
}

/// Returns a finding for each forbidden name among the tokens of a file.
pub(super) fn misplaced(file: &str, mut tokens: &[TokenTree]) -> Vec<String> {
    let mut findings = Vec::new();
    while let Some((token, rest)) = tokens.split_first() {
        if is_for_tests(tokens) {
            tokens = &tokens[item_length(tokens)..];
            continue;
        }
        match token {
            TokenTree::Ident(ident) => {
                let (name, line) = (ident.to_string(), ident.span().start().line);
                if let Some(rule) = RULES.iter().find(|rule| rule.forbids(file, &name)) {
                    findings.push(format!("{file}:{line} uses `{name}`: {}", rule.advice));
                }
            }
            TokenTree::Group(group) => {
                let inner: Vec<TokenTree> = group.stream().into_iter().collect();
                findings.extend(misplaced(file, &inner));
            }
            _ => {}
        }
        tokens = rest;
    }
    findings
}

#[cfg(test)]
mod tests {
    use proc_macro2::TokenStream;

    use super::*;

    fn count(file: &str, source: &str) -> usize {
        let stream: TokenStream = source.parse().unwrap();
        let tokens: Vec<TokenTree> = stream.into_iter().collect();
        misplaced(file, &tokens).len()
    }

    #[test]
    fn a_name_is_found_only_outside_its_place() {
        for (source, wrong, right) in [
            (
                "fn f() { cluster.submit(it); }",
                "observe/admin.rs",
                "api/operator.rs",
            ),
            ("use crate::api::{produce::Part};", "state.rs", "net/mod.rs"),
            (
                "fn f() { g(topic.is_tiered()) }",
                "topics/mod.rs",
                "tiering/stale.rs",
            ),
            ("log.has_offloaded()", "view/timeline.rs", "remote/mod.rs"),
            ("error.is_offloaded()", "share/part.rs", "remote/mod.rs"),
            ("log.local_start_offset()", "host.rs", "tiering/offsets.rs"),
            ("async fn f() {}", "tiering/stale.rs", "remote/stale.rs"),
        ] {
            assert_eq!(count(wrong, source), 1, "{source}");
            assert_eq!(count(right, source), 0, "{source}");
        }
    }

    #[test]
    fn comments_and_tests_may_use_any_name() {
        let source = "/// is_tiered\nfn f() {} #[cfg(test)] mod tests { use is_tiered; }";
        assert_eq!(count("host.rs", source), 0);
        assert_eq!(count("host.rs", &format!("{source} use is_tiered;")), 1);
    }
}
