//! The definition of a setting: name, type, bounds, default, whether it has an effect, documentation. Values are
//! checked against it.

/// Type of a setting, with Kafka's numbers (`ConfigDef.Type` in DescribeConfigs responses).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(i8)]
pub enum ConfigKind {
    /// `true` or `false`.
    Boolean = 1,
    /// Text.
    String = 2,
    /// 32-bit integer.
    Int = 3,
    /// 16-bit integer.
    Short = 4,
    /// 64-bit integer.
    Long = 5,
    /// Floating-point number.
    Double = 6,
    /// Comma-separated list.
    List = 7,
    /// A secret, never shown.
    Password = 9,
}

/// The condition for a value, in addition to its type.
#[derive(Clone, Copy, Debug)]
pub enum Check {
    /// Nothing.
    Any,
    /// A number of at least this.
    AtLeast(i64),
    /// A number of at least 1, or a negative one for "no limit".
    PositiveOrNoLimit,
    /// A number between these, both included.
    Between(i64, i64),
    /// A fraction between 0 and 1.
    Fraction,
    /// One of these words.
    OneOf(&'static [&'static str]),
    /// A list of these words; it may be empty. A word that is repeated counts once.
    ListOf(&'static [&'static str]),
    /// A file or folder. It is not accessed until it is used.
    Path,
    /// `host:port`. The host is not resolved until it is used.
    Address,
    /// A function that returns an error text for an invalid value.
    By(fn(&str) -> Result<(), String>),
}

/// Whether and how a setting can be changed while the server runs (KIP-226).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Update {
    /// Set on topics.
    Topic,
    /// Set on groups.
    Group,
    /// Set on client metrics subscriptions.
    ClientMetrics,
    /// Broker setting that needs a restart.
    ReadOnly,
    /// Broker setting that the server reads again with its configuration file. Clients cannot change it.
    OnReload,
    /// Broker setting that may differ between brokers.
    PerBroker,
    /// Broker setting that is usually set for all brokers.
    ClusterWide,
}

impl Update {
    /// Whether clients can change the setting while the server runs.
    pub fn is_dynamic(self) -> bool {
        !matches!(self, Self::ReadOnly | Self::OnReload)
    }
}

/// Whether a setting has an effect in this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Served {
    /// It works as documented.
    Yes,
    /// It has no effect, and is accepted so that Kafka's tools and files work. The text is the reason.
    No(&'static str),
    /// This server uses another name for the setting. Kafka's name is shown to Kafka's tools, and refused in files.
    Renamed(&'static str),
    /// It sets another setting, which is in ms. The number is this setting's unit in ms.
    Converted(&'static str, i64),
}

/// Heading under which a setting is listed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Section {
    /// The process and its ports.
    Server,
    /// Connections and requests.
    Clients,
    /// TLS, logins and permissions.
    Security,
    /// Defaults for the settings of topics.
    Topics,
    /// Consumer groups and their offsets.
    Groups,
    /// Transactions.
    Transactions,
    /// Retention, compaction, recovery.
    Upkeep,
    /// Protection against a full disk.
    Disk,
    /// Copies and backups in object storage.
    Remote,
    /// Mirrors of other clusters.
    Mirrors,
}

impl Section {
    /// The heading.
    pub fn title(self) -> &'static str {
        match self {
            Self::Server => "Server",
            Self::Clients => "Connections and requests",
            Self::Security => "Security",
            Self::Topics => "Topic defaults",
            Self::Groups => "Consumer groups",
            Self::Transactions => "Transactions",
            Self::Upkeep => "Background tasks",
            Self::Remote => "Object storage",
            Self::Mirrors => "Mirrors",
            Self::Disk => "Disk space",
        }
    }
}

/// One setting.
#[derive(Clone, Copy, Debug)]
pub struct ConfigDef {
    /// Name. It is Kafka's name, if Kafka has the setting.
    pub name: &'static str,
    /// Type.
    pub kind: ConfigKind,
    /// Default; `None` is shown as null.
    pub default: Option<&'static str>,
    /// The condition for values.
    pub check: Check,
    /// For a setting of topics or groups, the broker setting that gives its default.
    pub synonym: Option<&'static str>,
    /// How it can be changed.
    pub update: Update,
    /// Whether it has an effect.
    pub served: Served,
    /// Heading under which it is listed.
    pub section: Section,
    /// Description for users.
    pub doc: &'static str,
}

/// A value is not allowed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("Invalid value {value} for configuration {name}: {reason}")]
pub struct InvalidValue {
    /// Setting.
    pub name: &'static str,
    /// Value.
    pub value: String,
    /// The reason, in Kafka's words.
    pub reason: String,
}

