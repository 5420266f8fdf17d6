//! Copies the settings of groups. `dlog_broker_cluster::mirror_commands` decides which ones change.
//!
//! After its first cut-over, a mirror removes no group settings. Settings that have no effect in this cluster, or exceed its
//! limits, are reported as omitted.

use std::collections::{BTreeMap, BTreeSet};

use dlog_broker_cluster::mirror_commands::MirrorStep;
use dlog_metadata::image::Configs;
use dlog_metadata::mirror::Mirror;

use super::Handle;
use super::describe::{self, Kind, SetOn};
use super::omissions::{GROUP, Omissions};
use super::source::{SourceClient, SourceError};
use super::source_groups::Listing;

/// Returns the settings that are set on each group of the source, and the groups whose settings were not read.
async fn read(
    source: &SourceClient,
    mirror: &Mirror,
    listing: &Listing,
) -> Result<(BTreeMap<String, Configs>, Omissions), SourceError> {
    // Kafka 4.0 has such settings, and no list of them. Classic groups use none.
    let listed = || {
        let newer = listing
            .groups
            .iter()
            .filter(|it| !["", "classic"].contains(&&*it.kind.to_lowercase()));
        newer.map(|it| it.group.clone()).collect()
    };
    let configured = describe::configured(source, Kind::Group).await?;
    let mut names = BTreeSet::new();
    names.extend(configured.unwrap_or_else(listed));
    names.extend(mirror.seen.group_settings.keys().cloned());
    let (names, unmatched): (Vec<_>, Vec<_>) =
        names.into_iter().partition(|it| listing.patterns.has(it));
    let (mut all, mut unread) = (BTreeMap::new(), Omissions::default());
    for group in unmatched.iter().chain(&listing.unmatched) {
        unread.add(GROUP, group, "is left out by --groups");
    }
    for (group, described) in describe::settings(source, Kind::Group, &names).await? {
        match described {
            Ok(settings) => {
                let own = settings
                    .into_iter()
                    .filter(|(_, (_, set_on))| *set_on == SetOn::Resource);
                let mut values = BTreeMap::new();
                values.extend(own.map(|(name, (value, _))| (name, value)));
                all.insert(group, values);
            }
            Err(reason) => unread.add(
                GROUP,
                &group,
                &format!("does not get its settings: {reason}"),
            ),
        }
    }
    Ok((all, unread))
}

pub(super) async fn copy(
    handle: &Handle,
    source: &SourceClient,
    mirror: &Mirror,
    listing: &Listing,
) -> Result<(), SourceError> {
    let (settings, _) = read(source, mirror, listing).await?;
    if handle.planning(mirror, |it| {
        !it.group_settings(&settings).records.is_empty()
    }) {
        handle.submit(MirrorStep::GroupSettings(settings)).await?;
    }
    Ok(())
}

/// Returns the groups and the settings that [`copy`] leaves out.
pub(super) async fn omissions(
    handle: &Handle,
    source: &SourceClient,
    mirror: &Mirror,
    listing: &Listing,
) -> Result<Omissions, SourceError> {
    let (settings, mut found) = read(source, mirror, listing).await?;
    for (group, reason) in handle.planning(mirror, |it| it.group_settings(&settings).omissions) {
        found.add(GROUP, &group, &reason);
    }
    Ok(found)
}
