//! Values of the records of streams groups (KIP-1071). All have version 0 and are flexible. The epoch of the target
//! assignment is a [`super::TargetEpochValue`].

use bytes::Bytes;
use dlog_coordination::{CodecError, FieldError, FieldReader, FieldWriter};
pub use dlog_protocol::newer::streams::{
    Endpoint, InternalTopic, KeyValue, TaskIds, TaskLists, Topology,
};
use dlog_protocol::wire::Wire;
use dlog_protocol::wire_struct;

use super::modern::{begin, writer};

/// Reads a value: one of this module, a [`Topology`], or the [`TaskLists`] of a target assignment.
pub fn decode<T: Wire>(bytes: &[u8]) -> Result<T, CodecError> {
    Ok(T::read(
        &mut begin(bytes, "streams group value")?,
        0,
        "value",
    )?)
}

/// Writes a value that [`decode`] reads. An error means a text or an array that is too long.
pub fn encode(value: &impl Wire) -> Result<Bytes, CodecError> {
    let mut out = writer();
    value.write(&mut out, 0, "value");
    Ok(out.finish()?)
}

wire_struct! {
    /// `StreamsGroupMemberMetadataValue`.
    struct MemberValue {
        /// `group.instance.id` of a static member.
        instance_id: Option<String>,
        /// The client's rack.
        rack_id: Option<String>,
        /// The client's name for itself.
        client_id: String,
        /// The client's address.
        client_host: String,
        /// The time that the member may take to revoke tasks.
        rebalance_timeout_ms: i32,
        /// The version of its topology.
        topology_epoch: i32,
        /// Its instance of the application.
        process_id: String,
        /// The endpoint of the instance.
        endpoint: Option<Endpoint>,
        /// The tags of the instance.
        client_tags: Vec<KeyValue>,
    }

    /// `StreamsGroupCurrentMemberAssignmentValue`.
    struct CurrentValue {
        /// The member's epoch.
        epoch: i32,
        /// Its previous epoch.
        previous_epoch: i32,
        /// Kafka's number of its state.
        state: i8,
        /// Assigned active tasks.
        active: Vec<HeldTasks>,
        /// Assigned standby tasks.
        standby: Vec<HeldTasks>,
        /// Assigned warm-up tasks.
        warmup: Vec<HeldTasks>,
        /// Active tasks that the member must revoke.
        revoking_active: Vec<HeldTasks>,
        /// Standby tasks that it must revoke.
        revoking_standby: Vec<HeldTasks>,
        /// Warm-up tasks that it must revoke.
        revoking_warmup: Vec<HeldTasks>,
    }
}

/// Tasks of one subtopology. Each active one has the epoch in which the member got it.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HeldTasks {
    /// The subtopology.
    pub subtopology: String,
    /// The partitions.
    pub partitions: Vec<i32>,
    /// One epoch for each partition; `None` for other roles, or if an older broker wrote the record.
    pub epochs: Option<Vec<i32>>,
}

impl Wire for HeldTasks {
    fn read(
        from: &mut FieldReader<'_>,
        version: i16,
        field: &'static str,
    ) -> Result<Self, FieldError> {
        let mut held = Self {
            subtopology: Wire::read(from, version, field)?,
            partitions: Wire::read(from, version, field)?,
            epochs: None,
        };
        from.tagged(|tag, bytes| {
            if tag == 0 {
                held.epochs = from_tag(bytes)?;
            }
            Ok(())
        })?;
        Ok(held)
    }

    fn write(&self, out: &mut FieldWriter, version: i16, field: &'static str) {
        self.subtopology.write(out, version, field);
        self.partitions.write(out, version, field);
        // Kafka writes the field also when it is null.
        write_tags(out, &[Some(to_tag(&self.epochs))]);
    }
}

/// `StreamsGroupMetadataValue`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupValue {
    /// The group epoch.
    pub epoch: i32,
    /// The hash of the topology's topics.
    pub metadata_hash: i64,
    /// The epoch of the topology if all its topics fit, or -1.
    pub validated_topology_epoch: i32,
    /// The settings of the last assignment.
    pub assignment_settings: Option<Vec<KeyValue>>,
}

impl Wire for GroupValue {
    fn read(from: &mut FieldReader<'_>, _: i16, _: &'static str) -> Result<Self, FieldError> {
        let mut value = Self {
            epoch: from.i32("epoch")?,
            metadata_hash: from.i64("metadata hash")?,
            validated_topology_epoch: -1,
            assignment_settings: None,
        };
        from.tagged(|tag, bytes| {
            match tag {
                0 => value.validated_topology_epoch = from_tag(bytes)?,
                1 => value.assignment_settings = from_tag(bytes)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(value)
    }

    fn write(&self, out: &mut FieldWriter, _: i16, _: &'static str) {
        out.i32(self.epoch);
        out.i64(self.metadata_hash);
        let validated = Some(&self.validated_topology_epoch).filter(|&&epoch| epoch != -1);
        write_tags(
            out,
            &[
                validated.map(to_tag),
                self.assignment_settings.as_ref().map(to_tag),
            ],
        );
    }
}

fn from_tag<T: Wire>(bytes: &[u8]) -> Result<T, FieldError> {
    T::read(&mut FieldReader::flexible(bytes), 0, "tagged field")
}

fn to_tag(value: &impl Wire) -> Bytes {
    let mut out = FieldWriter::flexible(32);
    value.write(&mut out, 0, "tagged field");
    out.finish()
        .expect("a tagged field has far less than 2 GiB")
}

/// Writes the tagged fields that are present. The index of a field is its tag.
fn write_tags(out: &mut FieldWriter, fields: &[Option<Bytes>]) {
    let present = (0..)
        .zip(fields)
        .filter_map(|(tag, field)| Some((tag, field.as_deref()?)));
    out.tagged(&present.collect::<Vec<_>>());
}
