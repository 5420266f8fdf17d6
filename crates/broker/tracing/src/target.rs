//! Translates a module path into a log target.

/// The prefix of all targets, and of the names of the broker's crates.
const ROOT: &str = "dlog_broker";

/// Modules that log, and whose target is not their path within their crate. An entry also covers the modules below it, and the
/// first match applies.
///
/// Add an entry when you move or rename a module that has logged in a release.
#[rustfmt::skip]
const MOVED: &[(&str, &str)] = &[
    ("dlog_broker::startup::cluster_entry", "dlog_broker::opening::entrance"),
    ("dlog_broker::startup::empty_directory", "dlog_broker::opening::empty_folder"),
    ("dlog_broker::startup::peer_port", "dlog_broker::opening::port"),
    ("dlog_broker::startup", "dlog_broker::opening"),
    ("dlog_broker_admin_apis", "dlog_broker::api"),
    ("dlog_broker_backup_tasks", "dlog_broker::backup"),
    ("dlog_broker_client_apis", "dlog_broker::api"),
    ("dlog_broker_cluster::disk_budget", "dlog_broker::cluster::room"),
    ("dlog_broker_cluster", "dlog_broker::cluster"),
    ("dlog_broker_context::lag", "dlog_broker::observe::lag"),
    ("dlog_broker_coordinators::share::coordinator_client", "dlog_broker::share::remote"),
    ("dlog_broker_coordinators::share::dead_letters", "dlog_broker::share::letters"),
    ("dlog_broker_coordinators::share::partition", "dlog_broker::share::part"),
    ("dlog_broker_hosting::maintenance", "dlog_broker::upkeep"),
    ("dlog_broker_hosting::reads", "dlog_broker::api::fetch"),
    ("dlog_broker_hosting::repair::replacement", "dlog_broker::replacement"),
    ("dlog_broker_mirror", "dlog_broker::mirror"),
    ("dlog_broker_monitoring", "dlog_broker::observe"),
    ("dlog_broker_node::disk_space", "dlog_broker::guard"),
    ("dlog_broker_node::partitions::directories", "dlog_broker::partitions::folders"),
    ("dlog_broker_node::run_history", "dlog_broker::runs"),
    ("dlog_broker_records::net::peer", "dlog_broker::opening::port"),
    ("dlog_broker_records::net", "dlog_broker::net"),
    ("dlog_broker_records", "dlog_broker::api"),
    ("dlog_broker_uploads", "dlog_broker::remote"),
];

/// The maximum length of a target. A longer one fails the build.
const MAX_BYTES: usize = 96;

/// The log target of a module.
#[derive(Debug)]
pub struct Target {
    bytes: [u8; MAX_BYTES],
    len: usize,
}

impl Target {
    /// Returns the target of the module with this path.
    ///
    /// # Panics
    /// If the module is not in a crate of the broker, or if its target is too long.
    pub const fn of(module_path: &str) -> Self {
        assert!(starts_with(module_path, ROOT), "not a crate of the broker");
        let mut at = 0;
        while at < MOVED.len() {
            let (module, target) = MOVED[at];
            if is_within(module_path, module) {
                return Self::join(target, module_path.split_at(module.len()).1);
            }
            at += 1;
        }
        Self::join(ROOT, without_crate(module_path))
    }

    /// The target as text.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.len).0) {
            Ok(text) => text,
            Err(_) => panic!("a target consists of two strings"),
        }
    }

    const fn join(prefix: &str, rest: &str) -> Self {
        let mut bytes = [0; MAX_BYTES];
        let (first, free) = bytes.split_at_mut(prefix.len());
        first.copy_from_slice(prefix.as_bytes());
        free.split_at_mut(rest.len())
            .0
            .copy_from_slice(rest.as_bytes());
        Self {
            bytes,
            len: prefix.len() + rest.len(),
        }
    }
}

/// Whether `path` is `module` or a module below it.
const fn is_within(path: &str, module: &str) -> bool {
    starts_with(path, module)
        && (path.len() == module.len() || path.as_bytes()[module.len()] == b':')
}

/// The part of a path from its first `::` on.
const fn without_crate(path: &str) -> &str {
    let mut at = 0;
    while at < path.len() && path.as_bytes()[at] != b':' {
        at += 1;
    }
    path.split_at(at).1
}

/// As [`str::starts_with`], which is not `const`.
const fn starts_with(text: &str, prefix: &str) -> bool {
    let (text, prefix) = (text.as_bytes(), prefix.as_bytes());
    let mut at = 0;
    while at < prefix.len() && at < text.len() && text[at] == prefix[at] {
        at += 1;
    }
    at == prefix.len()
}
