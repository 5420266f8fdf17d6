//! Settings as typed fields.
//!
//! From one row per setting, [`settings!`] creates a struct with the values, and the table for all other uses of the
//! settings. So a misspelled name does not compile, and each default is written once. Values are parsed when settings change,
//! not when they are read.

use super::def::{Check, ConfigKind, split_list};
use super::resolve::{ConfigSource, Resolved};

/// A type of setting values in the code.
pub trait SettingValue: Default {
    /// The type in Kafka's tools.
    const KIND: ConfigKind;

    /// The effective value. `None` if there is none, or if its text does not have this type.
    fn read(resolved: &Resolved) -> Option<Self>;
}

/// Reads one setting. Values were checked when they were set, and a test reads all defaults.
pub fn read<T: SettingValue>(resolved: &Resolved) -> T {
    T::read(resolved)
        .or_else(|| T::read(&Resolved::default_of(resolved.def)))
        .unwrap_or_default()
}

fn text(resolved: &Resolved) -> Option<&str> {
    resolved.value().map(str::trim)
}

macro_rules! numbers {
    ($($number:ty: $kind:ident),*) => {$(
        impl SettingValue for $number {
            const KIND: ConfigKind = ConfigKind::$kind;

            fn read(resolved: &Resolved) -> Option<Self> {
                text(resolved)?.parse().ok()
            }
        }
    )*};
}

numbers!(i32: Int, u32: Int, u16: Int, i64: Long, f64: Double);

/// If a negative value means "no limit", it is read as the largest value that can be set.
impl SettingValue for u64 {
    const KIND: ConfigKind = ConfigKind::Long;

    fn read(resolved: &Resolved) -> Option<Self> {
        let text = text(resolved)?;
        if matches!(resolved.def.check, Check::PositiveOrNoLimit) && text.starts_with('-') {
            return Some(i64::MAX.unsigned_abs());
        }
        text.parse().ok()
    }
}

impl SettingValue for bool {
    const KIND: ConfigKind = ConfigKind::Boolean;

    fn read(resolved: &Resolved) -> Option<Self> {
        let value = text(resolved)?;
        let is = |word| value.eq_ignore_ascii_case(word);
        (is("true") || is("false")).then(|| is("true"))
    }
}

impl SettingValue for String {
    const KIND: ConfigKind = ConfigKind::String;

    fn read(resolved: &Resolved) -> Option<Self> {
        text(resolved).map(str::to_owned)
    }
}

impl SettingValue for Vec<String> {
    const KIND: ConfigKind = ConfigKind::List;

    fn read(resolved: &Resolved) -> Option<Self> {
        text(resolved).map(|list| split_list(list).map(str::to_owned).collect())
    }
}

impl SettingValue for dlog_security::address_limits::AddressLimits {
    const KIND: ConfigKind = ConfigKind::String;

    fn read(resolved: &Resolved) -> Option<Self> {
        text(resolved)?.parse().ok()
    }
}

/// A setting that may have no value.
impl SettingValue for Option<String> {
    const KIND: ConfigKind = ConfigKind::String;

    fn read(resolved: &Resolved) -> Option<Self> {
        Some(text(resolved).map(str::to_owned))
    }
}

/// A value that counts only if it was set explicitly, at any level. The default means "follow another setting".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IfSet<T>(pub Option<T>);

impl<T: SettingValue> SettingValue for IfSet<T> {
    const KIND: ConfigKind = T::KIND;

    fn read(resolved: &Resolved) -> Option<Self> {
        let is_set = resolved.source() != ConfigSource::Default;
        Some(Self(T::read(resolved).filter(|_| is_set)))
    }
}

/// A value that counts only if it was set on the topic itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IfOwn<T>(pub Option<T>);

impl<T: SettingValue> SettingValue for IfOwn<T> {
    const KIND: ConfigKind = T::KIND;

    fn read(resolved: &Resolved) -> Option<Self> {
        let is_own = resolved.source() == ConfigSource::Topic;
        Some(Self(T::read(resolved).filter(|_| is_own)))
    }
}

/// Creates the struct and the table of some settings. Each row is `field: type = ("name", default, check, last);` below its
/// documentation. The field has the name of the setting. The meaning of `last` depends on the function that creates a
/// [`ConfigDef`] from the row.
macro_rules! settings {
    (
        $(#[$attribute:meta])+
        pub struct $values:ident = $make:path, $section:expr;
        $(
            $(#[doc = $doc:literal])+
            $field:ident: $type:ty = ($name:literal, $default:expr, $check:expr, $last:expr);
        )+
    ) => {
        $(#[$attribute])+
        #[derive(Clone, Debug, PartialEq)]
        pub struct $values {
            $(
                $(#[doc = $doc])+
                pub $field: $type,
            )+
        }

        #[allow(non_upper_case_globals, reason = "the constant has the name of the field with the value")]
        impl $values {
            $(
                #[doc = concat!("The setting `", $name, "`.")]
                pub const $field: $crate::configs::ConfigDef = $make(
                    $section,
                    ($name, <$type as $crate::configs::typed::SettingValue>::KIND),
                    $default,
                    $check,
                    $last,
                    concat!($($doc),+).trim_ascii_start(),
                );
            )+

            /// All settings, in the order of the table.
            pub const DEFS: &'static [$crate::configs::ConfigDef] = &[$(Self::$field),+];

            /// Parses the values that `resolve` returns.
            pub(crate) fn read(
                resolve: &dyn Fn(&'static $crate::configs::ConfigDef) -> $crate::configs::Resolved,
            ) -> Self {
                Self { $($field: $crate::configs::typed::read(&resolve(&Self::$field)),)+ }
            }

            /// For each setting the name of the field, the definition, and whether the default has the type of the field.
            #[cfg(test)]
            pub(crate) fn rows() -> Vec<(&'static str, &'static $crate::configs::ConfigDef, bool)> {
                use $crate::configs::{Resolved, typed::SettingValue};
                vec![$({
                    let default = Resolved::default_of(&Self::$field);
                    let read = <$type as SettingValue>::read(&default);
                    (stringify!($field), &Self::$field, read.is_some())
                }),+]
            }
        }
    };
}

pub(crate) use settings;

#[cfg(test)]
mod tests {
    use crate::configs::broker::*;
    use crate::configs::{group::GroupValues, topic::TopicValues};

    #[test]
    fn fields_are_called_like_their_settings_and_hold_their_defaults() {
        let tables = [
            ServerValues::rows(),
            VoterValues::rows(),
            MirrorValues::rows(),
            ClientValues::rows(),
            SecurityValues::rows(),
            TokenValues::rows(),
            NewTopicValues::rows(),
            CoordinatorValues::rows(),
            TransactionValues::rows(),
            UpkeepValues::rows(),
            BudgetValues::rows(),
            IntegrityValues::rows(),
            KeyIndexValues::rows(),
            DeletionValues::rows(),
            DevelopmentValues::rows(),
            DiskValues::rows(),
            RemoteValues::rows(),
            TopicValues::rows(),
            GroupValues::rows(),
            crate::configs::group::queue::QueueValues::rows(),
            crate::configs::group::ReleaseBackoffValues::rows(),
            DeadLetterValues::rows(),
            crate::configs::group::StreamsValues::rows(),
            StreamsLimitValues::rows(),
        ];
        for (field, def, reads_default) in tables.into_iter().flatten() {
            assert_eq!(field, def.name.replace('.', "_"));
            assert!(reads_default || def.default.is_none(), "{field}");
        }
    }
}
