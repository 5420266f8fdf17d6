//! Changes of a group's settings, with the rules for those of queues.
//!
//! *A group has an [`AUTHOR`] exactly while its dead letter topic is active.* Each change of the topic or of copying replaces the author.

use std::fmt;
use std::net::Ipv4Addr;

use dlog_metadata::configs::broker::DeadLetterValues;
use dlog_metadata::configs::check_group_config;
use dlog_metadata::configs::group::queue::{
    AUTHOR, QueueValues, is_about_letters, named_target, needs_queue_version,
};
use dlog_metadata::image::Configs;
use dlog_metadata::record::QUEUE_VERSION;
use dlog_metadata::{ConfigResource, MetadataImage, MetadataRecord};
use dlog_security::{Caller, GroupName, Principal, Profile};
use kafka_protocol::ResponseError;

use super::{Planner, TopicError, changed, check_name, check_readers};

const TARGET: &str = QueueValues::errors_deadletterqueue_topic_name.name;

/// Stands in for the groups of an author whose groups are unknown. It is a valid group name, so that release 0.4.0 can read it.
const UNKNOWN_GROUPS: &str = "<unknown groups>";

/// The caller that set the dead letter topic of a group. Letters have copies only of the records that it may read, with the
/// groups of users that it had then.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Author(pub Caller);

impl Author {
    /// The author of a change that no client has asked for, such as that of a mirror.
    fn unknown() -> Self {
        Self(Caller::new(
            Principal::Anonymous,
            Ipv4Addr::UNSPECIFIED.into(),
        ))
    }

    /// The author in the own settings of a group.
    pub fn of(own: &Configs) -> Option<Self> {
        let parse = |text: &str| {
            let mut parts = text.split('\t');
            let (host, principal) = parts.next()?.split_once(' ')?;
            let groups: Option<Vec<_>> = parts.map(|name| GroupName::new(name).ok()).collect();
            let is_node = principal == Principal::Node.to_string();
            let principal = principal
                .parse()
                .ok()
                .or(is_node.then_some(Principal::Node))?;
            let caller = Caller::new(principal, host.parse().ok()?);
            let profile = match groups?.as_slice() {
                [only] if only.as_str() == UNKNOWN_GROUPS => Profile::of_unknown_groups(),
                groups => Profile::of_groups(groups.iter().cloned()),
            };
            Some(Self(caller.with_profile(profile)))
        };
        Some(parse(own.get(AUTHOR)?).unwrap_or_else(Self::unknown))
    }
}

impl fmt::Display for Author {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.0.host(), self.0.principal())?;
        if self.0.profile().has_unknown_groups() {
            return write!(f, "\t{UNKNOWN_GROUPS}");
        }
        let mut groups = self.0.profile().groups().iter();
        groups.try_for_each(|group| write!(f, "\t{group}"))
    }
}

/// Checks that all nodes obey the settings of a group that these changes set.
pub fn check_queue_readers(
    image: &MetadataImage,
    changes: &[(String, Option<String>)],
) -> Result<(), TopicError> {
    let mut set = changes.iter().filter(|(_, value)| value.is_some());
    if set.any(|(name, _)| needs_queue_version(name)) {
        check_readers(
            image,
            QUEUE_VERSION,
            "dead letters and the settings dlog.share.*",
        )?;
    }
    Ok(())
}

impl Planner<'_> {
    /// Returns the records that set (`Some`) and remove (`None`) settings of a group. The changes may name the author.
    pub(super) fn configure_group(
        &self,
        id: &str,
        changes: &[(String, Option<String>)],
    ) -> Result<Vec<MetadataRecord>, TopicError> {
        let (authors, mut changes): (Vec<_>, Vec<_>) = changes
            .iter()
            .cloned()
            .partition(|(name, _)| name == AUTHOR);
        let resource = ConfigResource::Group(id.to_owned());
        let mut records = self.configure_with(check_group_config, &resource, &changes)?;
        let before = self.image.group_config(id).cloned().unwrap_or_default();
        let after = changed(Some(&before), &changes);
        let given = authors.into_iter().find_map(|(_, value)| value);
        let author = next_author(&before, &after, &changes, given);
        let is_new = named_target(&after) != named_target(&before) || !before.contains_key(AUTHOR);
        if let Some(topic) = named_target(&after).filter(|_| is_new && author.is_some()) {
            self.check_target(topic)?;
        }
        if author.as_ref() != before.get(AUTHOR) {
            changes.push((AUTHOR.to_owned(), author.clone()));
            records.push(MetadataRecord::ConfigChanged {
                resource,
                name: AUTHOR.to_owned(),
                value: author,
            });
        }
        check_queue_readers(self.image, &changes)?;
        Ok(records)
    }

    /// Checks the name of a dead letter topic. The topic itself may follow later.
    fn check_target(&self, topic: &str) -> Result<(), TopicError> {
        let rules = DeadLetterValues::resolve(self.image, self.node_id, &self.settings.given);
        let checked = check_name(topic).map_err(|error| error.message);
        let refuse =
            |reason| TopicError::new(ResponseError::InvalidConfig, format!("{TARGET}: {reason}"));
        checked
            .and_then(|()| rules.check_name(topic))
            .map_err(refuse)
    }
}

