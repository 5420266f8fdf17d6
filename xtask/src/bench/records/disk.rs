//! The disk that brokers write to: the file system of the target folder, or a new one on a loop device.
//!
//! The slow disk is an imitation with two parts. A control group limits the requests of the brokers to the loop device, and a
//! preloaded library (`slow_syncs.c`) lengthens their syncs.
//!
//! The control group does not limit the kernel's write-back threads or the journal of ext4, which favours a broker that does not sync.
//! A loop device adds work to each request, so results are comparable only on the same kind of disk.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use dlog_test_clients::mount::is_root;
use dlog_test_clients::process::must;
use serde::{Deserialize, Serialize};

/// Reads a second that the slow disk allows, and as many writes.
const SLOW_IOPS: u32 = 3000;
/// The shortest sync of the slow disk.
const SLOW_SYNC: Duration = Duration::from_millis(1);
/// The hierarchy of control groups (version 1) that limits block devices.
const BLKIO: &str = "/sys/fs/cgroup/blkio";

/// Waits for the end of its input, and then removes the image `$1`, the mount `$2` and the control group `$3`. The kernel detaches
/// the loop device after the unmount. A group can be removed only when its processes have ended.
const CLEAN_UP: &str = r#"
read -r _
rm -f "$1"
if mountpoint -q "$2"; then umount --lazy "$2"; fi
rmdir "$2"
for _ in $(seq 300); do
  [ -d "$3" ] || break
  rmdir "$3" 2>/dev/null || sleep 0.1
done
"#;

/// A value of `--disks`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum DiskKind {
    /// The file system of the target directory.
    Own,
    /// ext4 with its journal, on a loop device.
    Ext4,
    /// XFS on a loop device.
    Xfs,
    /// As ext4, with 3,000 IOPS and 1 ms for a sync.
    Slow,
}

impl DiskKind {
    pub fn title(self) -> &'static str {
        match self {
            Self::Own => "the machine's own file system",
            Self::Ext4 => "ext4 with its journal",
            Self::Xfs => "XFS",
            Self::Slow => "a disk with 3,000 IOPS and 1 ms for a sync",
        }
    }

    /// The command that makes its file system, and the Debian package of that command.
    fn format(self) -> Option<(&'static [&'static str], &'static str)> {
        // Without the options ext4 would initialise itself during the measurement.
        const EXT4: [&str; 5] = [
            "mkfs.ext4",
            "-q",
            "-j",
            "-E",
            "lazy_itable_init=0,lazy_journal_init=0",
        ];
        match self {
            Self::Own => None,
            Self::Ext4 | Self::Slow => Some((&EXT4, "e2fsprogs")),
            Self::Xfs => Some((&["mkfs.xfs", "-q"], "xfsprogs")),
        }
    }

    /// Fails if this machine cannot provide the disk, so that a long run does not fail near its end.
    pub fn check(self) -> Result<()> {
        let Some((format, package)) = self.format() else {
            return Ok(());
        };
        let title = self.title();
        ensure!(
            is_root() && Path::new("/dev/loop-control").exists(),
            "{title} needs root and loop devices: choose other --disks"
        );
        let version = must(Command::new(format[0]).arg("-V"));
        version.with_context(|| format!("{title} needs {}: install {package}", format[0]))?;
        ensure!(
            self != Self::Slow
                || Path::new(BLKIO)
                    .join("blkio.throttle.write_iops_device")
                    .exists(),
            "{title} needs the blkio controller of control groups version 1 in {BLKIO}: choose other --disks"
        );
        Ok(())
    }
}

/// A process that runs [`CLEAN_UP`] when this value is dropped, or when this program ends in any other way.
struct Cleaner(Child);

impl Cleaner {
    fn start(paths: [&Path; 3]) -> Result<Self> {
        let mut shell = Command::new("sh");
        shell.args(["-c", CLEAN_UP, "sh"]).args(paths);
        // Ctrl-C does not reach another process group.
        Ok(Self(shell.stdin(Stdio::piped()).process_group(0).spawn()?))
    }
}

impl Drop for Cleaner {
    fn drop(&mut self) {
        // Waiting closes its input. The script prints its own errors.
        let _ = self.0.wait();
    }
}

/// The means by which the slow disk slows a process.
struct Throttle {
    control_group: PathBuf,
    library: PathBuf,
}

