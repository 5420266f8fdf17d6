//! Translates a module path into a log target.

/// The prefix of all targets, and of the names of the broker's crates.
const ROOT: &str = "dlog_broker";

/// Modules that log, and whose target is not their path within their crate. An entry also covers the modules below it, and the
/// first match applies. Both sides omit [`ROOT`].
///
/// Add an entry when you move or rename a module that has logged in a release.
#[rustfmt::skip]
const MOVED: &[(&str, &str)] = &[
    ("::startup::cluster_entry", "::opening::entrance"),
    ("::startup::empty_directory", "::opening::empty_folder"),
    ("::startup::peer_port", "::opening::port"),
    ("::startup", "::opening"),
    ("_admin_apis", "::api"),
    ("_backup_tasks", "::backup"),
    ("_client_apis", "::api"),
    ("_cluster::disk_budget", "::cluster::room"),
    ("_cluster", "::cluster"),
    ("_context::lag", "::observe::lag"),
    ("_coordinators::share::coordinator_client", "::share::remote"),
    ("_coordinators::share::dead_letters", "::share::letters"),
    ("_coordinators::share::partition", "::share::part"),
    ("_hosting::maintenance", "::upkeep"),
    ("_hosting::reads", "::api::fetch"),
    ("_hosting::repair::replacement", "::replacement"),
    ("_mirror", "::mirror"),
    ("_monitoring", "::observe"),
    ("_node::disk_space", "::guard"),
    ("_node::partitions::directories", "::partitions::folders"),
    ("_node::run_history", "::runs"),
    ("_records::net", "::net"),
    ("_records", "::api"),
    ("_uploads", "::remote"),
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
        let (_, path) = module_path.split_at(ROOT.len());
        let mut at = 0;
        while at < MOVED.len() {
            let (module, target) = MOVED[at];
            if is_within(path, module) {
                return Self::join([ROOT, target, path.split_at(module.len()).1]);
            }
            at += 1;
        }
        Self::join([ROOT, without_crate(path), ""])
    }

    /// The target as text.
    pub const fn as_str(&self) -> &str {
        match str::from_utf8(self.bytes.split_at(self.len).0) {
            Ok(text) => text,
            Err(_) => unreachable!(),
        }
    }

    const fn join(parts: [&str; 3]) -> Self {
        let (mut bytes, mut len, mut at) = ([0; MAX_BYTES], 0, 0);
        while at < parts.len() {
            let part = parts[at].as_bytes();
            let (_, free) = bytes.split_at_mut(len);
            free.split_at_mut(part.len()).0.copy_from_slice(part);
            len += part.len();
            at += 1;
        }
        Self { bytes, len }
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
