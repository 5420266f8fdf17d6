//! The controller's work in the store: it writes the metadata, makes automatic backups, and cleans.
//!
//! Every node runs this, and it has an effect only on the controller. Two controllers may overlap, which does no harm.

use std::collections::BTreeMap;
use std::sync::Arc;

use dlog_backup::Error;
use dlog_backup::clean::{self, Owner};
use dlog_broker_coordinators::CoordinatorState;
use dlog_broker_uploads::{Session, periods, sleep_ms};
use dlog_env::task::BoxFuture;
use dlog_metadata::MetadataImage;
use dlog_remote::{Backup, BackupKind, Periods};
use uuid::Uuid;

use super::make::{is_recovering, make};
use super::tiered::{UNKNOWN_TOPICS, note_found_topics};
use super::{Backups, applied_metadata, write_metadata};

/// The names of the problems of the controller.
const WORKS: [&str; 4] = ["metadata", "backup", "cleaning", UNKNOWN_TOPICS];

/// Number of writes of the metadata after which old ones are deleted.
const WRITES_PER_CLEANING: u32 = 10;

struct Duties<'a> {
    state: &'a Arc<CoordinatorState>,
    backups: &'a Backups,
    session: Arc<Session>,
}

/// Runs until the server stops.
pub fn run(state: Arc<CoordinatorState>, backups: Arc<Backups>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let work = async {
            loop {
                let session = state.remote.until_session().await;
                let duties = Duties {
                    state: &state,
                    backups: &backups,
                    session,
                };
                if duties.is_in_charge() {
                    tokio::select! {
                        biased;
                        () = duties.until_deposed() => {}
                        () = duties.write_metadata() => {}
                        () = duties.make_backups() => {}
                        () = duties.clean() => {}
                    }
                    *backups.newest_ms.lock() = None;
                    WORKS.into_iter().for_each(|work| state.remote.forget(work));
                }
                sleep_ms(periods(&state).tick_ms()).await;
            }
        };
        tokio::select! {
            biased;
            () = state.stopping.cancelled() => {}
            () = work => {}
        }
    })
}

impl Owner for Duties<'_> {
    async fn newest_metadata(&self) -> Result<(Arc<MetadataImage>, u64), Error> {
        if !self.state.cluster.catch_up().await {
            return Err(Error::Refused(
                "the controller cannot reach a majority of the voters".to_owned(),
            ));
        }
        Ok(applied_metadata(self.state))
    }

    fn periods(&self) -> Periods {
        periods(self.state)
    }

    fn now_ms(&self) -> i64 {
        self.session.now_ms(self.state)
    }

    fn new_id(&self) -> Uuid {
        self.state.random.uuid()
    }
}

