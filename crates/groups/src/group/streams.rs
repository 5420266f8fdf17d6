//! Requests and records of streams groups (KIP-1071).

use super::{Group, Kind};
use crate::api::{Reply, Token};
use crate::classic::Classic;
use crate::codec::kind;
use crate::config::StreamsSettings;
use crate::error::{CodecError, GroupError};
use crate::modern::{Refused, StateKey};
use crate::step::Step;
use crate::streams::{CheckedTopology, Ctx, StreamsGroup, StreamsHeartbeat};

impl Group {
    pub(crate) fn streams(&self) -> Option<&StreamsGroup> {
        match &self.kind {
            Kind::Streams(streams) => Some(streams),
            Kind::Classic(_) | Kind::Consumer(_) | Kind::Share(_) => None,
        }
    }

    /// Runs a step if this is a streams group.
    pub(super) fn with_streams<R>(
        &mut self,
        step: &Step<'_>,
        take: impl FnOnce(&mut StreamsGroup, &mut Ctx<'_>) -> R,
    ) -> Option<R> {
        let Kind::Streams(streams) = &mut self.kind else {
            return None;
        };
        let mut ctx = Ctx {
            config: step.config,
            topics: step.topics,
            time: step.time,
            pending: &mut self.pending,
        };
        Some(take(streams, &mut ctx))
    }

    /// StreamsGroupHeartbeat. A joining member, which brings its topology, converts a classic group without members.
    pub(crate) fn streams_heartbeat(
        &mut self,
        heartbeat: &StreamsHeartbeat,
        topology: Option<CheckedTopology>,
        token: Token,
        step: &mut Step<'_>,
    ) {
        let outcome = if self.deleting.is_some() {
            Err(GroupError::CoordinatorNotAvailable.into())
        } else {
            if topology.is_some() {
                self.become_streams(heartbeat.settings, step);
            }
            let outcome = self.with_streams(step, |streams, ctx| {
                streams.heartbeat(heartbeat, topology, ctx)
            });
            outcome.unwrap_or_else(|| {
                let message = format!("Group {} is not a streams group.", self.id);
                Err(Refused::new(GroupError::GroupIdNotFound, message))
            })
        };
        self.settle(token, Reply::StreamsHeartbeat(outcome.map(Box::new)), step);
    }

    fn become_streams(&mut self, settings: StreamsSettings, step: &mut Step<'_>) {
        if let Kind::Classic(classic) = &mut self.kind
            && !classic.has_members()
        {
            if !classic.is_blank() {
                self.pending.mark(StateKey::of_group(kind::CLASSIC_GROUP));
            }
            classic.dismiss(step);
            self.kind = Kind::Streams(Box::new(StreamsGroup::new(self.id.clone(), settings)));
        }
    }

    /// Applies a record of a streams group.
    pub(crate) fn restore_streams(
        &mut self,
        record_kind: i16,
        part: &str,
        value: Option<&[u8]>,
        settings: StreamsSettings,
    ) -> Result<(), CodecError> {
        if let Kind::Streams(streams) = &mut self.kind {
            streams.restore(record_kind, part, value)?;
            if streams.is_blank() {
                self.kind = Kind::Classic(Box::new(Classic::new(self.id.clone(), None)));
            }
        } else if value.is_some() {
            let mut streams = StreamsGroup::new(self.id.clone(), settings);
            streams.restore(record_kind, part, value)?;
            self.kind = Kind::Streams(Box::new(streams));
        } else {
            // A tombstone that `abandon_streams` had asked for.
            self.pending
                .unmark(&StateKey::of_part(record_kind, &part.into()));
        }
        Ok(())
    }

    /// Called before a record of another type of group is applied. An older release skips the records of streams groups, so
    /// it writes no tombstones when it uses the id for another group. This marks them.
    pub(crate) fn abandon_streams(&mut self) {
        for key in self.streams().map(StreamsGroup::keys).unwrap_or_default() {
            self.pending.mark(key);
        }
    }
}
