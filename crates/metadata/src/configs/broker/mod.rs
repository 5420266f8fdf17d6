//! The settings of the server, by section; each section has a table and a struct with its values.
//!
//! There are also broker settings that give the defaults for the settings of topics and groups. They are created from the rows in
//! [`super::topic`] and [`super::group`].

mod budgets;
mod clients;
mod dead_letters;
mod deletion;
mod development;
mod disk;
mod groups;
mod integrity;
mod key_index;
mod mirror;
mod remote;
mod security;
mod server;
mod streams;
mod tokens;
mod topics;
mod transactions;
mod unserved;
mod upkeep;
mod voters;

use std::collections::HashMap;
use std::sync::LazyLock;

use super::{
    Check, ConfigDef, ConfigKind, Section, Served, StaticConfigs, Update, group, resolve_broker,
    topic,
};
use crate::image::MetadataImage;

pub use budgets::BudgetValues;
pub use clients::ClientValues;
pub use dead_letters::DeadLetterValues;
pub use deletion::DeletionValues;
pub use development::DevelopmentValues;
pub use disk::DiskValues;
pub use groups::CoordinatorValues;
pub use integrity::IntegrityValues;
pub use key_index::KeyIndexValues;
pub use mirror::MirrorValues;
pub use remote::RemoteValues;
pub use security::SecurityValues;
pub use server::ServerValues;
pub use streams::StreamsLimitValues;
pub use tokens::TokenValues;
pub use topics::NewTopicValues;
pub use transactions::TransactionValues;
pub use upkeep::UpkeepValues;
pub use voters::VoterValues;

/// A row of a table of broker settings.
const fn setting(
    section: Section,
    (name, kind): (&'static str, ConfigKind),
    default: Option<&'static str>,
    check: Check,
    update: Update,
    doc: &'static str,
) -> ConfigDef {
    ConfigDef {
        name,
        kind,
        default,
        check,
        synonym: None,
        update,
        served: Served::Yes,
        section,
        doc,
    }
}

/// The values of the server's settings, by section. Each field has the name of its setting.
#[derive(Clone, Debug, PartialEq)]
pub struct BrokerValues {
    /// The process.
    pub server: ServerValues,
    /// Connections and requests.
    pub clients: ClientValues,
    /// TLS, logins and permissions.
    pub security: SecurityValues,
    /// New topics.
    pub topics: NewTopicValues,
    /// Groups.
    pub groups: CoordinatorValues,
    /// Transactions.
    pub transactions: TransactionValues,
    /// Background work.
    pub upkeep: UpkeepValues,
    /// The disk guard.
    pub disk: DiskValues,
    /// Copies in object storage.
    pub remote: RemoteValues,
    /// Mirrors of other clusters.
    pub mirror: MirrorValues,
}

impl BrokerValues {
    /// The effective values of a node: set while it ran, else given at its start, else the defaults.
    pub fn resolve(image: &MetadataImage, node_id: i32, statics: &StaticConfigs) -> Self {
        let resolve = |def| resolve_broker(def, image, Some(node_id), statics);
        Self {
            server: ServerValues::read(&resolve),
            clients: ClientValues::read(&resolve),
            security: SecurityValues::read(&resolve),
            topics: NewTopicValues::read(&resolve),
            groups: CoordinatorValues::read(&resolve),
            transactions: TransactionValues::read(&resolve),
            upkeep: UpkeepValues::read(&resolve),
            disk: DiskValues::read(&resolve),
            remote: RemoteValues::read(&resolve),
            mirror: MirrorValues::read(&resolve),
        }
    }

    /// The values of a server that was started with these settings and has no metadata yet.
    pub fn given(statics: &StaticConfigs) -> Self {
        Self::resolve(&MetadataImage::default(), -1, statics)
    }
}

impl Default for BrokerValues {
    fn default() -> Self {
        Self::given(&StaticConfigs::new())
    }
}

/// All broker settings, in the order of the sections in listings for people. A setting that Kafka can change while the server
/// runs can be changed here, too. A change takes effect at once, if the setting has an effect.
pub static BROKER_CONFIGS: LazyLock<Vec<ConfigDef>> = LazyLock::new(|| {
    let mut all = [
        ServerValues::DEFS,
        VoterValues::DEFS,
        ClientValues::DEFS,
        SecurityValues::DEFS,
        TokenValues::DEFS,
        NewTopicValues::DEFS,
        DeletionValues::DEFS,
        DevelopmentValues::DEFS,
        CoordinatorValues::DEFS,
        groups::BOUNDS,
        StreamsLimitValues::DEFS,
        DeadLetterValues::DEFS,
        TransactionValues::DEFS,
        UpkeepValues::DEFS,
        IntegrityValues::DEFS,
        KeyIndexValues::DEFS,
        BudgetValues::DEFS,
        DiskValues::DEFS,
        RemoteValues::DEFS,
        MirrorValues::DEFS,
        unserved::UNSERVED,
    ]
    .concat();
    let of_topics = topic::TOPIC_CONFIGS.iter();
    for def in of_topics.chain(group::GROUP_CONFIGS.iter()) {
        // log.flush has a row of its own: "default" means something on a topic only.
        if let Some(name) = def.synonym
            && !all.iter().any(|known| known.name == name)
        {
            all.push(default_of(name, def));
        }
    }
    all.sort_by_key(|def| def.section);
    all
});

/// The broker setting that is the default of a setting of topics or groups.
fn default_of(name: &'static str, def: &ConfigDef) -> ConfigDef {
    ConfigDef {
        name,
        synonym: None,
        update: match def.update {
            Update::Topic => Update::ClusterWide,
            Update::Group if name.ends_with(".assignment.interval.ms") => Update::ClusterWide,
            _ => Update::ReadOnly,
        },
        ..*def
    }
}

/// The setting with this name.
pub fn find(name: &str) -> Option<&'static ConfigDef> {
    static BY_NAME: LazyLock<HashMap<&'static str, &'static ConfigDef>> =
        LazyLock::new(|| BROKER_CONFIGS.iter().map(|def| (def.name, def)).collect());
    BY_NAME.get(name).copied()
}
