//! Shows the settings: as TOML that can be used as a file, as JSON, or as the document `docs/SETTINGS.md`.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use dlog_metadata::configs::broker::{self, BROKER_CONFIGS, ServerValues};
use dlog_metadata::configs::group::GROUP_CONFIGS;
use dlog_metadata::configs::topic::TOPIC_CONFIGS;
use dlog_metadata::configs::{ConfigDef, ConfigKind, Served, Update};
use serde::Serialize;

use super::resolve::Resolved;
use super::sources::Origin;
use super::table::{SETTINGS, Setting};

/// One setting, as JSON has it.
#[derive(Debug, Serialize)]
pub struct Row {
    /// Name in a file.
    pub name: &'static str,
    /// Name as a flag.
    pub flag: String,
    /// Name as an environment variable.
    pub variable: String,
    /// Type of the value.
    #[serde(rename = "type")]
    pub kind: &'static str,
    /// Default.
    pub default: Option<String>,
    /// The effective value.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: String,
    /// Documentation. If the setting has no effect, it says why.
    pub doc: String,
    /// Whether it has any effect.
    pub served: bool,
}

/// All settings with their effective values, or with their defaults if `resolved` is `None`.
pub fn rows(resolved: Option<&Resolved>) -> Vec<Row> {
    let row = |setting: &Setting| {
        let given = resolved.and_then(|resolved| resolved.given.get(setting.def.name));
        Row {
            name: setting.def.name,
            flag: format!("--{}", setting.flag),
            variable: setting.variable(),
            kind: setting.def.form(),
            default: setting.default.clone(),
            value: given
                .map(|given| setting.def.shown(&given.value))
                .or_else(|| setting.default.clone()),
            source: given.map_or_else(|| "default".to_owned(), |given| given.origin.to_string()),
            doc: setting.def.documentation(),
            served: setting.is_served(),
        }
    };
    SETTINGS.iter().map(row).collect()
}

/// All settings as a TOML file: those with their default are commented out, so that the file keeps
/// following the defaults of later releases.
pub fn toml(resolved: Option<&Resolved>) -> String {
    let mut text = String::new();
    let mut section = "";
    for (setting, row) in SETTINGS.iter().zip(rows(resolved)) {
        if setting.def.section.title() != section {
            section = setting.def.section.title();
            line(&mut text, &format!("\n## {section}\n"));
        }
        line(
            &mut text,
            &format!("# {} ({}; {})", row.doc, row.kind, row.variable),
        );
        let value = row
            .value
            .as_deref()
            .map(|value| literal(setting.def.kind, value));
        // Quoted: log.flush and log.flush.interval.ms could not both be dotted keys.
        match (value, row.source.as_str()) {
            (None, _) => line(&mut text, &format!("# {:?} =", row.name)),
            (Some(value), "default") => line(&mut text, &format!("# {:?} = {value}", row.name)),
            (Some(value), source) if source == Origin::MemoryLimit.to_string() => {
                line(&mut text, &format!("# {:?} = {value} # {source}", row.name));
            }
            (Some(value), source) => {
                line(&mut text, &format!("{:?} = {value} # {source}", row.name));
            }
        }
    }
    text.trim_start().to_owned()
}

fn line(text: &mut String, line: &str) {
    writeln!(text, "{line}").expect("a String takes everything");
}

/// `docs/SETTINGS.md`.
pub fn markdown() -> String {
    let mut text = MARKDOWN_HEAD.to_owned();
    server_settings(&mut text);
    resource_settings(&mut text, "Topic", &TOPIC_CONFIGS);
    resource_settings(&mut text, "Group", &GROUP_CONFIGS);
    line(&mut text, "\n## Settings in minutes and hours\n");
    line(&mut text, IN_OTHER_UNITS);
    line(&mut text, "| setting | sets |\n|---|---|");
    for def in BROKER_CONFIGS.iter() {
        if let Served::Converted(into, _) = def.served {
            line(&mut text, &format!("| `{}` | `{into}` |", def.name));
        }
    }
    without_effect(&mut text);
    renamed(&mut text);
    text
}

/// A table for each section. Defaults of topic and group settings are left to [`resource_settings`].
fn server_settings(text: &mut String) {
    let mut section = None;
    for def in served(&BROKER_CONFIGS) {
        let mut resources = TOPIC_CONFIGS.iter().chain(GROUP_CONFIGS.iter());
        if resources.any(|resource| is_default_of(def, resource)) {
            continue;
        }
        if section != Some(def.section) {
            section = Some(def.section);
            line(text, &format!("\n## {}\n", def.section.title()));
            line(text, "| setting | default | description |\n|---|---|---|");
        }
        // The table's default for the node id applies only to a single node.
        let default = if def.name == ServerValues::node_id.name {
            "automatic".to_owned()
        } else {
            code(def.default)
        };
        let (name, doc) = (name_with_update_mode(def), escaped(def.doc));
        line(text, &format!("| {name} | {default} | {doc} |"));
    }
}