impl Duties<'_> {
    fn is_in_charge(&self) -> bool {
        let is_current = self
            .state
            .remote
            .session()
            .is_some_and(|session| Arc::ptr_eq(&session, &self.session));
        is_current && self.state.cluster.controller.leads()
    }

    async fn until_deposed(&self) {
        while self.is_in_charge() {
            sleep_ms(self.periods().tick_ms()).await;
        }
    }

    /// Waits for at least a tick, and until the store may be written.
    async fn pause(&self, ms: i64) {
        sleep_ms(ms.max(self.periods().tick_ms())).await;
        while !self.session.is_writable(&self.state.remote) {
            sleep_ms(self.periods().tick_ms()).await;
        }
    }

    /// Writes changed metadata, at most twice within the time between two tails. They are written again every hour, in case the
    /// store has lost them.
    async fn write_metadata(&self) {
        let (mut written, mut writes) = (None, 0);
        loop {
            self.pause(0).await;
            let (periods, now_ms) = (self.periods(), self.state.monotonic_ms());
            let index = self.state.cluster.applied_index();
            if written
                .is_some_and(|(known, at_ms)| known == index && now_ms - at_ms < periods.max_age_ms)
            {
                continue;
            }
            let result = self
                .upload_metadata(writes % WRITES_PER_CLEANING == 0)
                .await;
            if let Some(index) = self.state.remote.note("metadata", result) {
                (written, writes) = (Some((index, now_ms)), writes + 1);
            }
            sleep_ms(periods.tail_ms / 2).await;
        }
    }

    async fn upload_metadata(&self, cleans: bool) -> Result<u64, Error> {
        let (archive, (image, index)) = (&self.session.background, self.newest_metadata().await?);
        write_metadata(self.state, archive, image, index).await?;
        if cleans {
            // The hourly cleaning reports a failure.
            let _ = clean::metadata(archive, self).await;
        }
        Ok(index)
    }

    async fn make_backups(&self) {
        let newest_ms = &self.backups.newest_ms;
        *newest_ms.lock() = Some(self.now_ms());
        let mut pause_ms = 0;
        loop {
            self.pause(pause_ms).await;
            let periods = self.periods();
            let result = self.make_due_backup().await;
            pause_ms = self
                .state
                .remote
                .note("backup", result)
                .unwrap_or(periods.sign_of_life_ms());
        }
    }

    /// Returns the time until the next look, in ms. Operators may make or delete backups meanwhile, and change the interval.
    async fn make_due_backup(&self) -> Result<i64, Error> {
        let (state, periods) = (self.state, self.periods());
        // A cluster without topics has nothing to lose, and its first real backup would wait for a day.
        if is_recovering(state)
            || state
                .image()
                .topics()
                .all(|topic| !dlog_backup::recovered_metadata::is_recovered(&topic.name))
        {
            return Ok(periods.tail_ms);
        }
        let mut backups = self.session.background.list_backups().await?.backups;
        let interval_ms = state.settings().remote.dlog_backup_interval_ms;
        // A backup that lacks or borrows records is soon followed by another one.
        let due_ms = |newest: Option<&Backup>| match newest {
            _ if interval_ms == 0 => i64::MAX,
            Some(newest) if !newest.is_whole() => {
                newest.created_ms + interval_ms.min(periods.max_age_ms)
            }
            Some(newest) => newest.created_ms.saturating_add(interval_ms),
            None => 0,
        };
        if self.now_ms() >= due_ms(backups.last()) {
            let (name, kind) = (automatic_name(self.now_ms()), BackupKind::Automatic);
            backups.push(make(state, &self.session, self.new_id(), &name, kind).await?);
        }
        let whole = backups.iter().rfind(|one| one.lacking_partitions == 0);
        let mut known = self.backups.newest_ms.lock();
        *known = whole.map(|backup| backup.created_ms).or(*known);
        let due_in_ms = due_ms(backups.last()) - self.now_ms();
        Ok(due_in_ms.min(periods.max_age_ms))
    }

    /// Cleans some minutes after the election, and then every hour.
    async fn clean(&self) {
        let (archive, mut noticed) = (&self.session.background, BTreeMap::new());
        self.pause(self.periods().max_retry_ms().min(self.periods().max_age_ms))
            .await;
        loop {
            let delete_delay_ms = self.periods().delete_delay_ms;
            if self.session.may_delete(&self.state.remote) {
                let results = [
                    clean::backups(archive, self).await,
                    clean::tails(archive, self).await,
                    self.clean_topics(&mut noticed).await,
                    clean::metadata(archive, self).await,
                ];
                self.state
                    .remote
                    .note("cleaning", results.into_iter().collect::<Result<(), _>>());
            }
            self.pause_after_cleaning(delete_delay_ms).await;
        }
    }

    /// Waits in steps, so that a lowered interval also shortens the current pause. A lowered deletion delay ends it: leaders then
    /// delete the segments of older backups, which must not become valid again when the delay is raised.
    async fn pause_after_cleaning(&self, delete_delay_ms: i64) {
        let began_ms = self.state.monotonic_ms();
        loop {
            self.pause(0).await;
            let periods = self.periods();
            if self.state.monotonic_ms() - began_ms >= periods.max_age_ms
                || periods.delete_delay_ms < delete_delay_ms
            {
                return;
            }
        }
    }

    async fn clean_topics(&self, noticed: &mut BTreeMap<Uuid, i64>) -> Result<(), Error> {
        let found = clean::topics(&self.session.background, self, noticed).await?;
        note_found_topics(self.state, found).await
    }
}

/// A name such as `auto-2026-12-25T183000Z`.
fn automatic_name(now_ms: i64) -> String {
    let time = jiff::Timestamp::from_millisecond(now_ms).unwrap_or_default();
    time.strftime("auto-%Y-%m-%dT%H%M%SZ").to_string()
}
