//! The feature levels of this server.

/// One feature: its name, the lowest and the highest supported level, and the level in use.
pub struct Feature {
    pub name: &'static str,
    pub min: i16,
    pub max: i16,
    pub level: i16,
}

/// The feature with this name.
pub fn feature(name: &str) -> Option<&'static Feature> {
    FEATURES.iter().find(|feature| feature.name == name)
}

/// Features in the sense of KIP-584, at the levels whose APIs this server has. Clients read `transaction.version` to choose their
/// transaction protocol, and tools print `metadata.version`, which is that of Kafka 4.4 (level 33). UpdateFeatures
/// lists the features of Kafka that are missing here.
pub static FEATURES: &[Feature] = &[
    Feature {
        name: "metadata.version",
        min: 7,
        max: 33,
        level: 33,
    },
    Feature {
        name: "group.version",
        min: 0,
        max: 1,
        level: 1,
    },
    Feature {
        name: "share.version",
        min: 0,
        max: 2,
        level: 2,
    },
    Feature {
        name: "streams.version",
        min: 0,
        max: 1,
        level: 1,
    },
    Feature {
        name: "transaction.version",
        min: 0,
        max: 2,
        level: 2,
    },
];
