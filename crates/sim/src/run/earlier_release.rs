//! A node loses records while it runs an earlier release, and is then upgraded. Its clean shutdown must not verify its replicas.
//!
//! The simulator contains only one release, so it reproduces what the earlier one leaves behind: its registration in the metadata,
//! and a data directory without the marker of a running server.

use std::path::Path;

use anyhow::{Context as _, Result};
use dlog_broker_cluster::{Command, Registration};
use dlog_client::ConfigResource;
use dlog_controller::elections::LostData;
use dlog_metadata::configs::topic::needed_version;
use dlog_metadata::record::VOTES_VERSION;
use dlog_metadata::{MetadataImage, commit_rules};
use dlog_storage::disk::Disk as _;

use super::World;
use super::progress::{Node, PARTITIONS, TRIPLE};
use crate::disks::{DATA_DIR, Damage};

/// The registration that the last release without votes would send for a node.
fn earlier_registration(image: &MetadataImage, node_id: i32) -> Option<Registration> {
    let broker = image.broker(node_id)?;
    Some(Registration {
        cluster_id: image.cluster_id()?.to_owned(),
        node_id,
        directory_id: broker.directory_id?,
        endpoints: broker.endpoints.clone(),
        rack: broker.rack.clone(),
        reads: VOTES_VERSION - 1,
        after: broker.epoch,
        lost: LostData::Nothing,
        runs: None,
        replaces: None,
        stopped_cleanly: false,
        lost_besides_metadata: None,
    })
}

impl World {
    /// Whether the earlier release knows the settings of all topics. Otherwise the controller refuses its registration.
    pub(super) fn admits_earlier_release(&self) -> Result<bool> {
        let image = self.image()?;
        let mut settings = image.topics().flat_map(|topic| topic.configs.iter());
        Ok(commit_rules::topics(&image).next().is_none()
            && settings.all(|(name, value)| needed_version(name, value) < Some(VOTES_VERSION)))
    }

    /// See the module's documentation.
    pub(super) fn lose_records_under_earlier_release(&mut self, faulty: Node) -> Result<()> {
        // This keeps the node in the ISR while it is down.
        let (topic, setting) = (ConfigResource::Topic(TRIPLE), "min.insync.replicas");
        self.change_setting(topic, setting, Some("3"))?;
        self.kill(&[faulty]);
        self.register_earlier_release(faulty)?;
        for index in 0..PARTITIONS {
            let last = self.segments_of(faulty, TRIPLE, index)?.pop();
            self.damage(faulty, Damage::TruncatedAtBatch, last.as_slice())?;
        }
        let (disk, dir) = (self.machines[faulty.at].disk(), Path::new(DATA_DIR));
        disk.remove_file(&dir.join("running"))?;
        disk.sync_dir(dir)?;
        self.cure()?;
        self.heal()?;
        self.change_setting(topic, setting, None)
    }

    /// Registers a stopped node through another one. A repeated registration has no effect.
    fn register_earlier_release(&mut self, node: Node) -> Result<()> {
        let registration = earlier_registration(&*self.image()?, node.id);
        let registration = registration.context("the node is not registered")?;
        let sender = self.draw_node(Some(node))?;
        self.wait_for("the registration of an earlier release", |world| {
            let reads = world.image()?.broker(node.id).map(|it| it.reads);
            if reads == Some(registration.reads) {
                return Ok(None);
            }
            world.machines[sender.at].submit(Command::Register(registration.clone()));
            Ok(Some(format!("node {} reads version {reads:?}", node.id)))
        })
    }
}