impl Throttle {
    /// Creates the control group with limits for one device, and compiles the library into `folder`.
    fn create(control_group: PathBuf, device: &str, folder: &Path) -> Result<Self> {
        let failed = || {
            format!(
                "cannot limit the loop device in {}",
                control_group.display()
            )
        };
        fs::create_dir(&control_group).with_context(failed)?;
        for direction in ["read", "write"] {
            let limit = control_group.join(format!("blkio.throttle.{direction}_iops_device"));
            fs::write(limit, format!("{device} {SLOW_IOPS}")).with_context(failed)?;
        }
        let (source, library) = (folder.join("slow_syncs.c"), folder.join("slow_syncs.so"));
        fs::write(&source, include_str!("slow_syncs.c"))?;
        let mut compiler = Command::new("cc");
        compiler.arg(format!("-DSYNC_NS={}", SLOW_SYNC.as_nanos()));
        compiler.args([
            "-std=gnu23",
            "-shared",
            "-fPIC",
            "-O2",
            "-Wall",
            "-Werror",
            "-o",
        ]);
        must(compiler.arg(&library).arg(&source))?;
        Ok(Self {
            control_group,
            library,
        })
    }
}

/// A folder on the chosen disk. Dropping it removes the folder and its file system.
pub struct Disk {
    pub folder: PathBuf,
    throttle: Option<Throttle>,
    cleaner: Option<Cleaner>,
}

impl Disk {
    /// Makes the folder in `parent`. A loop device gets a sparse image of `size_gib` there.
    pub fn create(kind: DiskKind, parent: &Path, size_gib: u64) -> Result<Self> {
        let mut disk = Self {
            folder: parent.join(if kind == DiskKind::Own {
                "data"
            } else {
                "mounted"
            }),
            throttle: None,
            cleaner: None,
        };
        fs::create_dir_all(&disk.folder)?;
        let Some((format, _)) = kind.format() else {
            return Ok(disk);
        };
        let image = parent.join("disk.img");
        let control_group = Path::new(BLKIO).join(format!("dlog-bench-{}", std::process::id()));
        disk.cleaner = Some(Cleaner::start([&image, &disk.folder, &control_group])?);
        File::create(&image)?.set_len(size_gib << 30)?;
        must(Command::new(format[0]).args(&format[1..]).arg(&image))?;
        must(
            Command::new("mount")
                .args(["-o", "loop"])
                .args([&image, &disk.folder]),
        )
        .context("this machine does not allow a loop device: choose other --disks")?;
        // Without direct I/O the page cache would hold each byte twice, and a read from the "disk" would come from memory.
        let device = disk.device()?;
        let name = fs::read_link(format!("/sys/dev/block/{device}"))?;
        let node = Path::new("/dev").join(name.file_name().unwrap_or_default());
        must(Command::new("losetup").arg("--direct-io=on").arg(node))?;
        if kind == DiskKind::Slow {
            disk.throttle = Some(Throttle::create(control_group, &device, parent)?);
        }
        Ok(disk)
    }

    /// `MAJOR:MINOR` of the device.
    pub fn device(&self) -> Result<String> {
        let device = fs::metadata(&self.folder)?.dev();
        Ok(format!(
            "{}:{}",
            rustix::fs::major(device),
            rustix::fs::minor(device)
        ))
    }

    /// Writes all changes of the file system to the disk.
    pub fn sync(&self) -> Result<()> {
        Ok(rustix::fs::syncfs(File::open(&self.folder)?)?)
    }

    /// Returns a program that runs `program` within the limits of the disk. Different programs need different names.
    pub fn limited(&self, program: &Path, name: &str) -> Result<PathBuf> {
        let Some(throttle) = &self.throttle else {
            return Ok(program.to_owned());
        };
        let script = throttle.library.with_file_name(format!("slow-{name}"));
        let text = format!(
            "#!/bin/sh -e\necho $$ > '{}/cgroup.procs'\nLD_PRELOAD='{}' exec '{}' \"$@\"\n",
            throttle.control_group.display(),
            throttle.library.display(),
            program.display()
        );
        fs::write(&script, text)?;
        fs::set_permissions(&script, fs::Permissions::from_mode(0o755))?;
        Ok(script)
    }

    /// Applies the limit of requests to the calling thread until it ends. Returns the shortest time that its syncs must take.
    pub fn limit_this_thread(&self) -> Result<Duration> {
        let Some(throttle) = &self.throttle else {
            return Ok(Duration::ZERO);
        };
        // The id 0 stands for the writing thread.
        fs::write(throttle.control_group.join("tasks"), "0")?;
        Ok(SLOW_SYNC)
    }
}

impl Drop for Disk {
    fn drop(&mut self) {
        if self.cleaner.is_none() {
            // The folder is in the target folder, and the next run empties it.
            let _ = fs::remove_dir_all(&self.folder);
        }
    }
}
