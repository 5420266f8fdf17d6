//! Rules that the dependencies between crates cannot express: names that some files of the broker must not use.
//!
//! The rules ignore comments, strings and tests.

use std::path::Path;

use anyhow::{Result, ensure};
use proc_macro2::TokenTree;

use crate::docs::collect;
use crate::tokens::{is_for_tests, item_length, tokens};

const BROKER: &str = "crates/broker";

/// Forbids names in some files. Files are given as prefixes of their paths below [`BROKER`].
struct Rule {
    files: &'static str,
    except: &'static [&'static str],
    names: &'static [&'static str],
    advice: &'static str,
}

const RULES: [Rule; 6] = [
    Rule {
        files: "monitoring/",
        // The probe elects the leader of its own partition.
        except: &["monitoring/src/probe.rs"],
        names: &[
            "Command",
            "SecurityChange",
            "change_security",
            "end_sessions",
            "submit",
        ],
        advice: "make the changes of operators in `dlog-broker-admin-apis`",
    },
    Rule {
        files: "",
        except: &[
            "node/src/tiering/",
            "uploads/",
            "cluster/src/tiering_commands.rs",
        ],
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
        except: &[
            "node/src/tiering/",
            "uploads/",
            "client-apis/src/list_offsets.rs",
        ],
        names: &["has_offloaded", "offloaded_at", "youngest_offloaded"],
        advice: "use `Remote::offset_at` or `Remote::whole_log`",
    },
    Rule {
        files: "",
        except: &[
            "uploads/",
            "hosting/src/reads/read.rs",
            "coordinators/src/share/acquire_batches.rs",
            "coordinators/src/share/read.rs",
        ],
        names: &["is_offloaded"],
        advice: "read with `dlog_broker_uploads::read_records`",
    },
    Rule {
        files: "",
        except: &[
            "node/src/tiering/",
            "uploads/",
            // These report or follow the local start.
            "client-apis/src/list_offsets.rs",
            "node/src/partitions/partition.rs",
            "hosting/src/replication/fetcher.rs",
            // These limit work to the records on the disk.
            "mirror/src/lane.rs",
            "mirror/src/leader.rs",
            "hosting/src/repair/checksum.rs",
            "monitoring/src/view/timeline.rs",
            "coordinators/src/share/load.rs",
            "coordinators/src/share/read.rs",
        ],
        names: &["local_start_offset"],
        advice: "put the decision into `tiering`, or use `Remote::whole_log`",
    },
    Rule {
        files: "node/src/tiering/",
        except: &[],
        names: &["async", "tokio"],
        advice: "put work that waits into `dlog-broker-uploads`",
    },
];

impl Rule {
    fn forbids(&self, file: &str, name: &str) -> bool {
        file.starts_with(self.files)
            && self.names.contains(&name)
            && !self.except.iter().any(|prefix| file.starts_with(*prefix))
    }
}

/// Fails if a source file of the broker uses a name that is restricted to other files.
pub fn check(root: &Path) -> Result<()> {
    let (directory, mut files, mut findings) = (root.join(BROKER), Vec::new(), Vec::new());
    collect(&directory, "rs", &mut files)?;
    files.sort();
    for file in files {
        let name = file.strip_prefix(&directory)?.to_string_lossy();
        if !name.starts_with("tests/") && !name.ends_with("tests.rs") {
            findings.extend(misplaced(&name, &tokens(&file)?));
        }
    }
    for finding in &findings {
        println!("  {BROKER}/{finding}");
    }
    ensure!(
        findings.is_empty(),
        "{} restricted names are misplaced",
        findings.len()
    );
    Ok(())
}

/// Returns a finding for each forbidden name among the tokens of a file.
fn misplaced(file: &str, mut tokens: &[TokenTree]) -> Vec<String> {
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
                "monitoring/src/offline.rs",
                "admin-apis/src/operator.rs",
            ),
            (
                "fn f() { g(topic.is_tiered()) }",
                "coordinators/src/topics.rs",
                "node/src/tiering/stale.rs",
            ),
            (
                "log.has_offloaded()",
                "monitoring/src/view/timeline.rs",
                "uploads/src/lib.rs",
            ),
            (
                "error.is_offloaded()",
                "coordinators/src/share/partition.rs",
                "uploads/src/lib.rs",
            ),
            (
                "log.local_start_offset()",
                "hosting/src/state.rs",
                "node/src/tiering/offsets.rs",
            ),
            (
                "async fn f() {}",
                "node/src/tiering/stale.rs",
                "uploads/src/stale.rs",
            ),
        ] {
            assert_eq!(count(wrong, source), 1, "{source}");
            assert_eq!(count(right, source), 0, "{source}");
        }
    }

    #[test]
    fn comments_and_tests_may_use_any_name() {
        let source = "/// is_tiered\nfn f() {} #[cfg(test)] mod tests { use is_tiered; }";
        assert_eq!(count("hosting/src/state.rs", source), 0);
        assert_eq!(
            count("hosting/src/state.rs", &format!("{source} use is_tiered;")),
            1
        );
    }
}
