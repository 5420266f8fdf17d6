//! Changes of users, ACLs, the access mode, quotas and the keys of sessions.
//!
//! *Their records are written only while every registered broker can read them.*

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use dlog_broker_node::config::PEER_LISTENER;
use dlog_env::Random;
use dlog_metadata::record::{ACL_RANGE_VERSION, SECURITY_VERSION, TEAMS_VERSION};
use dlog_metadata::security::SecurityImage;
use dlog_metadata::{MetadataRecord, session_keys};
use dlog_security::acl::Acl;
use dlog_security::quota::{QuotaEntity, is_byte_rate};
use dlog_security::sasl::Mechanism;
use dlog_security::scram::{Credential, ScramMechanism};
use dlog_security::session::SessionKey;
use dlog_security::{AccessMode, Secret, SuperUsers, UserName, Users};
use kafka_protocol::ResponseError;
use serde::{Deserialize, Serialize};

use super::{Planner, TopicError, check_readers};

/// Most records of one change, as in Kafka.
const MAX_RECORDS: usize = 10_000;

/// Length of the secret from which the salts of unknown users are derived.
const LOGIN_SECRET_BYTES: usize = 32;

/// A change of users, ACLs, the access mode, quotas or the keys of sessions.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SecurityChange {
    /// Set and remove passwords of users.
    Credentials {
        /// The changes.
        changes: Vec<CredentialChange>,
        /// Random bytes. The cluster's secret for logins, if it has none yet.
        login_secret: Secret,
    },
    /// Add ACLs.
    AddAcls(Vec<Acl>),
    /// Remove ACLs.
    RemoveAcls(Vec<Acl>),
    /// Set the access mode.
    SetMode(AccessMode),
    /// Set and remove quotas.
    Quotas(Vec<QuotaChange>),
    /// Add the public key with which a node's sessions of the console are checked.
    AddSessionKey {
        /// The key.
        key: SessionKey,
        /// The time of that node, Unix ms. Keys that have expired by then are removed.
        now_ms: i64,
    },
    /// End all sessions of the console.
    EndSessions {
        /// Random bytes that replace the cluster's secret for logins. That ends the sessions of earlier releases, too, and those
        /// whose key is not in the metadata yet.
        login_secret: Secret,
    },
}

/// A change of one credential.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CredentialChange {
    /// Add or replace the credential of a user for one mechanism.
    Set {
        /// The user.
        user: UserName,
        /// The credential.
        credential: Credential,
        /// A random number for a new credential. A replaced one keeps its number.
        number: u64,
    },
    /// Remove a credential.
    Remove {
        /// The user.
        user: UserName,
        /// The mechanism.
        mechanism: ScramMechanism,
        /// The number of the credential. So a repeated command does not remove a later one.
        number: u64,
    },
}

/// A change of one quota.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaChange {
    /// The clients that it applies to.
    pub entity: QuotaEntity,
    /// Its name.
    pub key: String,
    /// The new value; `None` removes the quota.
    pub value: Option<String>,
}

impl CredentialChange {
    /// Adds or replaces a credential.
    pub fn set(user: UserName, credential: Credential, random: &Random) -> Self {
        Self::Set {
            user,
            credential,
            number: u64::from_le_bytes(random.bytes()),
        }
    }

    /// Checks that the changes leave a super user with a password, if they take a password from one. *A user that loses one of its
    /// two credentials counts as removed*, because clients remove them in two requests.
    ///
    /// # Errors
    /// `POLICY_VIOLATION`.
    pub fn check_super_user_stays(
        changes: &[Self],
        super_users: &SuperUsers,
        users: &Users,
    ) -> Result<(), TopicError> {
        let is_removed = |name: &UserName| {
            changes.iter().any(|change| match change {
                Self::Remove {
                    user,
                    mechanism,
                    number,
                } if user == name => users
                    .get(user, *mechanism)
                    .is_some_and(|known| known.number == *number),
                _ => false,
            })
        };
        let with_password = super_users.iter().filter(|user| users.contains(user));
        let (removed, staying): (Vec<_>, Vec<_>) = with_password.partition(|it| is_removed(it));
        if removed.is_empty() || !staying.is_empty() {
            return Ok(());
        }
        let reason = "this would remove the last super user with a password: add another super user first, or take this one out of super.users";
        Err(TopicError::new(ResponseError::PolicyViolation, reason))
    }
}

