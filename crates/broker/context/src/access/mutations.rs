//! Creates and deletes partitions for a client, within its `controller_mutation_rate` (KIP-599).
//!
//! A client without a debt may make a change of any size. An invalid change costs nothing.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_coordinators::topics::{NewTopic, TopicError};
use dlog_metadata::TopicImage;
use dlog_security::bucket::MAX_PAUSE;
use kafka_protocol::ResponseError;

use super::quotas::Kind;
use crate::context::Context;

/// Longest pause of a client whose changes cannot be refused. Only the pause keeps it from increasing the debt of its team.
const MAX_UNREFUSED_PAUSE: Duration = Duration::from_secs(600);

/// The changes of one request.
pub struct Mutations<'a> {
    context: &'a Context,
    /// Whether a change above the quota is refused. Clients with older versions do not know that error, and only pause.
    is_strict: bool,
    /// The time until the debt is paid, if the client must learn it.
    wait: Duration,
}

impl<'a> Mutations<'a> {
    pub fn new(context: &'a Context, is_strict: bool) -> Self {
        Self {
            context,
            is_strict,
            wait: Duration::ZERO,
        }
    }

    pub async fn create(
        &mut self,
        new: &NewTopic,
        validate_only: bool,
    ) -> Result<Arc<TopicImage>, TopicError> {
        let state = &self.context.state;
        if self.has_quota() {
            let planned = self.validate(|| state.create_topic(new, true)).await?;
            self.charge(planned.partitions.len())?;
        }
        state.create_topic(new, validate_only).await
    }

    pub async fn grow(
        &mut self,
        name: &str,
        total: i32,
        assignments: Option<Vec<Vec<i32>>>,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let state = &self.context.state;
        if self.has_quota() {
            self.validate(|| state.add_partitions(name, total, assignments.clone(), true))
                .await?;
            let before = state
                .image()
                .topic(name)
                .map_or(0, |it| it.partitions.len());
            self.charge(usize::try_from(total).unwrap_or(0).saturating_sub(before))?;
        }
        state
            .add_partitions(name, total, assignments, validate_only)
            .await
    }

    pub async fn delete(&mut self, topic: &TopicImage) -> Result<(), TopicError> {
        self.charge(topic.partitions.len())?;
        self.context.state.delete_topic(topic.id).await
    }

    /// Pauses a client that is above its quota. Returns `throttle_time_ms` for the answer.
    pub fn throttle(self) -> i32 {
        self.context.connection.mute(self.pause());
        i32::try_from(self.wait.as_millis()).unwrap_or(i32::MAX)
    }

    fn pause(&self) -> Duration {
        if self.is_strict {
            self.wait.min(MAX_PAUSE)
        } else {
            self.wait.min(MAX_UNREFUSED_PAUSE)
        }
    }

    fn has_quota(&self) -> bool {
        let account = self.context.account();
        account.with_bucket(Kind::Partitions, |_, _| ()).is_some()
    }

    /// Checks a change on this node. Only current metadata may refuse it.
    async fn validate<T, F>(&self, check: impl Fn() -> F) -> Result<T, TopicError>
    where
        F: Future<Output = Result<T, TopicError>>,
    {
        if let Ok(valid) = check().await {
            return Ok(valid);
        }
        if !self.context.state.cluster.catch_up().await {
            let reason = "no controller responds: a majority of the voters must be running";
            return Err(TopicError::new(ResponseError::RequestTimedOut, reason));
        }
        check().await
    }

    fn charge(&mut self, partitions: usize) -> Result<(), TopicError> {
        let account = self.context.account();
        let charged = account.with_bucket(Kind::Partitions, |bucket, rate| {
            if !self.is_strict {
                return (bucket.spend(partitions as f64), rate);
            }
            let refused = bucket.spend_from(0.0, partitions as f64).err();
            // Rounded up, so that the next attempt succeeds.
            let wait = refused.map(|wait| wait + Duration::from_millis(1));
            (wait.unwrap_or_default(), rate)
        });
        let Some((wait, rate)) = charged.filter(|(wait, _)| !wait.is_zero()) else {
            return Ok(());
        };
        // The changes of one request share one pause.
        let before = self.pause();
        self.wait = wait;
        account.record_delay(Kind::Partitions, rate, self.pause().saturating_sub(before));
        if !self.is_strict {
            return Ok(());
        }
        // `ClientError::throttle` reads the quota and the time from this message.
        let seconds = wait.as_secs() + 1;
        let reason = format!(
            "the quota controller_mutation_rate allows {rate} partitions a second: try again in {seconds} s"
        );
        Err(TopicError::new(
            ResponseError::ThrottlingQuotaExceeded,
            reason,
        ))
    }
}