impl ConfigDef {
    /// Checks a value.
    ///
    /// # Errors
    /// [`InvalidValue`] with the reason.
    pub fn validate(&self, value: &str) -> Result<(), InvalidValue> {
        self.check_value(value.trim())
            .map_err(|reason| InvalidValue {
                name: self.name,
                value: value.to_owned(),
                reason,
            })
    }

    /// Whether the value is a secret that is never shown.
    pub fn is_sensitive(&self) -> bool {
        self.kind == ConfigKind::Password
    }

    /// A value as messages and lists may show it.
    pub fn shown(&self, value: &str) -> String {
        if self.is_sensitive() {
            "[hidden]"
        } else {
            value
        }
        .to_owned()
    }

    /// A valid value in Kafka's notation: ` 05 ` becomes `5`, and `TRUE` becomes `true`.
    pub fn canonical(&self, value: &str) -> String {
        let value = value.trim();
        match self.kind {
            ConfigKind::Boolean => value.to_ascii_lowercase(),
            ConfigKind::Int | ConfigKind::Short | ConfigKind::Long => match value.parse::<i64>() {
                Ok(number) => number.to_string(),
                Err(_) => value.to_owned(),
            },
            ConfigKind::Double => match value.parse::<f64>() {
                Ok(number) if number.is_finite() => in_java(number),
                _ => value.to_owned(),
            },
            ConfigKind::List => {
                let is_of_words = matches!(self.check, Check::ListOf(_));
                let mut words: Vec<&str> = Vec::new();
                for word in split_list(value) {
                    if !(is_of_words && words.contains(&word)) {
                        words.push(word);
                    }
                }
                words.join(",")
            }
            ConfigKind::String | ConfigKind::Password => value.to_owned(),
        }
    }

    /// The form of a value, in one word.
    pub fn form(&self) -> &'static str {
        match (self.kind, self.check) {
            (_, Check::Path) => "path",
            (_, Check::Address) => "address",
            (ConfigKind::Boolean, _) => "boolean",
            (ConfigKind::Int | ConfigKind::Short | ConfigKind::Long, _) => "integer",
            (ConfigKind::Double, _) => "number",
            (ConfigKind::List, _) => "list",
            (ConfigKind::String | ConfigKind::Password, _) => "text",
        }
    }

    /// The expected value, as the end of a sentence. `None` if only the check function knows it.
    pub fn expected(&self) -> Option<String> {
        let words = |words: &[&str]| words.join(", ");
        match (self.kind, self.check) {
            (ConfigKind::Boolean, _) => Some("true or false".to_owned()),
            (_, Check::By(_)) => None,
            (_, Check::OneOf(all)) => Some(format!("one of {}", words(all))),
            (_, Check::ListOf(all)) => Some(format!("a list of {}", words(all))),
            (ConfigKind::Double, Check::Fraction) => Some("a number from 0 to 1".to_owned()),
            (ConfigKind::Double, _) => Some("a number".to_owned()),
            (_, Check::PositiveOrNoLimit) => {
                let (_, most) = self.bounds()?;
                Some(format!(
                    "a whole number from 1 to {most}, or -1 for no limit"
                ))
            }
            _ => {
                let (least, most) = self.bounds()?;
                Some(format!("a whole number from {least} to {most}"))
            }
        }
    }

    /// The least and the largest value of a whole number.
    pub fn bounds(&self) -> Option<(i64, i64)> {
        if !matches!(
            self.kind,
            ConfigKind::Int | ConfigKind::Short | ConfigKind::Long
        ) {
            return None;
        }
        let (min, max) = self.range();
        Some(match self.check {
            Check::AtLeast(least) => (least, max),
            Check::Between(least, most) => (least, most),
            _ => (min, max),
        })
    }

    /// Documentation for tools that show nothing else of a setting. It also tells whether the setting has no effect.
    pub fn documentation(&self) -> String {
        match self.served {
            Served::Yes | Served::Converted(..) => self.doc.to_owned(),
            Served::No(why) => format!("{} It has no effect in this server: {why}.", self.doc),
            Served::Renamed(name) => format!("{} In this server it is set as {name}.", self.doc),
        }
    }

    /// The numbers that the type can hold.
    fn range(&self) -> (i64, i64) {
        match self.kind {
            ConfigKind::Short => (i64::from(i16::MIN), i64::from(i16::MAX)),
            ConfigKind::Int => (i64::from(i32::MIN), i64::from(i32::MAX)),
            _ => (i64::MIN, i64::MAX),
        }
    }

    fn check_value(&self, value: &str) -> Result<(), String> {
        match self.kind {
            ConfigKind::Boolean => match value.to_ascii_lowercase().as_str() {
                word @ ("true" | "false") => match self.check {
                    Check::By(check) => check(word),
                    _ => Ok(()),
                },
                _ => Err("Expected value to be either true or false".to_owned()),
            },
            ConfigKind::Short => self.integer(value, "SHORT"),
            ConfigKind::Int => self.integer(value, "INT"),
            ConfigKind::Long => self.integer(value, "LONG"),
            ConfigKind::Double => {
                let number: f64 = value
                    .parse()
                    .map_err(|_| "Not a number of type DOUBLE".to_owned())?;
                match self.check {
                    Check::Fraction if !(0.0..=1.0).contains(&number) => {
                        Err("Value must be between 0 and 1".to_owned())
                    }
                    _ => Ok(()),
                }
            }
            ConfigKind::String | ConfigKind::List | ConfigKind::Password => self.words(value),
        }
    }

    fn integer(&self, value: &str, kind: &str) -> Result<(), String> {
        let (min, max) = self.range();
        let number: i64 = value
            .parse()
            .ok()
            .filter(|n| (min..=max).contains(n))
            .ok_or_else(|| format!("Not a number of type {kind}"))?;
        match self.check {
            Check::AtLeast(least) | Check::Between(least, _) if number < least => {
                Err(format!("Value must be at least {least}"))
            }
            Check::Between(_, most) if number > most => {
                Err(format!("Value must be no more than {most}"))
            }
            Check::OneOf(numbers) if !numbers.contains(&number.to_string().as_str()) => {
                Err(format!("Value must be one of: {}", numbers.join(", ")))
            }
            Check::PositiveOrNoLimit if number == 0 => {
                Err("Value must be unlimited (-1) or at least 1".to_owned())
            }
            Check::By(check) => check(value),
            _ => Ok(()),
        }
    }

    fn words(&self, value: &str) -> Result<(), String> {
        match self.check {
            Check::OneOf(words) if !words.contains(&value) => {
                Err(format!("String must be one of: {}", words.join(", ")))
            }
            Check::ListOf(words) => match split_list(value).all(|word| words.contains(&word)) {
                true => Ok(()),
                false => Err(format!("String must be one of: {}", words.join(", "))),
            },
            Check::By(check) => check(value),
            _ => Ok(()),
        }
    }
}

