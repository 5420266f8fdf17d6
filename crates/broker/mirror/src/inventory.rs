//! Lists what a source has and its mirror leaves out. The controller stores the lists, so they outlive the source.
//!
//! Transactional ids are listed only if the mirror has DESCRIBE permission on them. Addresses, directories, keys and replica
//! placement belong to the source's hosts, and are not compared. Monitoring topics are skipped by default, because their
//! producers never stop and would block the cut-over.

use dlog_broker_cluster::message::mirror::Committed;
use dlog_broker_cluster::mirror_commands::MirrorStep;
use dlog_metadata::mirror::{LeftOut, Mirror};
use dlog_security::AccessMode;
use dlog_security::acl::Resource;
use dlog_view::mirrors::CutoverCheck;

use super::groups::{self, Pass, Results};
use super::omissions::{self, GROUP, Omissions, TOPIC};
use super::source::{SourceClient, SourceError};
use super::source_groups::Listing;
use super::status::{MaySee, skipped_reason};
use super::survey::Survey;
use super::{Handle, access, group_settings, servers, share_starts};

/// The kinds of groups that this cluster serves. Brokers before Kafka 3.8 name no kind.
const SERVED_KINDS: [&str; 5] = ["", "classic", "consumer", "share", "streams"];

pub(super) fn of_topics(handle: &Handle, survey: &Survey) -> Omissions {
    let mut found = Omissions::default();
    for (name, reason) in &survey.refused {
        found.add(TOPIC, name, &skipped_reason(handle, name, reason));
    }
    for (name, note) in &survey.notes {
        found.add(TOPIC, name, note);
    }
    for name in &survey.unmatched {
        found.add(TOPIC, name, "is left out by --topics or --exclude");
    }
    found
}

/// `results` are those of a comparison of the offsets.
pub(super) async fn of_groups(
    handle: &Handle,
    source: &SourceClient,
    mirror: &Mirror,
    (listing, results): (&Listing, &Results),
) -> Result<Omissions, SourceError> {
    let mut found = group_settings::omissions(handle, source, mirror, listing).await?;
    for group in &listing.groups {
        let kind = group.kind.to_lowercase();
        if !SERVED_KINDS.contains(&&*kind) {
            let reason = format!(
                "is a {kind} group, which this cluster does not serve: it gets its offsets, and its members need group.protocol=classic"
            );
            found.add(GROUP, &group.group, &reason);
        }
    }
    for (name, result) in results {
        let reason = match result {
            Committed::Done | Committed::Failed(_) => continue,
            Committed::Ahead => "is ahead here, and keeps those offsets",
            Committed::Behind => {
                "has committed or was reset here, and keeps those offsets: delete it here to follow the source again"
            }
            Committed::Runs => {
                "has members here, or another type, so it does not get the offsets of the source"
            }
            Committed::Refused(reason) => &format!("does not get its offsets: {reason}"),
        };
        found.add(GROUP, name, reason);
    }
    Ok(found)
}

/// Also adds the missing users, ACLs and quotas to `check`.
pub(super) async fn of_cluster(
    handle: &Handle,
    source: &SourceClient,
    mirror: &Mirror,
    check: &mut CutoverCheck,
) -> Result<Omissions, SourceError> {
    let image = handle.state().image();
    access::compare(source, image.security(), check).await;
    // This comes second: it fails if the source was lost during the comparison above, which only adds a note then.
    let known = mirror.seen.left_out.cluster.as_deref().unwrap_or_default();
    let has_transactional_ids = known
        .iter()
        .any(|it| it.reason == servers::TRANSACTIONAL_IDS);
    let mut found = servers::compare(handle, source, has_transactional_ids).await?;
    let has_acls = !check.missing.acls.is_empty() || image.security().acls.iter().next().is_some();
    if has_acls && image.security().mode != AccessMode::On {
        found.add_sentence("the access mode is not copied: this cluster enforces ACLs only after `dlog acl mode on`");
    }
    Ok(found)
}

