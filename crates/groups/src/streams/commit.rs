//! The check whether a streams group accepts an offset commit or fetch.

use super::StreamsGroup;
use super::member::Member;
use crate::api::OffsetCommit;
use crate::error::GroupError;

impl StreamsGroup {
    /// Whether the sender may commit. In its current epoch, a member may commit all but the active tasks of other members. In
    /// an earlier epoch, it may commit the tasks that it has held since then.
    pub(crate) fn check_commit(
        &self,
        request: &OffsetCommit,
        transactional: bool,
    ) -> Result<(), GroupError> {
        if request.needs_no_member(self.is_empty(), transactional) {
            return Ok(());
        }
        let member = self.member(&request.member_id)?;
        if !request.knows_member_epochs && !transactional {
            return Err(GroupError::UnsupportedVersion);
        }
        let epoch = request.generation_id;
        let may_commit = |topic: &str, partition: i32| {
            let task = self.reader_of(topic).map(|it| (it.clone(), partition));
            if epoch == member.epoch {
                task.is_none_or(|task| {
                    !self
                        .other_holders(&task, member)
                        .any(|it| it.is_active(&task))
                })
            } else {
                task.and_then(|task| member.active_since.get(&task))
                    .is_some_and(|&since| since <= epoch)
            }
        };
        let mut topics = request.topics.iter();
        if epoch <= member.epoch
            && topics.all(|it| {
                it.partitions
                    .iter()
                    .all(|of| may_commit(&it.topic, of.partition))
            })
        {
            Ok(())
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    /// Whether a member with this id and epoch may read offsets.
    pub(crate) fn check_fetch(&self, member_id: &str, epoch: i32) -> Result<(), GroupError> {
        if self.member(member_id)?.epoch == epoch {
            Ok(())
        } else {
            Err(GroupError::StaleMemberEpoch)
        }
    }

    fn member(&self, member_id: &str) -> Result<&Member, GroupError> {
        self.members
            .get(member_id)
            .ok_or(GroupError::UnknownMemberId)
    }
}
