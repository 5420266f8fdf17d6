//! The table of `dlog-metadata`, with the flag and the variable of each setting.

use std::sync::LazyLock;

use dlog_metadata::configs::broker::{BROKER_CONFIGS, ServerValues};
use dlog_metadata::configs::{ConfigDef, Served};

use super::resolve;

/// One setting that can be given.
#[derive(Clone, Debug)]
pub struct Setting {
    /// Its row in the table.
    pub def: &'static ConfigDef,
    /// Name as a flag, without the dashes before it.
    pub flag: &'static str,
    /// Default, if there is one.
    pub default: Option<String>,
}

impl Setting {
    fn new(def: &'static ConfigDef) -> Self {
        let default = match def.name == ServerValues::data_dir.name {
            // It depends on the user.
            true => resolve::default_data_dir().map(|dir| dir.display().to_string()),
            false => def.default.map(str::to_owned),
        };
        Self {
            def,
            // Leaked once for each setting, because the table is never freed.
            flag: def.name.replace('.', "-").leak(),
            default,
        }
    }

    /// Name as an environment variable.
    pub fn variable(&self) -> String {
        format!(
            "DLOG_{}",
            self.def.name.replace('.', "_").to_ascii_uppercase()
        )
    }

    /// Whether it has an effect.
    pub fn is_served(&self) -> bool {
        matches!(self.def.served, Served::Yes | Served::Converted(..))
    }
}

/// The setting with this name.
pub fn find(name: &str) -> Option<&'static Setting> {
    SETTINGS.iter().find(|setting| setting.def.name == name)
}

/// All settings that can be given, in the order in which they are listed.
pub static SETTINGS: LazyLock<Vec<Setting>> = LazyLock::new(|| {
    let given = BROKER_CONFIGS.iter();
    let given = given.filter(|def| !matches!(def.served, Served::Renamed(_)));
    given.map(Setting::new).collect()
});