/// Stores all lists. One for which the source does not answer stays as it is.
pub(super) async fn store(
    handle: &Handle,
    source: &SourceClient,
    mirror: &Mirror,
    survey: &Survey,
) -> Result<(), SourceError> {
    let mut left_out = mirror.seen.left_out.clone();
    left_out.topics = Some(of_topics(handle, survey).into_short_list());
    let cluster = list_cluster(handle, source, mirror).await;
    let cluster = cluster.map(|it| left_out.cluster = Some(it.into_short_list()));
    let groups = list_groups(handle, source, mirror).await;
    let groups = groups.map(|it| left_out.groups = Some(it.into_short_list()));
    keep_passed_over(handle, &mut left_out);
    if left_out != mirror.seen.left_out {
        handle.submit(MirrorStep::LeftOut(left_out)).await?;
    }
    cluster.and(groups)
}

/// Keeps the groups that a cut-over has passed over, because no later comparison finds them.
fn keep_passed_over(handle: &Handle, left_out: &mut LeftOut) {
    let image = handle.state().image();
    let stored = handle
        .mirror(&image)
        .and_then(|it| it.seen.left_out.groups.as_deref());
    for it in stored.unwrap_or_default() {
        let list = left_out.groups.get_or_insert_default();
        if it.reason.starts_with(share_starts::NOT_SET) && !list.contains(it) {
            list.push(it.clone());
        }
    }
}

async fn list_groups(
    handle: &Handle,
    source: &SourceClient,
    mirror: &Mirror,
) -> Result<Omissions, SourceError> {
    let (listing, reports) = (Listing::of(source, mirror).await?, handle.reports().await);
    let image = handle.state().image();
    let ids = Vec::from_iter(
        image
            .topics_of_mirror(&handle.name)
            .map(|(topic, _)| topic.id),
    );
    let results = groups::copy(handle, source, (&listing, &reports), Pass::Check(&ids)).await?;
    of_groups(handle, source, mirror, (&listing, &results)).await
}

async fn list_cluster(
    handle: &Handle,
    source: &SourceClient,
    mirror: &Mirror,
) -> Result<Omissions, SourceError> {
    let mut check = CutoverCheck::default();
    let mut found = of_cluster(handle, source, mirror, &mut check).await?;
    for user in &check.missing.users {
        found.add("user", user, "does not exist here");
    }
    let CutoverCheck { missing, notes, .. } = check;
    for (count, what) in [
        (missing.acls.len(), "ACLs"),
        (missing.quotas.len(), "quotas"),
    ] {
        if count > 0 {
            found.add_sentence(format!("this cluster lacks {count} of the {what} of the source: a dry run with the source prints their commands"));
        }
    }
    // Most sources in the mode off have no ACLs, so only the checks name that.
    if notes.iter().any(|it| it != access::HIDDEN_ACLS) {
        found.add_sentence("some users, ACLs or quotas of the source differ here, or cannot be compared or added: a dry run with the source names them");
    }
    Ok(found)
}

/// Returns the stored lists as sentences.
pub(super) fn stored_lines(mirror: &Mirror, may_see: MaySee<'_>) -> Vec<String> {
    let LeftOut {
        topics,
        groups,
        cluster,
        ..
    } = &mirror.seen.left_out;
    let mut lines = deleted_lines(mirror, may_see);
    for (list, what) in [
        (topics, "topics"),
        (groups, "groups"),
        (cluster, "server settings, users, ACLs and quotas"),
    ] {
        match list {
            Some(list) => lines.extend(omissions::lines(list, may_see)),
            None if mirror.is_finished => {}
            None => lines.push(format!("the {what} of the source were not compared yet")),
        }
    }
    lines
}

pub(super) fn deleted_lines(mirror: &Mirror, may_see: MaySee<'_>) -> Vec<String> {
    let names = mirror
        .deleted
        .iter()
        .filter(|name| may_see(Resource::topic(name)));
    names
        .map(|name| format!("{name} is not mirrored: it was deleted here"))
        .collect()
}