impl SecurityChange {
    /// Sets and removes passwords of users.
    pub fn credentials(changes: Vec<CredentialChange>, random: &Random) -> Self {
        let login_secret = Secret::new(random.bytes::<LOGIN_SECRET_BYTES>().to_vec());
        Self::Credentials {
            changes,
            login_secret,
        }
    }

    /// Ends all sessions of the console.
    pub fn end_sessions(random: &Random) -> Self {
        let login_secret = Secret::new(random.bytes::<LOGIN_SECRET_BYTES>().to_vec());
        Self::EndSessions { login_secret }
    }

    /// Whether there is nothing to change.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Credentials { changes, .. } => changes.is_empty(),
            Self::AddAcls(acls) | Self::RemoveAcls(acls) => acls.is_empty(),
            Self::SetMode(_) | Self::AddSessionKey { .. } | Self::EndSessions { .. } => false,
            Self::Quotas(changes) => changes.is_empty(),
        }
    }

    /// The parts of the change as text, without secrets.
    pub fn parts(&self) -> Vec<String> {
        match self {
            Self::Credentials { changes, .. } => changes.iter().map(credential_text).collect(),
            Self::AddAcls(acls) => acls.iter().map(|acl| format!("added {acl}")).collect(),
            Self::RemoveAcls(acls) => acls.iter().map(|acl| format!("removed {acl}")).collect(),
            Self::SetMode(mode) => vec![format!("set the access mode to {mode}")],
            Self::Quotas(changes) => changes.iter().map(quota_text).collect(),
            Self::AddSessionKey { .. } => vec!["added a key for sessions".to_owned()],
            Self::EndSessions { .. } => vec!["ended all sessions of the console".to_owned()],
        }
    }

    /// Checks that the change may be made now. The asked node and the controller both check it, because a controller of an older
    /// release does not know the command.
    ///
    /// # Errors
    /// The reason why the change is rejected.
    pub fn check(&self, planner: &Planner<'_>) -> Result<(), TopicError> {
        let broker = planner.image.broker(planner.node_id);
        let peer = broker.and_then(|broker| broker.endpoint(PEER_LISTENER));
        // A port that is advertised on loopback may be bound to all addresses.
        let bound = planner.settings.given.get("peer");
        let bound = bound.and_then(|at| Some(at.parse::<SocketAddr>().ok()?.ip().to_string()));
        let host = peer.map(|peer| bound.as_deref().unwrap_or(&peer.host));
        let peer_security = &planner.settings.security.peer_security;
        if !matches!(self, Self::Quotas(_)) && !accepts_secrets(peer_security, host) {
            return Err(TopicError::new(
                ResponseError::SecurityDisabled,
                format!(
                    "users and ACLs can be changed only when unauthenticated clients cannot reach the peer port, and peer.security is \
                     {peer_security}: set tls on all nodes, or trusted-network if the network lets only nodes reach that port"
                ),
            ));
        }
        if let Self::Credentials { changes, .. } = self {
            let supers = &planner.settings.access.super_users;
            let users = &planner.image.security().users;
            CredentialChange::check_super_user_stays(changes, supers, users)?;
        }
        if matches!(self, Self::AddAcls(acls) if acls.iter().any(Acl::has_range)) {
            check_readers(planner.image, ACL_RANGE_VERSION, "ACLs for address ranges")?;
        }
        if matches!(self, Self::AddAcls(acls) if acls.iter().any(Acl::has_group)) {
            check_readers(planner.image, TEAMS_VERSION, "ACLs for groups of users")?;
        }
        let is_newer = |it: &QuotaChange| it.value.is_some() && !is_byte_rate(&it.key);
        if matches!(self, Self::Quotas(changes) if changes.iter().any(is_newer)) {
            check_readers(
                planner.image,
                TEAMS_VERSION,
                "quotas for time, partitions and connections",
            )?;
        }
        check_readers(planner.image, SECURITY_VERSION, "users, ACLs and quotas")
    }

    /// The records that carry out the change. What is so already needs none.
    pub(crate) fn plan(&self, planner: &Planner<'_>) -> Result<Vec<MetadataRecord>, TopicError> {
        self.check(planner)?;
        let now = planner.image.security();
        let records: Vec<_> = match self {
            Self::Credentials {
                changes,
                login_secret,
            } => change_credentials(now, changes, login_secret),
            Self::AddAcls(acls) => {
                let mut distinct = BTreeSet::<&Acl>::new();
                distinct.extend(acls);
                let new = distinct.into_iter().filter(|acl| !now.acls.contains(acl));
                new.map(|acl| MetadataRecord::AclAdded { acl: acl.clone() })
                    .collect()
            }
            Self::RemoveAcls(acls) => {
                let mut distinct = BTreeSet::<&Acl>::new();
                distinct.extend(acls);
                let known = distinct.into_iter().filter(|acl| now.acls.contains(acl));
                known
                    .map(|acl| MetadataRecord::AclRemoved { acl: acl.clone() })
                    .collect()
            }
            Self::SetMode(mode) if *mode == now.mode => Vec::new(),
            Self::SetMode(mode) => vec![MetadataRecord::AccessModeChanged { mode: *mode }],
            Self::Quotas(changes) => {
                let new = changes.iter().filter(|change| {
                    let quotas = now.quotas_of(&change.entity);
                    quotas.and_then(|quotas| quotas.get(&change.key)) != change.value.as_ref()
                });
                new.map(|change| MetadataRecord::QuotaChanged {
                    entity: change.entity.clone(),
                    key: change.key.clone(),
                    value: change.value.clone(),
                })
                .collect()
            }
            Self::AddSessionKey { key, now_ms } => session_keys::add(planner.image, key, *now_ms),
            Self::EndSessions { login_secret } => end_sessions(planner, login_secret),
        };
        if records.len() > MAX_RECORDS {
            return Err(TopicError::new(
                ResponseError::PolicyViolation,
                format!(
                    "a request may change {MAX_RECORDS} users, ACLs or quotas, and this one changes {}: split it",
                    records.len()
                ),
            ));
        }
        Ok(records)
    }
}

