//! Mirrors of other clusters. Kafka has none of these settings.

use super::setting;
use crate::configs::Check::Any;
use crate::configs::Section::Mirrors;
use crate::configs::Update::OnReload;
use crate::configs::typed::settings;

settings! {
    /// Settings of mirrors. Clients cannot change them, because they let a node open files and connections.
    pub struct MirrorValues = setting, Mirrors;

    /// The addresses that mirrors may reach, separated by commas: `HOST:PORT`, `*.DOMAIN:PORT` or `NETWORK/BITS:PORT`.
    /// PORT may be a range such as `9092-9094`, or `*`. By default, a node whose listeners are on loopback allows
    /// loopback, and others allow nothing.
    dlog_mirror_allowed_addresses: Option<String> = ("dlog.mirror.allowed.addresses", None, Any, OnReload);

    /// Directory with a `SOURCE.properties` file for each mirror source, containing its addresses, TLS settings and
    /// credentials in Kafka client format.
    dlog_mirror_dir: Option<String> = ("dlog.mirror.dir", None, Any, OnReload);
}