/// A number in Java's notation, with at least one decimal place: `0.5`, `8388608.0`, `1.0E10`.
fn in_java(number: f64) -> String {
    if number == 0.0 || (1e-3..1e7).contains(&number.abs()) {
        return format!("{number:?}");
    }
    let text = format!("{number:E}");
    match text.split_once('E') {
        Some((digits, exponent)) if !digits.contains('.') => format!("{digits}.0E{exponent}"),
        _ => text,
    }
}

/// The words of a comma-separated list.
pub fn split_list(value: &str) -> impl Iterator<Item = &str> {
    value
        .split(',')
        .map(str::trim)
        .filter(|word| !word.is_empty())
}

#[cfg(test)]
mod tests {
    use crate::configs::{broker, topic};

    #[test]
    fn values_are_shown_as_kafka_shows_them() {
        for (name, given, shown) in [
            ("preallocate", " TRUE", "true"),
            ("retention.ms", " +05 ", "5"),
            ("retention.ms", "-1", "-1"),
            ("min.cleanable.dirty.ratio", ".5", "0.5"),
            ("min.cleanable.dirty.ratio", "1", "1.0"),
            ("min.cleanable.dirty.ratio", "1e-4", "1.0E-4"),
            (
                "cleanup.policy",
                " compact , delete,compact",
                "compact,delete",
            ),
            ("cleanup.policy", "", ""),
            ("compression.type", " gzip ", "gzip"),
            (
                "leader.replication.throttled.replicas",
                "0:1, 0:1",
                "0:1,0:1",
            ),
        ] {
            let def = topic::find(name).unwrap();
            assert_eq!(def.validate(given), Ok(()), "{name}={given}");
            assert_eq!(def.canonical(given), shown, "{name}={given}");
        }
        let rate = broker::find("log.cleaner.io.max.bytes.per.second").unwrap();
        assert_eq!(rate.canonical("1E10"), "1.0E10");
        assert_eq!(rate.canonical("123456789"), "1.23456789E8");
        assert_eq!(Some(&*rate.canonical(rate.default.unwrap())), rate.default);
    }
}
