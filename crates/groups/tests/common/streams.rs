//! Streams groups in the shell.

use std::collections::BTreeSet;

use dlog_groups::{
    Refused, Reply, StreamsHeartbeat, StreamsHeartbeatAnswer, StreamsSettings, Token,
};
use dlog_protocol::newer::streams::{
    DescribedGroup, HeartbeatRequest, InternalTopic, Subtopology, TaskIds, Topology,
};

use super::consumer::Topics;
use super::{GROUP, Shell};

/// Subtopologies and partitions.
pub type TaskSet = BTreeSet<(String, i32)>;

/// No delays, and one standby replica.
pub const SETTINGS: StreamsSettings = StreamsSettings {
    assignment_interval_ms: 0,
    initial_rebalance_delay_ms: 0,
    standby_replicas: 1,
    ..super::config::STREAMS
};

pub fn internal(name: &str) -> InternalTopic {
    InternalTopic {
        name: name.to_owned(),
        ..Default::default()
    }
}

/// Subtopology 0 reads `topic` and writes `words`. Subtopology 1 reads that, with its state in `counts`.
pub fn word_count() -> Topology {
    let split = Subtopology {
        id: "0".into(),
        source_topics: vec!["topic".into()],
        repartition_sinks: vec!["words".into()],
        ..Default::default()
    };
    let count = Subtopology {
        id: "1".into(),
        repartition_sources: vec![internal("words")],
        changelogs: vec![internal("counts")],
        ..Default::default()
    };
    Topology {
        epoch: 0,
        subtopologies: vec![split, count],
    }
}

/// All topics of [`word_count`].
pub fn topics(partitions: u32) -> Topics {
    Topics::of(&["topic", "words", "counts"].map(|name| (name, partitions)))
}

/// A heartbeat without news.
pub fn plain(member: &str, epoch: i32) -> HeartbeatRequest {
    HeartbeatRequest {
        group_id: GROUP.to_owned(),
        member_id: member.to_owned(),
        member_epoch: epoch,
        rebalance_timeout_ms: -1,
        ..Default::default()
    }
}

/// A heartbeat that reports tasks.
pub fn running(member: &str, epoch: i32, active: &TaskSet, standby: &TaskSet) -> HeartbeatRequest {
    let ids = |tasks: &TaskSet| {
        let one = |(id, partition): &(String, i32)| TaskIds {
            subtopology: id.clone(),
            partitions: vec![*partition],
        };
        Some(tasks.iter().map(one).collect())
    };
    HeartbeatRequest {
        active_tasks: ids(active),
        standby_tasks: ids(standby),
        warmup_tasks: Some(Vec::new()),
        ..plain(member, epoch)
    }
}

/// The first heartbeat of a member with [`word_count`].
pub fn joining(member: &str, process: &str) -> HeartbeatRequest {
    HeartbeatRequest {
        rebalance_timeout_ms: 60_000,
        topology: Some(word_count()),
        process_id: Some(process.to_owned()),
        ..running(member, 0, &TaskSet::new(), &TaskSet::new())
    }
}

pub fn set_of(ids: &[TaskIds]) -> TaskSet {
    let each = ids.iter().flat_map(|it| {
        it.partitions
            .iter()
            .map(|&partition| (it.subtopology.clone(), partition))
    });
    each.collect()
}

impl Shell {
    pub fn send_streams_heartbeat(
        &mut self,
        request: HeartbeatRequest,
        settings: StreamsSettings,
    ) -> Token {
        let token = self.token();
        let heartbeat = StreamsHeartbeat {
            request,
            client_id: "client".to_owned(),
            client_host: "/127.0.0.1".to_owned(),
            settings,
        };
        self.step(|coordinator, time, out| {
            coordinator.streams_heartbeat(time, &heartbeat, token, out);
        });
        token
    }

    /// A heartbeat that is answered at once.
    pub fn streams_heartbeat(
        &mut self,
        request: HeartbeatRequest,
        settings: StreamsSettings,
    ) -> Result<StreamsHeartbeatAnswer, Refused> {
        let token = self.send_streams_heartbeat(request, settings);
        match self.take_reply(token) {
            Some(Reply::StreamsHeartbeat(reply)) => reply.map(|it| *it),
            other => panic!("no answer to the heartbeat: {other:?}"),
        }
    }

    pub fn streams_group(&self) -> Option<DescribedGroup> {
        self.coordinator.describe_streams_group(GROUP).ok()
    }
}