/// Whether commands about users and ACLs may pass the peer port of a node. They may not if strangers can reach it: these could read
/// the keys of users, and send such commands themselves.
fn accepts_secrets(peer_security: &str, peer_host: Option<&str>) -> bool {
    let is_loopback = |host: &str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    match peer_security {
        "tls" | "trusted-network" => true,
        "open" => peer_host.is_none_or(is_loopback),
        _ => false,
    }
}

fn change_credentials(
    now: &SecurityImage,
    changes: &[CredentialChange],
    login_secret: &Secret,
) -> Vec<MetadataRecord> {
    let users = &now.users;
    let adds = |change: &CredentialChange| matches!(change, CredentialChange::Set { .. });
    let needs_secret = users.login_secret().expose().is_empty() && changes.iter().any(adds);
    let secret = needs_secret.then(|| MetadataRecord::LoginSecretSet {
        secret: login_secret.clone(),
    });
    let changed = changes.iter().filter_map(|change| match change {
        CredentialChange::Set {
            user,
            credential,
            number,
        } => {
            let known = users.get(user, credential.mechanism);
            let is_new = known.is_none_or(|known| known.credential != *credential);
            is_new.then(|| MetadataRecord::CredentialSet {
                user: user.clone(),
                credential: credential.clone(),
                number: *number,
            })
        }
        CredentialChange::Remove {
            user,
            mechanism,
            number,
        } => {
            let known = users.get(user, *mechanism);
            let known = known.filter(|known| known.number == *number);
            known.map(|_| MetadataRecord::CredentialRemoved {
                user: user.clone(),
                mechanism: *mechanism,
            })
        }
    });
    secret.into_iter().chain(changed).collect()
}

