//! The public keys that check the sessions of the console.
//!
//! They are stored as settings of a broker that does not exist. Earlier releases keep such records and never use them, so a node
//! can go back to these releases. *No client reads or changes these settings, and a recovery drops them*: both rules hold for the
//! settings of each broker other than the asked one.

use dlog_security::session::SessionKey;

use crate::image::MetadataImage;
use crate::record::{ConfigResource, MetadataRecord};

/// The owner of the settings. Ids of nodes are not negative, and -1 stands for a node without an id.
const OWNER: Option<i32> = Some(-2);

/// The name of a setting is this text and the public key. Its value is the expiry in Unix ms.
const NAME_PREFIX: &str = "session.key.";

/// Most keys in the metadata. A node needs nine, and one more for each restart within nine hours.
const MAX_KEYS: usize = 1_000;

/// The expiry of a public key in Unix ms, if the metadata have the key.
pub fn expiry_ms(image: &MetadataImage, public: &str) -> Option<i64> {
    let keys = image.broker_configs(OWNER)?;
    keys.get(&format!("{NAME_PREFIX}{public}"))?.parse().ok()
}

/// The records that add a key. They remove the expired keys, and the oldest ones above the limit.
pub fn add(image: &MetadataImage, key: &SessionKey, now_ms: i64) -> Vec<MetadataRecord> {
    if expiry_ms(image, &key.public).is_some() {
        return Vec::new();
    }
    let mut known: Vec<_> = all(image).collect();
    known.sort_unstable();
    let expired = known.partition_point(|(expires_ms, _)| *expires_ms <= now_ms);
    let surplus = (known.len() + 1).saturating_sub(MAX_KEYS);
    let removed = known.into_iter().take(expired.max(surplus));
    let name = format!("{NAME_PREFIX}{}", key.public);
    removed
        .map(|(_, name)| record(name, None))
        .chain([record(&name, Some(key.expires_ms))])
        .collect()
}

/// The records that remove all keys.
pub fn remove_all(image: &MetadataImage) -> Vec<MetadataRecord> {
    all(image).map(|(_, name)| record(name, None)).collect()
}

/// Whether the settings of a resource are these keys.
pub fn is_owner(resource: &ConfigResource) -> bool {
    *resource == ConfigResource::Broker(OWNER)
}

/// The expiry and the setting's name of each key.
fn all(image: &MetadataImage) -> impl Iterator<Item = (i64, &str)> {
    let keys = image.broker_configs(OWNER).into_iter().flatten();
    keys.map(|(name, value)| (value.parse().unwrap_or(0), name.as_str()))
}

fn record(name: &str, expires_ms: Option<i64>) -> MetadataRecord {
    MetadataRecord::ConfigChanged {
        resource: ConfigResource::Broker(OWNER),
        name: name.to_owned(),
        value: expires_ms.map(|ms| ms.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Adds the key that is named like its expiry. Returns the number of records.
    fn add_key(image: &mut MetadataImage, expires_ms: i64, now_ms: i64) -> usize {
        let public = expires_ms.to_string();
        let records = add(image, &SessionKey { public, expires_ms }, now_ms);
        for record in &records {
            image.apply(record).unwrap();
        }
        records.len()
    }

    #[test]
    fn a_new_key_replaces_expired_ones_and_the_oldest_above_the_limit() {
        let mut image = MetadataImage::default();
        assert_eq!(add_key(&mut image, 10, 0), 1);
        assert_eq!(add_key(&mut image, 10, 0), 0);
        assert_eq!(add_key(&mut image, 20, 9), 1);
        assert_eq!(expiry_ms(&image, "10"), Some(10));
        assert_eq!(add_key(&mut image, 30, 10), 2);
        assert_eq!(expiry_ms(&image, "10"), None);
        for expires_ms in (100..).take(MAX_KEYS - 1) {
            add_key(&mut image, expires_ms, 10);
        }
        let found = ["20", "30"].map(|public| expiry_ms(&image, public));
        assert_eq!(found, [None, Some(30)]);
        assert_eq!(remove_all(&image).len(), MAX_KEYS);
    }
}
