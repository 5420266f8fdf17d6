//! The state that a node keeps between plans: the latest survey, and the moves that wait for disk space.

use std::sync::Arc;
use std::time::Duration;

use dlog_metadata::{MetadataImage, MetadataRecord};
use futures_util::FutureExt;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::pauses::Pauses;
use super::stepwise::Stepwise;
use crate::command::{Answer, Command};
use crate::plan::budget::NO_ROOM;
use crate::plan::survey::Survey;
use crate::plan::{Planner, TopicError};

/// Time for which plans use one survey.
const MAX_AGE: Duration = Duration::from_secs(2);

/// The same until its first use. A controller with a slow disk needs long for each round.
const MAX_UNUSED_AGE: Duration = Duration::from_secs(15);

/// The state that a node keeps between plans.
#[derive(Default)]
pub struct RoomState {
    pub(super) surveyor: Surveyor,
    /// The moves that wait for room.
    pub pauses: Pauses,
}

impl RoomState {
    /// Plans a command. The answer is `None` if the command needs a survey first: the survey begins, and the caller asks again.
    pub(crate) fn plan(
        &self,
        command: &Command,
        mut planner: Planner<'_>,
    ) -> Result<(Vec<MetadataRecord>, Option<Answer>), TopicError> {
        let work = Stepwise::of(command);
        if let Some(reason) = work.and_then(|work| self.pauses.just_noted(work)) {
            return Err(TopicError::new(NO_ROOM, reason));
        }
        let (wanted, answer) = command.plan(&planner)?;
        let work = match work {
            Some(work) if !wanted.is_empty() => work,
            _ => return Ok((wanted, Some(answer))),
        };
        planner.disks.survey = self.surveyor.recent(planner.image);
        if planner.disks.survey.is_none() {
            return Ok((Vec::new(), None));
        }
        let (records, answer) = command.plan(&planner)?;
        if answer != Answer::Done {
            return Ok((records, Some(answer)));
        }
        // Moves are wanted, but none runs and none fits.
        let refusal = planner.step_refusal(work, &wanted);
        // A rebalance ends with its refusal. The supervisor repeats the other commands.
        if work != Stepwise::Rebalance {
            self.pauses.note_plan(work, &refusal.message);
        }
        Err(refusal)
    }
}

/// The survey for plans that must not wait.
#[derive(Default)]
pub(super) struct Surveyor {
    latest: Mutex<Option<Latest>>,
    wanted: Notify,
}

struct Latest {
    survey: Arc<Survey>,
    ended: Instant,
    max_age: Duration,
}

impl Surveyor {
    /// A recent survey of all serving nodes. If there is none, `surveyor::run` begins one.
    pub(super) fn recent(&self, image: &MetadataImage) -> Option<Arc<Survey>> {
        if let Some(latest) = self.latest.lock().as_mut()
            && latest.ended.elapsed() < latest.max_age
            && latest.survey.covers(image)
        {
            latest.max_age = MAX_AGE;
            return Some(latest.survey.clone());
        }
        self.wanted.notify_one();
        None
    }

    /// Waits until a plan requests a survey. Meanwhile it drops a survey that has become too old.
    pub(super) async fn until_wanted(&self) {
        if timeout(MAX_UNUSED_AGE, self.wanted.notified())
            .await
            .is_err()
        {
            // The survey of a large cluster takes much memory.
            *self.latest.lock() = None;
            self.wanted.notified().await;
        }
    }

    pub(super) fn store(&self, survey: Survey) {
        *self.latest.lock() = Some(Latest {
            survey: Arc::new(survey),
            ended: Instant::now(),
            max_age: MAX_UNUSED_AGE,
        });
        // This survey also serves the requests that came while it ran.
        let _ = self.wanted.notified().now_or_never();
    }
}
