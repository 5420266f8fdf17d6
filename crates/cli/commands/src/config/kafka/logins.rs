//! Translates the settings of security: users, mechanisms and the authorizer. All others stop the start.
//!
//! Kafka has users and mechanisms for each listener, and this server has them for the node. *So listeners with logins must have the
//! same ones.*

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use dlog_cli_common::jaas;
use dlog_metadata::configs::split_list;
use dlog_security::{AccessMode, Secret, UserName};

use super::listeners::Listener;
use super::{ConfigError, Given, KafkaSettings, Origin, Translated, dotted, refuse};
use crate::config::{resolve, sources};

/// The mechanisms of a listener without the setting.
const DEFAULT_MECHANISMS: &str = "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512";

/// The user of `bitnami/kafka` without other settings, and its password.
const BITNAMI_LOGIN: (&str, &str) = ("user", "bitnami");

/// The option of Java that names a JAAS file.
const JAAS_FILE_OPTION: &str = "-Djava.security.auth.login.config=";

/// The section of a JAAS file that a broker reads. The name of a listener and a dot may come before it.
const JAAS_SECTION: &str = "KafkaServer";

/// Kafka's own authorizers. They decide as this server does.
const AUTHORIZERS: [&str; 3] = [
    "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
    "kafka.security.authorizer.AclAuthorizer",
    "kafka.security.auth.SimpleAclAuthorizer",
];

/// The beginnings of the names of Kafka's settings that restrict access, and that this server lacks. The last five are
/// variables of Bitnami's image.
const REFUSED: &[&str] = &[
    "ssl.keystore.",
    "ssl.key.password",
    "ssl.key.credentials",
    "ssl.truststore.",
    "ssl.cipher.suites",
    "ssl.engine.",
    "ssl.provider",
    "sasl.kerberos.",
    "sasl.oauthbearer.",
    "sasl.server.callback.",
    "principal.builder.",
    "security.providers",
    "delegation.token.secret.",
    "delegation.token.master.",
    "create.topic.policy.",
    "alter.config.policy.",
    "confluent.authorizer.",
    "tls.type",
    "tls.truststore.",
    "certificate.password",
    "client.users.file",
    "client.passwords.file",
];

/// Passwords by user.
type Users = BTreeMap<String, String>;

/// Refuses a setting that the server would ignore, if it restricts access.
pub(super) fn check_unused(given: &Given) -> Result<(), ConfigError> {
    let name = &given.name;
    let restricts = REFUSED.iter().any(|prefix| name.starts_with(prefix))
        || (name.ends_with(".client.auth") && given.value != "none");
    if !restricts {
        return Ok(());
    }
    let instead = resolve::instead_of(name).unwrap_or("remove it");
    let reason = format!("dlog cannot honour this security setting: {instead}");
    Err(refuse(given, reason))
}

/// The users of the PLAIN entries of a JAAS text. The options `username` and `password` are for other brokers.
fn users_of(text: &str, given: &Given) -> Result<Users, ConfigError> {
    let mut users = Users::new();
    for module in jaas::modules(text).map_err(|reason| refuse(given, reason))? {
        match module.class.rsplit('.').next().unwrap_or_default() {
            "PlainLoginModule" => {
                let options = module.options.into_iter();
                users.extend(options.filter_map(|(name, password)| {
                    Some((name.strip_prefix("user_")?.to_owned(), password))
                }));
            }
            // Their users are not in the text.
            "ScramLoginModule" | "OAuthBearerLoginModule" => {}
            _ => {
                let reason = "dlog has only the login modules for PLAIN, SCRAM and OAUTHBEARER";
                return Err(refuse(given, reason));
            }
        }
    }
    Ok(users)
}

/// The users of each section of the JAAS file that `KAFKA_OPTS` names, by [`dotted`] name.
fn users_of_file(settings: &KafkaSettings) -> Result<BTreeMap<String, Users>, ConfigError> {
    let mut found = BTreeMap::new();
    let Some(given) = settings.left.get("opts") else {
        return Ok(found);
    };
    let mut options = given.value.split_whitespace();
    let Some(path) = options.find_map(|option| option.strip_prefix(JAAS_FILE_OPTION)) else {
        return Ok(found);
    };
    let path = path.trim_matches(['=', '"', '\'']);
    let sections = jaas::sections(&sources::read_text(Path::new(path))?);
    for (name, text) in sections.map_err(|reason| refuse(given, format!("{path}: {reason}")))? {
        if name.ends_with(JAAS_SECTION) {
            found.insert(dotted(&name), users_of(&text, given)?);
        }
    }
    Ok(found)
}

