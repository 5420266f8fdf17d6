//! Loading a group from the log.

use crate::classic::Classic;
use crate::codec::GroupMetadataValue;
use crate::config::{ConsumerSettings, ShareSettings, StreamsSettings};
use crate::consumer::ConsumerGroup;
use crate::error::CodecError;
use crate::step::Step;

use super::{Group, Kind};

impl Group {
    /// Applies a record of a classic group.
    pub(crate) fn restore_classic(&mut self, value: Option<GroupMetadataValue>) {
        match (&mut self.kind, value) {
            (Kind::Classic(classic), value) => classic.restore(value),
            // The tombstone was written when the group was converted.
            (Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_), None) => {}
            (Kind::Consumer(_) | Kind::Share(_) | Kind::Streams(_), Some(value)) => {
                let mut classic = Classic::new(self.id.clone(), None);
                classic.restore(Some(value));
                self.kind = Kind::Classic(Box::new(classic));
            }
        }
    }

    /// Applies a record of a consumer group.
    pub(crate) fn restore_consumer(
        &mut self,
        record_kind: i16,
        part: &str,
        value: Option<&[u8]>,
        settings: ConsumerSettings,
    ) -> Result<(), CodecError> {
        if self.consumer().is_none() {
            if value.is_none() {
                // The tombstone was written when the group was converted.
                return Ok(());
            }
            let mut consumer = ConsumerGroup::new(self.id.clone(), settings);
            consumer.restore(record_kind, part, value)?;
            self.kind = Kind::Consumer(Box::new(consumer));
            return Ok(());
        }
        if let Kind::Consumer(consumer) = &mut self.kind {
            consumer.restore(record_kind, part, value)?;
            if consumer.is_bare() {
                self.kind = Kind::Classic(Box::new(Classic::new(self.id.clone(), None)));
            }
        }
        Ok(())
    }

    /// Sets the group's own settings. Classic groups have none.
    pub(crate) fn configure(
        &mut self,
        consumer_settings: impl Fn(&str) -> ConsumerSettings,
        share_settings: impl Fn(&str) -> ShareSettings,
        streams_settings: impl Fn(&str) -> StreamsSettings,
    ) {
        match &mut self.kind {
            Kind::Classic(_) => {}
            Kind::Consumer(consumer) => consumer.settings = consumer_settings(&self.id),
            Kind::Share(share) => share.settings = share_settings(&self.id),
            Kind::Streams(streams) => streams.settings = streams_settings(&self.id),
        }
    }

    /// Whether [`Self::finish_loading`] has something to do.
    pub(crate) fn needs_finishing(&self) -> bool {
        self.classic().is_none_or(Classic::has_members) || !self.pending.is_clean()
    }

    /// Called when all records were applied.
    pub(crate) fn finish_loading(&mut self, step: &mut Step<'_>) {
        match &mut self.kind {
            Kind::Classic(classic) => classic.finish_loading(step),
            Kind::Consumer(consumer) => consumer.finish_loading(step.time),
            Kind::Share(share) => share.finish_loading(step.time),
            Kind::Streams(streams) => streams.finish_loading(step.time),
        }
        self.flush(step);
    }
}
