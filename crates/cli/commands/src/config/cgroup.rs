//! The limits of this process's control group, of version 1 or 2. Containers and services of systemd have such limits.
//!
//! The number of threads needs no code here: the standard library's `available_parallelism` follows the limit for processors.

use std::fs;
use std::path::{Path, PathBuf};

/// Version 1 writes a number near 2^63 for "no limit".
const NO_MEMORY_LIMIT: u64 = 1 << 60;

/// The lowest limits of the group and of the groups above it.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Limits {
    /// Memory in bytes.
    pub memory_bytes: Option<u64>,
    /// Processor time, as a number of cores.
    pub cores: Option<f64>,
}

impl Limits {
    /// Reads the limits of this process. A file that cannot be read means no limit.
    pub fn of_process() -> Self {
        let (groups, root) = dlog_cli_common::system::control_groups();
        Self::read(&groups, &root)
    }

    /// `groups` is the text of `/proc/self/cgroup`, and `root` the folder at which the groups are mounted.
    fn read(groups: &str, root: &Path) -> Self {
        let memory = folders(groups, root, "memory").filter_map(|folder| memory_bytes(&folder));
        let cores = folders(groups, root, "cpu").filter_map(|folder| cores(&folder));
        Self {
            memory_bytes: memory.min(),
            cores: cores.min_by(f64::total_cmp),
        }
    }
}

/// The folders of the group and of those above it. A container may have its own group at the root, so some need not exist.
fn folders(groups: &str, root: &Path, controller: &str) -> impl Iterator<Item = PathBuf> {
    groups.lines().flat_map(move |line| {
        // ID:CONTROLLERS:PATH; version 2 names no controllers.
        let (mount, group) = match line.splitn(3, ':').collect::<Vec<_>>()[..] {
            [_, "", group] => (root.to_owned(), group),
            [_, names, group] if names.split(',').any(|name| name == controller) => {
                (root.join(controller), group)
            }
            _ => return Vec::new(),
        };
        let above = Path::new(group.trim_start_matches('/')).ancestors();
        above.map(|group| mount.join(group)).collect()
    })
}

fn memory_bytes(folder: &Path) -> Option<u64> {
    let files = ["memory.max", "memory.limit_in_bytes"].into_iter();
    let mut limits = files.filter_map(|name| text(folder, name)?.trim().parse().ok());
    limits.find(|bytes| *bytes < NO_MEMORY_LIMIT)
}

fn cores(folder: &Path) -> Option<f64> {
    let of_version_1 = || {
        let quota = text(folder, "cpu.cfs_quota_us")?;
        Some(format!("{quota} {}", text(folder, "cpu.cfs_period_us")?))
    };
    let both = text(folder, "cpu.max").or_else(of_version_1)?;
    // "max" and -1 mean no limit.
    let mut numbers = both.split_whitespace().map(|word| word.parse::<u64>().ok());
    let (quota, period) = (numbers.next()??, numbers.next()??);
    (period > 0).then(|| quota as f64 / period as f64)
}

fn text(folder: &Path, name: &str) -> Option<String> {
    fs::read_to_string(folder.join(name)).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(groups: &str, files: &[(&str, &str)]) -> (Option<u64>, Option<f64>) {
        let root = tempfile::tempdir().unwrap();
        for (name, text) in files {
            let path = root.path().join(name);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, format!("{text}\n")).unwrap();
        }
        let limits = Limits::read(groups, root.path());
        (limits.memory_bytes, limits.cores)
    }

    #[test]
    fn the_lowest_limit_above_a_process_counts() {
        let files = [
            ("pod/app/memory.max", "max"),
            ("pod/app/cpu.max", "50000 100000"),
            ("pod/memory.max", "1000"),
            ("pod/cpu.max", "max 100000"),
            ("memory.max", "2000"),
        ];
        assert_eq!(read("0::/pod/app\n", &files), (Some(1000), Some(0.5)));
        assert_eq!(read("0::/\n", &files), (Some(2000), None));
        assert_eq!(read("", &files), (None, None));
    }

    #[test]
    fn a_container_of_version_1_has_its_group_at_the_root() {
        let groups = "4:memory:/docker/a:b\n3:cpu,cpuacct:/docker/a:b\n2:cpuset:/\n0::/\n";
        let limited = [
            ("memory/memory.limit_in_bytes", "1000"),
            ("cpu/cpu.cfs_quota_us", "200000"),
            ("cpu/cpu.cfs_period_us", "100000"),
        ];
        assert_eq!(read(groups, &limited), (Some(1000), Some(2.0)));
        let unlimited = [
            ("memory/memory.limit_in_bytes", "9223372036854771712"),
            ("cpu/cpu.cfs_quota_us", "-1"),
            ("cpu/cpu.cfs_period_us", "100000"),
        ];
        assert_eq!(read(groups, &unlimited), (None, None));
    }
}