/// A cluster without logins gets no record, because `LoginSecretSet` closes the way back to releases without users. With tokens a
/// session may exist although the metadata have neither a secret nor its key.
fn end_sessions(planner: &Planner<'_>, login_secret: &Secret) -> Vec<MetadataRecord> {
    let (image, security) = (planner.image, planner.image.security());
    if security.users.login_secret() == login_secret {
        return Vec::new();
    }
    let mut records = session_keys::remove_all(image);
    let mut mechanisms = planner.settings.security.sasl_enabled_mechanisms.iter();
    let has_tokens = mechanisms.any(|name| name == Mechanism::OAuthBearer.name())
        || planner.settings.security.console_oidc_issuer.is_some();
    if has_tokens || !records.is_empty() || *security != SecurityImage::default() {
        records.push(MetadataRecord::LoginSecretSet {
            secret: login_secret.clone(),
        });
    }
    records
}

fn credential_text(change: &CredentialChange) -> String {
    match change {
        CredentialChange::Set {
            user, credential, ..
        } => format!(
            "set the {} password of user `{user}`",
            credential.mechanism.name()
        ),
        CredentialChange::Remove {
            user, mechanism, ..
        } => format!("removed the {} password of user `{user}`", mechanism.name()),
    }
}

fn quota_text(change: &QuotaChange) -> String {
    let QuotaChange { entity, key, value } = change;
    match value {
        Some(value) => format!("set {key}={value} for {entity}"),
        None => format!("removed {key} for {entity}"),
    }
}

#[cfg(test)]
mod tests {
    use dlog_broker_node::settings::Settings;
    use dlog_broker_testing::{apply, registered};
    use dlog_metadata::Endpoint;
    use dlog_metadata::MetadataImage;
    use dlog_security::scram::Iterations;

    use super::*;
    use crate::plan::check_reader;

    /// Carries out a change on node 1, and returns the number of its records.
    fn carry_out(image: &mut MetadataImage, change: &SecurityChange) -> Result<usize, TopicError> {
        carry_out_with(("super.users", "User:a;User:b"), image, change)
    }

    fn carry_out_with(
        (name, value): (&str, &str),
        image: &mut MetadataImage,
        change: &SecurityChange,
    ) -> Result<usize, TopicError> {
        let given = [(name.to_owned(), value.to_owned())];
        let settings = Settings::new(image, 1, given.into(), []);
        let planner = Planner {
            image,
            node_id: 1,
            settings: settings.now(),
            silent: BTreeSet::new(),
            disks: Default::default(),
            poll: Default::default(),
        };
        let records = change.plan(&planner)?;
        let count = records.len();
        apply(image, records);
        Ok(count)
    }

    fn one_node() -> MetadataImage {
        let mut image = MetadataImage::default();
        apply(&mut image, [registered(1, None)]);
        image
    }

    fn set(password: &str, random: &Random) -> SecurityChange {
        let (mechanism, password) = (ScramMechanism::Sha256, Secret::from(password));
        let credential = Credential::new(mechanism, &password, Iterations::MIN, random.bytes());
        let user = UserName::new("billing").unwrap();
        let change = CredentialChange::set(user, credential.unwrap(), random);
        SecurityChange::credentials(vec![change], random)
    }

    #[test]
    fn address_ranges_and_older_nodes_exclude_each_other() {
        let deny = |host: &str| {
            let acl = serde_json::json!({
                "resource_type": "topic", "pattern_type": "literal", "name": "t", "principal": "User:a",
                "host": host, "operation": "write", "permission": "deny",
            });
            SecurityChange::AddAcls(vec![serde_json::from_value(acl).unwrap()])
        };
        let (mut image, mut old) = (one_node(), registered(2, None));
        if let MetadataRecord::BrokerRegistered { reads, .. } = &mut old {
            *reads = ACL_RANGE_VERSION - 1;
        }
        apply(&mut image, [old]);
        assert_eq!(carry_out(&mut image, &deny("10.0.0.1")), Ok(1));
        let error = carry_out(&mut image, &deny("10.0.0.0/8")).unwrap_err();
        assert!(error.message.contains("newer release on node 2"), "{error}");
        assert_eq!(check_reader(&image, ACL_RANGE_VERSION - 1), Ok(()));

        apply(&mut image, [registered(2, None)]);
        assert_eq!(carry_out(&mut image, &deny("10.0.0.0/8")), Ok(1));
        assert!(check_reader(&image, ACL_RANGE_VERSION - 1).is_err());
    }