/// The users of `KAFKA_CLIENT_USERS` and `KAFKA_CLIENT_PASSWORDS`, as Bitnami's image takes them.
fn users_of_bitnami(settings: &mut KafkaSettings) -> Result<Users, ConfigError> {
    // Older versions of the image have the names in the singular.
    let mut take = |name: &str| {
        settings
            .take(&format!("{name}s"))
            .or_else(|| settings.take(name))
    };
    let (names, passwords) = (take("client.user"), take("client.password"));
    let given = names.as_ref().or(passwords.as_ref());
    let list = |given: Option<&Given>, default: &str| -> Vec<String> {
        let text = given.map_or(default, |given| &given.value);
        text.split([',', ';'])
            .map(|it| it.trim().to_owned())
            .collect()
    };
    let names = list(names.as_ref(), BITNAMI_LOGIN.0);
    let passwords = list(passwords.as_ref(), BITNAMI_LOGIN.1);
    match given {
        None if !settings.is_bitnami => Ok(Users::new()),
        Some(given) if names.len() != passwords.len() => Err(refuse(
            given,
            "each user needs one password in KAFKA_CLIENT_PASSWORDS",
        )),
        _ => Ok(names.into_iter().zip(passwords).collect()),
    }
}

/// The settings of one listener, which replace those of the node.
#[derive(Default)]
struct Own {
    users: Option<Users>,
    mechanisms: Option<Given>,
}

/// Takes all settings `listener.name.LISTENER.…`, and returns them by listener.
fn own_settings<'a>(
    settings: &mut KafkaSettings,
    listeners: &'a [Listener],
    unused: &mut Vec<Origin>,
) -> Result<BTreeMap<&'a str, Own>, ConfigError> {
    let mut all: BTreeMap<&str, Own> = BTreeMap::new();
    let is_own = |name: &String, _: &mut Given| name.starts_with("listener.name.");
    for (name, given) in settings.left.extract_if(.., is_own) {
        let fitting = listeners.iter().filter_map(|listener| {
            let prefix = format!("listener.name.{}.", dotted(&listener.name));
            Some((listener, name.strip_prefix(&prefix)?))
        });
        // The name of one listener may begin with that of another one.
        let found = fitting.min_by_key(|(_, rest)| rest.len());
        let Some((listener, rest)) = found.filter(|(it, _)| it.protocol.is_some()) else {
            unused.push(given.origin);
            continue;
        };
        let own = all.entry(&listener.name).or_default();
        match rest {
            "plain.sasl.jaas.config" => own.users = Some(users_of(&given.value, &given)?),
            "sasl.enabled.mechanisms" => own.mechanisms = Some(given),
            _ if rest.ends_with(".sasl.jaas.config") => drop(users_of(&given.value, &given)?),
            "ssl.client.auth" if given.value == "none" => unused.push(given.origin),
            _ if ["ssl.", "sasl.", "principal.", "reauth."]
                .iter()
                .any(|it| rest.contains(it)) =>
            {
                let reason = "dlog cannot honour this setting of security for one listener";
                return Err(refuse(&given, reason));
            }
            _ => unused.push(given.origin),
        }
    }
    Ok(all)
}

/// The value that all listeners with logins have.
fn common<T: PartialEq>(
    what: &str,
    mut values: Vec<(&str, T)>,
    origin: &Origin,
) -> Result<Option<T>, ConfigError> {
    if let Some([(one, _), (other, _)]) = values.array_windows().find(|[a, b]| a.1 != b.1) {
        return Err(ConfigError::Refused {
            origin: origin.clone(),
            reason: format!(
                "the listeners {one} and {other} have different {what}, and dlog cannot keep them apart: give both the same ones"
            ),
        });
    }
    Ok(values.pop().map(|(_, value)| value))
}

