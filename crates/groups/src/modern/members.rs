//! The rules for members that consumer groups and streams groups share. The refusals have Kafka's messages.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::Refused;
use crate::api::Time;
use crate::error::GroupError;

/// The rebalance timeout of a member whose record has none: the default of Kafka's consumer.
const DEFAULT_REBALANCE_TIMEOUT_MS: i64 = 300_000;

/// How far a member has moved to its target assignment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum MemberState {
    /// It has its target assignment.
    Stable,
    /// It must revoke partitions first, and stays in its epoch until it has.
    Unrevoked,
    /// It is in the epoch of the target assignment, but other members have not released some of its
    /// partitions yet.
    Unreleased,
}

impl MemberState {
    /// Kafka's number for it in the records of consumer groups.
    pub(crate) fn number(self) -> i8 {
        match self {
            Self::Stable => 0,
            Self::Unrevoked => 1,
            Self::Unreleased => 2,
        }
    }

    pub(crate) fn from_number(number: i8) -> Option<Self> {
        [Self::Stable, Self::Unrevoked, Self::Unreleased]
            .into_iter()
            .find(|state| state.number() == number)
    }
}

/// The end of a member's rebalance timeout, if that begins now.
pub(crate) fn rebalance_deadline_ms(timeout_ms: i32, time: Time) -> i64 {
    let within_ms = match timeout_ms {
        ..0 => DEFAULT_REBALANCE_TIMEOUT_MS,
        timeout_ms => i64::from(timeout_ms),
    };
    time.monotonic_ms + within_ms
}

/// Checks that a member holds the instance id that it sends. `holders` has the member of each instance id.
pub(crate) fn check_instance(
    holders: &BTreeMap<Arc<str>, Arc<str>>,
    member_id: &str,
    instance_id: Option<&str>,
) -> Result<(), Refused> {
    let Some(instance_id) = instance_id else {
        return Ok(());
    };
    match holders.get(instance_id) {
        Some(holder) if **holder == *member_id => Ok(()),
        Some(holder) => Err(Refused::new(
            GroupError::FencedInstanceId,
            format!(
                "Static member {member_id} with instance id {instance_id} was fenced by member {holder}."
            ),
        )),
        None => Err(Refused::new(
            GroupError::UnknownMemberId,
            format!("Instance id {instance_id} is unknown."),
        )),
    }
}

pub(crate) fn unknown_member(member_id: &str, group_id: &str) -> Refused {
    let message = format!("Member {member_id} is not a member of group {group_id}.");
    Refused::new(GroupError::UnknownMemberId, message)
}

pub(crate) fn unreleased_instance(member_id: &str, instance_id: &str, holder: &str) -> Refused {
    let message = format!(
        "Static member {member_id} with instance id {instance_id} cannot join the group because the instance id is owned by {holder} member."
    );
    Refused::new(GroupError::UnreleasedInstanceId, message)
}

pub(crate) fn group_full(group_type: &str, max_size: usize) -> Refused {
    let message =
        format!("The {group_type} group has reached its maximum capacity of {max_size} members.");
    Refused::new(GroupError::GroupMaxSizeReached, message)
}

/// `how` is the text of [`super::EpochCheck::Fenced`].
pub(crate) fn fenced_epoch(group_type: &str, how: &str, sent: i32, current: i32) -> Refused {
    let message = format!(
        "The {group_type} group member has a {how} member epoch ({sent}) than the one known by the group coordinator ({current}). The member must abandon all its partitions and rejoin."
    );
    Refused::new(GroupError::FencedMemberEpoch, message)
}
