//! Topics and users that a server has before it serves its first client.

use std::str::FromStr;
use std::sync::Arc;

use dlog_broker_cluster::{Command, SecurityChange};
use dlog_broker_context::BrokerState;
use dlog_broker_coordinators::topics::{NewTopic, check_name};
use dlog_broker_node::config::DevelopmentAccess;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_security::{AccessMode, Secret, UserName};

use crate::startup::password_change;

/// Topics and users that a server creates at each start. Clients wait until they exist, so no client can create one of the topics
/// with other settings first.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Preset {
    /// The topics. One that exists stays as it is.
    pub topics: Vec<PresetTopic>,
    /// Users with their passwords. One that exists gets this password.
    pub users: Vec<(UserName, Secret)>,
    /// Whether ACLs are enforced. `None` leaves that as it is.
    pub access_mode: Option<AccessMode>,
    pub(crate) development_access: DevelopmentAccess,
}

/// A topic of a [`Preset`], written as `NAME[:PARTITIONS][:compact][:SETTING=VALUE]…`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PresetTopic {
    new: NewTopic,
    is_optional: bool,
}

impl PresetTopic {
    /// Lets the server start with a warning if it cannot create this topic.
    #[doc(hidden)]
    #[must_use]
    pub fn optional(mut self) -> Self {
        self.is_optional = true;
        self
    }
}

/// The reason why a text is no [`PresetTopic`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PresetTopicError(String);

impl FromStr for PresetTopic {
    type Err = PresetTopicError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = text.split(':').map(str::trim).peekable();
        let name = parts.next().unwrap_or_default();
        check_name(name).map_err(|error| PresetTopicError(error.message))?;
        let count = parts.next_if(|part| part.parse::<i32>().is_ok_and(|count| count > 0));
        let setting = |part: &str| match part.split_once('=') {
            Some((name, value)) => Ok((name.trim().to_owned(), value.trim().to_owned())),
            None if ["compact", "delete"].contains(&part) => {
                Ok(("cleanup.policy".to_owned(), part.to_owned()))
            }
            None => Err(PresetTopicError(format!(
                "{part:?} does not fit NAME[:PARTITIONS][:compact][:SETTING=VALUE]; examples are orders:6 and users:3:compact"
            ))),
        };
        let new = NewTopic {
            name: name.to_owned(),
            partitions: count.and_then(|count| count.parse().ok()).unwrap_or(-1),
            replication_factor: -1,
            assignments: Vec::new(),
            configs: parts.map(setting).collect::<Result<_, _>>()?,
        };
        Ok(Self {
            new,
            is_optional: false,
        })
    }
}

impl Preset {
    /// Lets `allow.everyone.if.no.acl.found`, and optionally `User:ANONYMOUS` as a super user, permit changes of users and ACLs, as
    /// in Kafka. This is for `dlog dev`.
    #[doc(hidden)]
    pub fn authorize_like_kafka(&mut self, is_anonymous_super_user: bool) {
        self.development_access = DevelopmentAccess {
            follows_kafka: true,
            is_anonymous_super_user,
        };
    }

    pub(crate) async fn apply(self, state: &Arc<BrokerState>) -> Result<()> {
        if self.development_access.follows_kafka {
            let settings = &state.current_settings;
            settings.set_development_access(|| state.image(), self.development_access);
        }
        let wrong = |reason| BrokerError::Config {
            name: "users",
            reason,
        };
        let mut changes = Vec::new();
        for (user, password) in self.users {
            let change = password_change(state, user.clone(), password).await;
            changes.push(change.map_err(|reason| wrong(format!("{user}: {reason}")))?);
        }
        changes.extend(self.access_mode.map(SecurityChange::SetMode));
        for change in changes {
            let changed = state.cluster.submit(Command::ChangeSecurity(change)).await;
            changed.map_err(|refused| wrong(refused.message))?;
        }
        for PresetTopic { new, is_optional } in &self.topics {
            match create_if_missing(state, new).await {
                Err(error) if *is_optional => {
                    tracing::warn!(event = "settings_not_applied", topic = new.name, %error, "the topic is not created");
                }
                created => created?,
            }
        }
        Ok(())
    }
}

async fn create_if_missing(state: &Arc<BrokerState>, new: &NewTopic) -> Result<()> {
    if let Some(topic) = state.image().topic(&new.name) {
        let partitions = topic.partitions.len();
        if usize::try_from(new.partitions).is_ok_and(|wanted| wanted != partitions) {
            tracing::warn!(
                event = "settings_not_applied",
                topic = new.name,
                partitions,
                "the topic exists with another number of partitions, and stays as it is"
            );
        }
        return Ok(());
    }
    let created = state.create_topic(new, false).await;
    created.map(drop).map_err(|error| BrokerError::Config {
        name: "topic",
        reason: format!("{} cannot be created: {error}", new.name),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_has_a_name_and_then_partitions_and_settings() {
        for (text, partitions, settings) in [
            ("t", -1, ""),
            ("t:6", 6, ""),
            ("t:compact", -1, "cleanup.policy=compact;"),
            (
                "t:3:compact:segment.ms=5",
                3,
                "cleanup.policy=compact;segment.ms=5;",
            ),
            (
                "t : 1 : cleanup.policy=compact,delete",
                1,
                "cleanup.policy=compact,delete;",
            ),
        ] {
            let PresetTopic { new, .. } = text.parse().unwrap();
            let found = new
                .configs
                .iter()
                .map(|(name, value)| format!("{name}={value};"));
            let found: String = found.collect();
            assert_eq!(
                (&*new.name, new.partitions, &*found),
                ("t", partitions, settings)
            );
        }
        for text in [
            "",
            ":3",
            "a,b",
            "t:0",
            "t:-1",
            "t:",
            "t:3:1",
            "t:compact:3",
            "t:99999999999",
        ] {
            assert!(text.parse::<PresetTopic>().is_err(), "{text}");
        }
    }
}