/// Sets the users and the mechanisms of the listeners with logins.
fn translate_logins(
    settings: &mut KafkaSettings,
    listeners: &[Listener],
    result: &mut Translated,
) -> Result<(), ConfigError> {
    let mut own = own_settings(settings, listeners, &mut result.unused)?;
    let bitnami = users_of_bitnami(settings)?;
    let with_login: Vec<_> = listeners.iter().filter(|it| it.has_login()).collect();
    let of_listeners = result.settings.iter().find(|given| given.name == "kafka");
    let Some(origin) = of_listeners
        .filter(|_| !with_login.is_empty())
        .map(|it| it.origin.clone())
    else {
        return Ok(());
    };
    let in_file = users_of_file(settings)?;
    if !in_file.is_empty() {
        settings.take("opts");
    }
    // Kafka takes the file before a line that names no listener.
    let of_node = match (
        in_file.get(&dotted(JAAS_SECTION)),
        settings.take("sasl.jaas.config"),
    ) {
        (Some(users), _) => users.clone(),
        (None, Some(given)) => users_of(&given.value, &given)?,
        (None, None) => bitnami,
    };
    let enabled = settings.take("sasl.enabled.mechanisms");
    let (mut users, mut mechanisms) = (Vec::new(), Vec::new());
    for Listener { name, .. } in with_login {
        let own = own.remove(&**name).unwrap_or_default();
        let section = in_file.get(&dotted(&format!("{name}.{JAAS_SECTION}")));
        let own_users = own.users.or(section.cloned());
        users.push((&**name, own_users.unwrap_or_else(|| of_node.clone())));
        let list = own.mechanisms.as_ref().or(enabled.as_ref());
        let list = list.map_or(DEFAULT_MECHANISMS, |given| &given.value);
        let list: BTreeSet<_> = split_list(list).map(str::to_ascii_uppercase).collect();
        mechanisms.push((&**name, Vec::from_iter(list).join(",")));
    }
    let mechanisms = common("mechanisms", mechanisms, &origin)?.unwrap_or_default();
    let place = enabled.as_ref().map_or(&origin, |given| &given.origin);
    result.set("sasl.enabled.mechanisms", mechanisms, place);
    for (name, password) in common("users", users, &origin)?.unwrap_or_default() {
        let user = UserName::new(&name).map_err(|error| ConfigError::Refused {
            origin: origin.clone(),
            reason: format!("a user of these listeners is invalid: {error}"),
        })?;
        result.preset.users.push((user, Secret::from(&*password)));
    }
    Ok(())
}

/// Bitnami's image asks the clients of a listener with the protocol SSL for a certificate, unless a variable says otherwise.
fn translate_client_auth(settings: &mut KafkaSettings, listeners: &[Listener]) {
    const NAME: &str = "ssl.client.auth";
    let has_tls = listeners
        .iter()
        .any(|it| it.protocol.as_deref() == Some("SSL"));
    match settings.take("tls.client.auth") {
        Some(given) => settings.insert(NAME.to_owned(), &given.value, given.origin),
        None if has_tls && settings.is_bitnami && !settings.left.contains_key(NAME) => {
            settings.insert(NAME.to_owned(), "required", Origin::Default);
        }
        None => {}
    }
}

/// Removes `User:ANONYMOUS` from `super.users`. Kafka's nodes often need it only to reach each other.
fn remove_anonymous_super_user(settings: &mut KafkaSettings) {
    if let Some(given) = settings.take("super.users") {
        let entries = given
            .value
            .split(';')
            .filter(|it| it.trim() != "User:ANONYMOUS");
        settings.insert(
            given.name,
            &entries.collect::<Vec<_>>().join(";"),
            given.origin,
        );
    }
}

/// Sets the users, the mechanisms, and whether ACLs are enforced. As in Kafka, they are enforced only with an authorizer.
pub(super) fn translate(
    settings: &mut KafkaSettings,
    listeners: &[Listener],
    result: &mut Translated,
) -> Result<(), ConfigError> {
    translate_logins(settings, listeners, result)?;
    translate_client_auth(settings, listeners);
    result.preset.access_mode = match settings.take("authorizer.class.name") {
        Some(given) if AUTHORIZERS.contains(&&*given.value) => Some(AccessMode::On),
        Some(given) => {
            let reason = format!("dlog runs no Java classes, and has only {}", AUTHORIZERS[0]);
            return Err(refuse(&given, reason));
        }
        None => (!listeners.is_empty()).then_some(AccessMode::Off),
    };
    let has_anonymous_clients = listeners.is_empty()
        || listeners
            .iter()
            .any(|it| it.protocol.is_some() && !it.has_login());
    if !has_anonymous_clients {
        remove_anonymous_super_user(settings);
    }
    Ok(())
}
