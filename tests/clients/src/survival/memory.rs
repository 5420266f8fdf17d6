//! A node with a limit of 256 MiB serves 10,000 busy partitions, also after a kill, and refuses as many again.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, thread};

use anyhow::{Context, Result, anyhow, ensure};

use super::operator;
use crate::faults::Holder;
use crate::operator::Operator;
use crate::server::ServerOptions;
use crate::usage::anonymous_mib;

const LIMIT_BYTES: u64 = 256 << 20;

/// Longer than the time between two passes of the journal.
const PRODUCE: &str = "bench produce busy --batch-records 1 --request-batches 100 --connections 8 --idempotent --rate 20000 --seconds 35";

pub(super) fn run(program: &Path, folder: &Path) -> Result<()> {
    let (group, _held) = limited_group()?;
    let enter = r#"echo $$ > "$0/cgroup.procs" && exec "$@""#;
    let options = ServerOptions::of(program, folder.join("data")).started_by([
        "sh".into(),
        "-c".into(),
        enter.into(),
        group.into(),
    ]);
    let server = options.start()?;
    let admin = operator(program, &server);
    let create = |topic: &str| {
        admin.run(&format!(
            "topic create {topic} --partitions 10000 --timeout 120"
        ))
    };
    create("busy")?;
    let refusal = create("more")
        .err()
        .context("20,000 partitions were accepted")?;
    ensure!(
        refusal.to_string().contains("dlog.max.partitions.per.node"),
        "{refusal}"
    );
    println!("{}", admin.run(PRODUCE)?);
    produce_and_fetch(&admin)?;
    println!(
        "  {:.0} MiB of anonymous memory",
        anonymous_mib(server.pid())?
    );
    server.kill()?;

    let mut server = options.start().context("after a kill")?;
    produce_and_fetch(&operator(program, &server)).context("after a kill")?;
    server.must_run()?;
    server.kill()
}

fn produce_and_fetch(operator: &Operator) -> Result<()> {
    thread::scope(|scope| {
        let fetch = scope.spawn(|| operator.run("bench fetch busy"));
        println!("{}", operator.run(PRODUCE)?);
        fetch
            .join()
            .map_err(|_| anyhow!("the consumer panicked"))?
            .map(drop)
    })
}

/// Creates a control group with the limit. It is removed with the holder.
fn limited_group() -> Result<(PathBuf, Holder)> {
    let groups = fs::read_to_string("/proc/self/cgroup")?;
    let (parent, limit_file) = match groups.lines().find_map(|line| line.split_once(":memory:")) {
        Some((_, own)) => (
            format!("/sys/fs/cgroup/memory{own}"),
            "memory.limit_in_bytes",
        ),
        // In version 2, only the root can have both processes and children with limits.
        None => ("/sys/fs/cgroup".to_owned(), "memory.max"),
    };
    let group = Path::new(&parent).join(format!("dlog-survival-{}", std::process::id()));
    let held = Holder::shell(
        Command::new("sh"),
        r#"mkdir "$1""#,
        r#"rmdir "$1""#,
        &[group.as_os_str()],
    )?;
    fs::write(group.join(limit_file), LIMIT_BYTES.to_string())
        .context("cannot set the memory limit")?;
    Ok((group, held))
}
