//! All that depends on the operating system. The feature `portable` selects the portable form on Linux too.

#[cfg(all(target_os = "linux", not(feature = "portable")))]
pub(crate) use linux::{open_files, usage};
#[cfg(any(not(target_os = "linux"), feature = "portable"))]
pub(crate) use portable::{open_files, usage};

/// The resources that this process uses.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Usage {
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) threads: Option<i64>,
    pub(crate) resident_bytes: Option<i64>,
}

#[cfg(target_os = "linux")]
#[allow(dead_code, reason = "the portable form uses only a part")]
mod linux {
    use std::fs;

    use super::Usage;

    pub fn usage() -> Usage {
        parse(&fs::read_to_string("/proc/self/stat").unwrap_or_default())
    }

    pub fn open_files() -> Option<usize> {
        fs::read_dir("/proc/self/fd").ok().map(Iterator::count)
    }

    /// Parses `/proc/self/stat` (see `proc_pid_stat(5)`, which counts the fields from 1).
    fn parse(stat: &str) -> Usage {
        // The second field is the program's name in parentheses. It may contain any character.
        let Some((_, rest)) = stat.rsplit_once(')') else {
            return Usage::default();
        };
        let fields: Vec<&str> = rest.split_whitespace().collect();
        let number = |field: usize| fields.get(field - 3)?.parse::<i64>().ok();
        let page_bytes = i64::try_from(rustix::param::page_size()).ok();
        let ticks = number(14)
            .zip(number(15))
            .map(|(user, system)| user + system);
        Usage {
            cpu_seconds: ticks
                .map(|ticks| ticks as f64 / rustix::param::clock_ticks_per_second() as f64),
            threads: number(20),
            resident_bytes: number(24)
                .zip(page_bytes)
                .map(|(pages, bytes)| pages * bytes),
        }
    }

    #[cfg(test)]
    mod tests {
        use super::*;

        #[test]
        fn a_program_name_cannot_confuse_the_fields() {
            let stat = "1 (a) b (c) S 0 1 1 0 -1 0 0 0 0 0 250 50 0 0 20 0 7 0 100 4096 3 0";
            let usage = parse(stat);
            let ticks = rustix::param::clock_ticks_per_second() as f64;
            assert_eq!(usage.cpu_seconds, Some(300.0 / ticks));
            assert_eq!(usage.threads, Some(7));
            let page_bytes = i64::try_from(rustix::param::page_size()).unwrap();
            assert_eq!(usage.resident_bytes, Some(3 * page_bytes));
        }

        #[test]
        fn invalid_stat_text_gives_no_values() {
            for stat in ["", "1 (x", "1 (x) S", ") "] {
                assert_eq!(parse(stat), Usage::default(), "{stat}");
            }
        }
    }
}

#[cfg(target_os = "macos")]
mod macos {
    use super::Usage;

    /// The threads and the resident memory.
    #[expect(unsafe_code, reason = "no safe wrapper has this call")]
    pub fn usage() -> Usage {
        const SIZE: i32 = size_of::<libc::proc_taskinfo>() as i32;
        // SAFETY: the struct consists of numbers, for which zeros are valid. The call writes at most `SIZE` bytes to it.
        let (written, task) = unsafe {
            let mut task: libc::proc_taskinfo = std::mem::zeroed();
            let place = (&raw mut task).cast();
            (
                libc::proc_pidinfo(libc::getpid(), libc::PROC_PIDTASKINFO, 0, place, SIZE),
                task,
            )
        };
        if written != SIZE {
            return Usage::default();
        }
        Usage {
            cpu_seconds: None,
            threads: Some(task.pti_threadnum.into()),
            resident_bytes: task.pti_resident_size.try_into().ok(),
        }
    }
}

#[allow(dead_code, reason = "Linux compiles it too")]
mod portable {
    use rustix::time::{ClockId, clock_gettime};

    use super::Usage;

    /// No portable call tells the threads or the resident memory, so each system has its own one.
    pub fn usage() -> Usage {
        let of_system = cfg_select! {
            target_os = "linux" => super::linux::usage(),
            target_os = "macos" => super::macos::usage(),
            _ => Usage::default(),
        };
        let time = clock_gettime(ClockId::ProcessCPUTime);
        Usage {
            cpu_seconds: Some(time.tv_sec as f64 + time.tv_nsec as f64 / 1e9),
            ..of_system
        }
    }

    pub fn open_files() -> Option<usize> {
        std::fs::read_dir("/dev/fd").ok().map(Iterator::count)
    }
}