    #[test]
    fn only_the_first_group_or_newer_quota_excludes_older_nodes() {
        use serde_json::json;
        let acl = |principal| {
            json!({ "add_acls": [{
            "resource_type": "topic", "pattern_type": "literal", "name": "t", "principal": principal,
            "host": "*", "operation": "write", "permission": "deny",
        }] })
        };
        let quota = |part: &str, key, value| json!({ "quotas": [{ "entity": { part: "any" }, "key": key, "value": value }] });
        let change = |json| serde_json::from_value::<SecurityChange>(json).unwrap();
        for (known, newer) in [
            (acl("User:a"), acl("Group:a")),
            (
                quota("user", "producer_byte_rate", Some("5")),
                quota("user", "request_percentage", Some("5")),
            ),
            (
                quota("user", "controller_mutation_rate", None),
                quota("user", "controller_mutation_rate", Some("5")),
            ),
            (
                quota("ip", "producer_byte_rate", None),
                quota("ip", "connection_creation_rate", Some("5")),
            ),
        ] {
            let (mut image, mut old, newer) = (one_node(), registered(2, None), change(newer));
            if let MetadataRecord::BrokerRegistered { reads, .. } = &mut old {
                *reads = TEAMS_VERSION - 1;
            }
            apply(&mut image, [old]);
            carry_out(&mut image, &change(known)).unwrap();
            let error = carry_out(&mut image, &newer).unwrap_err();
            assert!(error.message.contains("newer release on node 2"), "{error}");

            apply(&mut image, [registered(2, None)]);
            assert_eq!(check_reader(&image, TEAMS_VERSION - 1), Ok(()));
            assert_eq!(carry_out(&mut image, &newer), Ok(1));
            assert!(check_reader(&image, TEAMS_VERSION - 1).is_err());
        }
    }

    #[test]
    fn a_repeated_change_writes_nothing() {
        let mut image = one_node();
        let samples = dlog_messages::released("84e6af41", "SecurityChange");
        assert!(!samples.is_empty());
        for sample in samples {
            let change: SecurityChange = serde_json::from_value(sample).unwrap();
            let parts = change.parts();
            assert!(carry_out(&mut image, &change).unwrap() > 0, "{parts:?}");
            assert_eq!(carry_out(&mut image, &change), Ok(0), "{parts:?}");
        }
    }

    #[test]
    fn a_credential_keeps_its_number_until_it_is_removed() {
        let (mut image, random) = (one_node(), Random::seeded(1));
        let number = |image: &MetadataImage| {
            let all = image.security().users.iter();
            all.map(|(_, known)| known.number).collect::<Vec<_>>()
        };
        assert_eq!(carry_out(&mut image, &set("a", &random)), Ok(2));
        let (first, secret) = (
            number(&image),
            image.security().users.login_secret().clone(),
        );
        assert_eq!(secret.expose().len(), LOGIN_SECRET_BYTES);
        assert_eq!(carry_out(&mut image, &set("b", &random)), Ok(1));
        assert_eq!(number(&image), first);
        let remove = CredentialChange::Remove {
            user: UserName::new("billing").unwrap(),
            mechanism: ScramMechanism::Sha256,
            number: first[0],
        };
        let remove = SecurityChange::credentials(vec![remove], &random);
        assert_eq!(carry_out(&mut image, &remove), Ok(1));
        assert_eq!(carry_out(&mut image, &set("c", &random)), Ok(1));
        let second = number(&image);
        assert_ne!(second, first);
        // The removal arrives again, late.
        assert_eq!(carry_out(&mut image, &remove), Ok(0));
        assert_eq!(number(&image), second);
        assert_eq!(*image.security().users.login_secret(), secret);
    }