/// The author after a change. `given` is the caller of a request that names one of the settings for dead letters.
fn next_author(
    before: &Configs,
    after: &Configs,
    changes: &[(String, Option<String>)],
    given: Option<String>,
) -> Option<String> {
    named_target(after)?;
    let known = before.get(AUTHOR);
    if known.is_none() && changes.iter().all(|(name, _)| name != TARGET) {
        return None;
    }
    let mut named = changes.iter().filter(|(name, _)| is_about_letters(name));
    let is_same = named.all(|(name, value)| before.get(name) == value.as_ref());
    let kept = known.filter(|_| is_same).cloned();
    given
        .or(kept)
        .or_else(|| Some(Author::unknown().to_string()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const COPY: &str = QueueValues::errors_deadletterqueue_copy_record_enable.name;

    #[test]
    fn the_groups_of_an_author_stay_unknown() {
        let caller = Caller::new("User:ada".parse().unwrap(), Ipv4Addr::LOCALHOST.into());
        let author = Author(caller.with_profile(Profile::of_unknown_groups()));
        let own = Configs::from_iter([(AUTHOR.to_owned(), author.to_string())]);
        assert_eq!(Author::of(&own), Some(author));
    }

    #[test]
    fn the_author_follows_each_change_of_the_letters_and_no_other() {
        let own = |pairs: &[(&str, &str)]| -> Configs {
            pairs
                .iter()
                .map(|(a, b)| (a.to_string(), b.to_string()))
                .collect()
        };
        let (old, active) = (
            own(&[(TARGET, "dlq.a")]),
            own(&[(TARGET, "dlq.a"), (AUTHOR, "ann")]),
        );
        let unknown = Author::unknown().to_string();
        for (before, (name, value), given, expected) in [
            (&old, ("share.isolation.level", Some("x")), None, None),
            (&old, (COPY, Some("true")), Some("bob"), None),
            (&old, (TARGET, Some("dlq.a")), Some("bob"), Some("bob")),
            (
                &active,
                ("share.isolation.level", Some("x")),
                None,
                Some("ann"),
            ),
            (&active, (TARGET, Some("dlq.a")), None, Some("ann")),
            (&active, (TARGET, Some("dlq.b")), None, Some(&*unknown)),
            (&active, (COPY, Some("true")), None, Some(&*unknown)),
            (&active, (COPY, Some("true")), Some("bob"), Some("bob")),
            (&active, (TARGET, Some(" ")), Some("bob"), None),
            (&active, (TARGET, None), Some("bob"), None),
        ] {
            let changes = [(name.to_owned(), value.map(str::to_owned))];
            let after = changed(Some(before), &changes);
            let author = next_author(before, &after, &changes, given.map(str::to_owned));
            assert_eq!(author.as_deref(), expected, "{before:?} {changes:?}");
        }
    }

    #[test]
    fn an_author_is_read_back() {
        for principal in [
            Principal::Node,
            Principal::Anonymous,
            "User:CN=a b".parse().unwrap(),
        ] {
            let groups = ["a b", "c"].map(|it| GroupName::new(it).unwrap());
            let caller = Caller::new(principal, "::1".parse().unwrap());
            let author = Author(caller.with_profile(Profile::of_groups(groups)));
            let own = Configs::from([(AUTHOR.to_owned(), author.to_string())]);
            assert_eq!(Author::of(&own), Some(author));
        }
    }
}
