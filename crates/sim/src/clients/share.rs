//! Members of a share group (KIP-932). They accept or release records.
//!
//! They work until every record was accepted. *After the server has confirmed the acceptance of a record, no member gets it
//! again.*

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use dlog_client::{Client, ClientError};
use parking_lot::{MappedMutexGuard, Mutex, MutexGuard};
use uuid::Uuid;

use super::Shared;
use super::share_member::{Member, configure};
use super::share_session::{ACCEPT, RELEASE, RecordId, Session};
use crate::Feature;

/// A share group and its topic.
#[derive(Debug)]
pub struct ShareGroup {
    name: &'static str,
    topic: &'static str,
    /// The acceptances in each life of the topic.
    acceptances: Mutex<BTreeMap<Uuid, Acceptances>>,
}

/// The records that members have accepted.
#[derive(Debug, Default)]
struct Acceptances {
    /// Records with a sent acceptance, which may have failed.
    accepted: BTreeSet<RecordId>,
    /// Records whose acceptance the server has confirmed.
    confirmed: BTreeSet<RecordId>,
}

impl ShareGroup {
    /// A group without members.
    pub fn new(name: &'static str, topic: &'static str) -> Arc<Self> {
        Arc::new(Self {
            name,
            topic,
            acceptances: Mutex::default(),
        })
    }

    /// Configures the group to receive every record without a backoff, with enough delivery attempts that it gives up no record.
    pub async fn set_up(&self, shared: &Shared) {
        let settings = [
            ("share.auto.offset.reset", "earliest"),
            ("share.delivery.count.limit", "10"),
            ("share.isolation.level", "read_uncommitted"),
            ("share.release.backoff.mode", "off"),
        ];
        configure(shared, self.name, &settings).await;
    }

    fn acceptances(&self, topic: Uuid) -> MappedMutexGuard<'_, Acceptances> {
        MutexGuard::map(self.acceptances.lock(), |all| all.entry(topic).or_default())
    }

    /// Whether every record that must still exist was accepted.
    async fn is_done(&self, shared: &Shared, client: &Client) -> Result<bool, ClientError> {
        let topic = client.refresh(self.topic, false).await?.id;
        let (ledger, acceptances) = (shared.ledger.lock(), self.acceptances(topic));
        let partitions = ledger.partitions().filter(|(id, ..)| id.topic == topic);
        let mut all = partitions.flat_map(|(id, _, known)| {
            known
                .required(0)
                .map(move |it| (id.partition, it.record.offset))
        });
        let open = all.find(|at| !acceptances.accepted.contains(at));
        tracing::debug!(self.name, ?open, "the first record that is not accepted");
        Ok(open.is_none())
    }
}

/// Processes records as a member of the group until all of them were accepted.
pub async fn share(shared: Arc<Shared>, group: Arc<ShareGroup>) {
    loop {
        // Ignore the error: the group delivers the member's records to others.
        let _ = run_once(&shared, &group).await;
        let client = shared.connect().await;
        if shared.is_over() && group.is_done(&shared, &client).await.unwrap_or(false) {
            return;
        }
        shared.pause(200).await;
    }
}

async fn run_once(shared: &Shared, group: &ShareGroup) -> Result<(), ClientError> {
    let mut member = Member::new(shared, group.name, group.topic).await?;
    loop {
        let mut session = member.prepare(shared).await?;
        let got = match &mut session {
            Some(session) => fetch(session, group).await?,
            None => Vec::new(),
        };
        shared.pause(20).await;
        let kind = || {
            if shared.below(10) == 0 {
                RELEASE
            } else {
                ACCEPT
            }
        };
        let acknowledgements = Vec::from_iter(got.into_iter().map(|at| (at, kind())));
        if let Some(session) = session
            && !acknowledgements.is_empty()
        {
            acknowledge(session, group, &acknowledgements).await?;
            shared.ledger.lock().meet(group.topic, Feature::ShareGroups);
        }
        if shared.below(100) == 0 || (shared.is_over() && acknowledgements.is_empty()) {
            return member.leave().await;
        }
    }
}

async fn fetch(session: &mut Session, group: &ShareGroup) -> Result<Vec<RecordId>, ClientError> {
    let done = group.acceptances(session.topic).confirmed.clone();
    let got = Vec::from_iter(session.fetch().await?.into_iter().map(|it| it.at));
    for at in &got {
        assert!(
            !done.contains(at),
            "the share group {} accepted {at:?}, and received it again",
            group.name
        );
    }
    Ok(got)
}

async fn acknowledge(
    session: &mut Session,
    group: &ShareGroup,
    acknowledgements: &[(RecordId, i8)],
) -> Result<(), ClientError> {
    let accepted = acknowledgements.iter().filter(|(_, kind)| *kind == ACCEPT);
    let accepted: Vec<RecordId> = accepted.map(|(at, _)| *at).collect();
    group.acceptances(session.topic).accepted.extend(&accepted);
    let refused = session.acknowledge(acknowledgements).await?;
    let confirmed = accepted.iter().filter(|(at, _)| !refused.contains(at));
    group.acceptances(session.topic).confirmed.extend(confirmed);
    Ok(())
}
