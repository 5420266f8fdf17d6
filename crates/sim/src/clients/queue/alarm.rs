//! Checks in a healthy cluster that a short backoff ends while a long lock runs.

use std::sync::Arc;

use dlog_client::{ClientError, Producer, ProducerConfig};

use crate::clients::share_member::{Member, configure};
use crate::clients::share_session::RELEASE;
use crate::clients::{Shared, keyed, numbered};

/// The name of the topic and of the group.
const NAME: &str = "alarms";

/// The time in which the record must return, in ms. The lock of the other one takes 30 s.
const LIMIT_MS: i64 = 10_000;

/// See the module's documentation. An error of a request ends the check, because a new leader has no timers.
pub async fn check_alarm(shared: Arc<Shared>) {
    shared.create_topic(NAME, 1, &[]).await;
    let settings = [
        ("share.auto.offset.reset", "earliest"),
        ("dlog.share.fetch.adaptive.enable", "false"),
        ("dlog.share.retry.backoff.ms", "100"),
    ];
    configure(&shared, NAME, &settings).await;
    let _ = release_one_of_two(&shared).await;
}

async fn release_one_of_two(shared: &Shared) -> Result<(), ClientError> {
    let mut producer =
        Producer::new(shared.connect().await, NAME, ProducerConfig::default()).await?;
    let records = numbered(&[1, 2]);
    keyed::send(
        &mut producer,
        records.iter().map(|it| keyed::outgoing(it, 0)).collect(),
    )
    .await?;
    let (mut member, mut released_ms) = (Member::new(shared, NAME, NAME).await?, None);
    loop {
        let Some(session) = member.prepare(shared).await? else {
            shared.pause(100).await;
            continue;
        };
        match (session.fetch().await?.first(), released_ms) {
            (Some(_), Some(_)) => return member.leave().await,
            (Some(got), None) => {
                if !session.acknowledge(&[(got.at, RELEASE)]).await?.is_empty() {
                    return Ok(());
                }
                released_ms = Some(shared.now_ms());
            }
            (None, Some(ms)) => assert!(
                shared.now_ms() - ms < LIMIT_MS,
                "a backoff of 100 ms has not ended in {LIMIT_MS} ms"
            ),
            (None, None) => {}
        }
    }
}
