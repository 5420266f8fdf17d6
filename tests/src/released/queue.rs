//! A queue with order per key and dead letters, which one release starts and a later one continues.

use anyhow::{Result, ensure};

use crate::operator::Operator;
use crate::retry;

/// Creates the queue. Its first job is accepted, the second is a dead letter, and the third has failed once. The fourth waits for
/// the third, because it has the same key.
pub(super) fn start(admin: &Operator) -> Result<()> {
    for command in [
        "topic create tasks --partitions 1 --config retention.ms=-1",
        "topic create dlq.tasks --partitions 1 --config retention.ms=-1 --config errors.deadletterqueue.group.enable=true",
        "group config queue --set dlog.share.order=key --set dlog.share.retry.backoff.ms=10 --set share.delivery.count.limit=2",
        "group config queue --set errors.deadletterqueue.topic.name=dlq.tasks --set errors.deadletterqueue.copy.record.enable=true",
    ] {
        admin.run(command)?;
    }
    admin.produce("tasks -k :", "k:1\nk:2\nk:3\nk:4")?;
    work(admin, "accept", "job=1,attempt=1")?;
    work(admin, "reject", "job=2,attempt=1")?;
    work(admin, "release", "job=3,attempt=1")?;
    until_dead_letters(admin, &[2])
}

/// Finishes the queue of a release.
///
/// # Errors
/// When the queue has lost a setting, a delivery count or a dead letter.
pub fn finish(operator: &Operator) -> Result<()> {
    work(operator, "release", "job=3,attempt=2")?;
    work(operator, "accept", "job=4,attempt=1")?;
    until_dead_letters(operator, &[2, 3])
}

fn work(operator: &Operator, acknowledgement: &str, expected: &str) -> Result<()> {
    let found = operator.run(&format!(
        "consume tasks --share-group queue --from beginning --count 1 --acknowledge {acknowledgement} --template job=%v,attempt=%d"
    ))?;
    ensure!(found == expected, "expected {expected}, got {found}");
    Ok(())
}

fn until_dead_letters(operator: &Operator, expected: &[usize]) -> Result<()> {
    retry("the dead letters", || {
        let found = operator.numbers("dlq.tasks")?;
        ensure!(found == expected, "dlq.tasks contains {found:?}");
        Ok(())
    })
}