    #[test]
    fn of_two_requests_that_each_saw_the_other_super_user_one_is_refused() {
        let (mut image, random) = (one_node(), Random::seeded(1));
        let mechanism = ScramMechanism::Sha256;
        let credential = Credential::new(mechanism, &"x".into(), Iterations::MIN, random.bytes());
        let (credential, number) = (credential.unwrap(), 1);
        let [first, second] = ["a", "b"].map(|name| {
            let user = UserName::new(name).unwrap();
            let added = MetadataRecord::CredentialSet {
                user: user.clone(),
                credential: credential.clone(),
                number,
            };
            apply(&mut image, [added]);
            let remove = CredentialChange::Remove {
                user,
                mechanism,
                number,
            };
            SecurityChange::credentials(vec![remove], &random)
        });
        assert_eq!(carry_out(&mut image, &first), Ok(1));
        let error = carry_out(&mut image, &second).unwrap_err();
        assert_eq!(error.code, ResponseError::PolicyViolation);
        assert_eq!(carry_out(&mut image, &first), Ok(0));
    }

    #[test]
    fn an_older_node_prevents_changes_and_does_not_return_after_them() {
        let mut image = one_node();
        let mut old = registered(2, None);
        if let MetadataRecord::BrokerRegistered { reads, .. } = &mut old {
            *reads = SECURITY_VERSION - 1;
        }
        apply(&mut image, [old]);
        let watch = SecurityChange::SetMode(AccessMode::Watch);
        let error = carry_out(&mut image, &watch).unwrap_err();
        assert_eq!(error.code, ResponseError::UnsupportedVersion);
        assert!(error.message.contains("newer release on node 2"), "{error}");
        assert_eq!(check_reader(&image, SECURITY_VERSION - 1), Ok(()));
        apply(&mut image, [registered(2, None)]);
        assert_eq!(carry_out(&mut image, &watch), Ok(1));
        assert!(check_reader(&image, SECURITY_VERSION - 1).is_err());
        assert_eq!(check_reader(&image, SECURITY_VERSION), Ok(()));
    }

    #[test]
    fn secrets_pass_only_a_protected_peer_port() {
        for (peer_security, host, accepts) in [
            ("open", None, true),
            ("open", Some("127.0.0.1"), true),
            ("open", Some("::1"), true),
            ("open", Some("10.0.0.1"), false),
            // The port may be open on all addresses.
            ("open", Some("localhost"), false),
            ("trusted-network", Some("10.0.0.1"), true),
            ("tls", Some("10.0.0.1"), true),
            ("migrate", Some("10.0.0.1"), false),
        ] {
            let accepted = accepts_secrets(peer_security, host);
            assert_eq!(accepted, accepts, "{peer_security} {host:?}");
        }
        let mut image = one_node();
        let mut reachable = registered(1, None);
        if let MetadataRecord::BrokerRegistered { endpoints, .. } = &mut reachable {
            endpoints.push(Endpoint {
                listener: PEER_LISTENER.to_owned(),
                host: "10.0.0.1".to_owned(),
                port: 9093,
            });
        }
        apply(&mut image, [reachable]);
        let error = carry_out(&mut image, &SecurityChange::SetMode(AccessMode::On)).unwrap_err();
        assert!(error.message.contains("set tls on all nodes"), "{error}");
    }

    #[test]
    fn the_end_of_sessions_writes_only_where_sessions_can_exist() {
        let (mut image, random) = (one_node(), Random::seeded(1));
        let end = || SecurityChange::end_sessions(&random);
        assert_eq!(carry_out(&mut image, &end()), Ok(0));
        assert_eq!(check_reader(&image, SECURITY_VERSION - 1), Ok(()));

        let tokens = ("sasl.enabled.mechanisms", "OAUTHBEARER");
        assert_eq!(carry_out_with(tokens, &mut one_node(), &end()), Ok(1));

        let key = SessionKey {
            public: "key".to_owned(),
            expires_ms: 1,
        };
        carry_out(
            &mut image,
            &SecurityChange::AddSessionKey { key, now_ms: 0 },
        )
        .unwrap();
        assert_eq!(carry_out(&mut image, &end()), Ok(2));
        assert_eq!(carry_out(&mut image, &end()), Ok(1));
    }
}