/// The table of the settings of topics or groups, each with the server setting that gives its default.
fn resource_settings(text: &mut String, resource: &str, table: &[ConfigDef]) {
    line(text, &format!("\n## {resource} settings\n"));
    line(text, "| setting | server setting | default | description |");
    line(text, "|---|---|---|---|");
    for def in served(table) {
        let server = def.synonym.and_then(broker::find);
        let server = server.map_or_else(|| code(def.synonym), name_with_update_mode);
        let (name, default, doc) = (def.name, code(def.default), escaped(def.doc));
        line(
            text,
            &format!("| `{name}` | {server} | {default} | {doc} |"),
        );
    }
}

fn served(table: &[ConfigDef]) -> impl Iterator<Item = &ConfigDef> {
    table.iter().filter(|def| def.served == Served::Yes)
}

/// Whether `server` only gives the default of `resource`, a setting of topics or groups, so that one row describes both.
fn is_default_of(server: &ConfigDef, resource: &ConfigDef) -> bool {
    resource.synonym == Some(server.name)
        && resource.default == server.default
        && resource.doc == server.doc
}

/// The settings without effect, one row for each reason.
fn without_effect(text: &mut String) {
    let mut by_reason: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for table in [&BROKER_CONFIGS, &TOPIC_CONFIGS, &GROUP_CONFIGS] {
        for def in table.iter() {
            if let Served::No(reason) = def.served {
                by_reason.entry(reason).or_default().insert(def.name);
            }
        }
    }
    line(text, "\n## Ignored Kafka settings\n");
    line(text, WITHOUT_EFFECT);
    line(text, "| reason | settings |\n|---|---|");
    for (reason, names) in by_reason {
        let names: Vec<String> = names.into_iter().map(|name| code(Some(name))).collect();
        line(text, &format!("| {reason} | {} |", names.join(", ")));
    }
}

/// The Kafka settings that the server rejects, each with its replacement.
fn renamed(text: &mut String) {
    line(text, "\n## Rejected Kafka settings\n");
    line(text, RENAMED);
    line(text, "| Kafka setting | use instead |\n|---|---|");
    for def in BROKER_CONFIGS.iter() {
        if let Served::Renamed(here) = def.served {
            line(text, &format!("| `{}` | `{here}` |", def.name));
        }
    }
}

const MARKDOWN_HEAD: &str = "\
# Settings

<!-- Generated from crates/metadata/src/configs by `cargo xtask docs`. -->

Set a server setting in the configuration file (`data.dir`), as an environment variable (`DLOG_DATA_DIR`) or as a flag
(`--data-dir`); see [Operations](OPERATIONS.md). `dlog config print` shows each setting's type and value.

Server settings marked *dynamic* can be changed at run time with `dlog config set`. To change `log.level` or a setting
marked *SIGHUP*, edit the file and send that signal. All others require a restart.

[Topic settings](#topic-settings) and [group settings](#group-settings) can be changed at any time, with
`dlog topic alter` and `dlog group config`. Their tables also list the server settings that supply their defaults.
";

const IN_OTHER_UNITS: &str = "\
If one source gives a setting in several units, ms take precedence over minutes, and minutes over hours, as in Kafka.
";

const WITHOUT_EFFECT: &str = "\
The server accepts these Kafka settings with a warning, but they have no effect.
";

const RENAMED: &str = "\
`dlog serve` does not start if its configuration contains one of these names.
";

/// The name of a server setting, marked if the setting can change while the server runs.
fn name_with_update_mode(def: &ConfigDef) -> String {
    let mode = match def.update {
        Update::ReadOnly => "",
        Update::OnReload => " (SIGHUP)",
        _ => " (dynamic)",
    };
    format!("`{}`{mode}", def.name)
}

fn code(text: Option<&str>) -> String {
    let text = text.filter(|text| !text.is_empty());
    text.map_or_else(String::new, |text| format!("`{text}`"))
}

/// Escapes `|`, which would end a table cell.
fn escaped(doc: &str) -> String {
    doc.replace('|', "\\|")
}

/// A value as TOML has it.
pub fn literal(kind: ConfigKind, value: &str) -> String {
    let is_plain = match kind {
        ConfigKind::Boolean => value == "true" || value == "false",
        ConfigKind::Int | ConfigKind::Short | ConfigKind::Long => value.parse::<i64>().is_ok(),
        ConfigKind::Double => value.parse::<f64>().is_ok() && value.contains('.'),
        ConfigKind::String | ConfigKind::List | ConfigKind::Password => false,
    };
    if is_plain {
        value.to_owned()
    } else {
        toml::Value::String(value.to_owned()).to_string()
    }
}
