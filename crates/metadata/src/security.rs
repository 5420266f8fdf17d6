//! Users, ACLs and quotas as a part of the image.

use std::collections::BTreeMap;

use dlog_security::acl::Acls;
use dlog_security::quota::QuotaEntity;
use dlog_security::{AccessMode, Users};
use rpds::RedBlackTreeMapSync;

use crate::record::MetadataRecord;

/// Most records in one line of a snapshot.
const RECORDS_PER_LINE: usize = 1000;

/// The quotas of an entity, by name.
pub type Quotas = BTreeMap<String, String>;

/// The state of logins, permissions and quotas. Copies are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SecurityImage {
    /// The users with their credentials.
    pub users: Users,
    /// The ACLs.
    pub acls: Acls,
    /// Whether the ACLs decide.
    pub mode: AccessMode,
    quotas: RedBlackTreeMapSync<QuotaEntity, Quotas>,
    /// The number of entities with each quota.
    quota_counts: RedBlackTreeMapSync<String, usize>,
}

impl SecurityImage {
    /// All quotas, by entity.
    pub fn quotas(&self) -> impl Iterator<Item = (&QuotaEntity, &Quotas)> {
        self.quotas.iter()
    }

    /// Whether there is any quota.
    pub fn has_quotas(&self) -> bool {
        !self.quotas.is_empty()
    }

    /// Whether any entity has the quota with this name.
    pub fn has_quota(&self, key: &str) -> bool {
        self.quota_counts.contains_key(key)
    }

    /// The quotas of an entity.
    pub fn quotas_of(&self, entity: &QuotaEntity) -> Option<&Quotas> {
        self.quotas.get(entity)
    }

    /// Applies one record. Records of other parts of the image change nothing.
    pub(crate) fn apply(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::CredentialSet {
                user,
                credential,
                number,
            } => self.users.set(user.clone(), credential.clone(), *number),
            MetadataRecord::CredentialRemoved { user, mechanism } => {
                self.users.remove(user, *mechanism);
            }
            MetadataRecord::LoginSecretSet { secret } => {
                self.users.set_login_secret(secret.clone());
            }
            MetadataRecord::AclAdded { acl } => {
                self.acls.add(acl);
            }
            MetadataRecord::AclRemoved { acl } => {
                self.acls.remove(acl);
            }
            MetadataRecord::AccessModeChanged { mode } => self.mode = *mode,
            MetadataRecord::QuotaChanged { entity, key, value } => {
                let mut quotas = self.quotas.get(entity).cloned().unwrap_or_default();
                let before = match value {
                    Some(value) => quotas.insert(key.clone(), value.clone()),
                    None => quotas.remove(key),
                };
                let count = self.quota_counts.get(key).copied().unwrap_or(0);
                match count + usize::from(value.is_some()) - usize::from(before.is_some()) {
                    0 => _ = self.quota_counts.remove_mut(key),
                    count => self.quota_counts.insert_mut(key.clone(), count),
                }
                if quotas.is_empty() {
                    self.quotas.remove_mut(entity);
                } else {
                    self.quotas.insert_mut(entity.clone(), quotas);
                }
            }
            _ => {}
        }
    }

    /// The changes that create this state from an empty one, each small enough for one line of a snapshot.
    pub(crate) fn changes(&self) -> impl Iterator<Item = Vec<MetadataRecord>> {
        let secret = self.users.login_secret();
        let secret = (!secret.expose().is_empty()).then(|| MetadataRecord::LoginSecretSet {
            secret: secret.clone(),
        });
        let mode = (self.mode != AccessMode::Off)
            .then_some(MetadataRecord::AccessModeChanged { mode: self.mode });
        let users = self
            .users
            .iter()
            .map(|(user, found)| MetadataRecord::CredentialSet {
                user: user.clone(),
                credential: found.credential.clone(),
                number: found.number,
            });
        let acls = self
            .acls
            .iter()
            .map(|acl| MetadataRecord::AclAdded { acl: acl.clone() });
        let quotas = self.quotas().flat_map(|(entity, quotas)| {
            quotas
                .iter()
                .map(|(key, value)| MetadataRecord::QuotaChanged {
                    entity: entity.clone(),
                    key: key.clone(),
                    value: Some(value.clone()),
                })
        });
        let mut all = secret
            .into_iter()
            .chain(mode)
            .chain(users)
            .chain(acls)
            .chain(quotas);
        std::iter::from_fn(move || {
            let line: Vec<_> = all.by_ref().take(RECORDS_PER_LINE).collect();
            (!line.is_empty()).then_some(line)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MetadataImage;
    use crate::snapshot;

    #[test]
    fn a_snapshot_has_users_acls_and_quotas() {
        let mut image = MetadataImage::default();
        let earlier = dlog_messages::released("7db9643", "MetadataRecord");
        let mut samples = dlog_messages::released("84e6af41", "MetadataRecord");
        samples.retain(|sample| earlier.iter().all(|old| old["type"] != sample["type"]));
        for sample in samples
            .into_iter()
            .filter(|sample| sample["type"] != "restore_changed")
        {
            image
                .apply(&serde_json::from_value(sample).unwrap())
                .unwrap();
        }
        let security = image.security();
        assert_eq!(security.acls.len(), 1);
        assert_eq!(security.users.iter().count(), 1);
        assert_eq!(security.quotas().count(), 1);
        assert_eq!(security.mode, AccessMode::Watch);
        let mut copy = MetadataImage::default();
        for record in snapshot::changes(&image).flatten() {
            copy.apply(&record).unwrap();
        }
        assert_eq!(copy, image);
    }
}
