//! Reads the settings for OAUTHBEARER with client credentials (KIP-768), in Java's and librdkafka's forms.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use dlog_client::{TokenResult, TokenSource};
use dlog_env::task::BoxFuture;
use dlog_oidc::{ClientAuth, ClientCredentials, RetryPolicy};
use dlog_security::Secret;

use super::Settings;
use crate::jaas;
use crate::text::read_secret;

const URL: &str = "sasl.oauthbearer.token.endpoint.url";

/// Upper limit of the `sasl.login.*` times.
const MAX_WAIT: Duration = Duration::from_secs(3600);

/// Settings that select another way to a token, with the endings of the values that are supported.
const RESTRICTED: [(&str, &[&str]); 7] = [
    (
        "sasl.login.callback.handler.class",
        &[".OAuthBearerLoginCallbackHandler"],
    ),
    (
        "sasl.oauthbearer.jwt.retriever.class",
        &[
            ".DefaultJwtRetriever",
            ".ClientCredentialsJwtRetriever",
            ".FileJwtRetriever",
        ],
    ),
    ("sasl.oauthbearer.grant.type", &["client_credentials"]),
    ("sasl.oauthbearer.metadata.authentication.type", &["none"]),
    ("sasl.oauthbearer.assertion.file", &[]),
    ("sasl.oauthbearer.assertion.private.key.file", &[]),
    ("https.ca.pem", &[]),
];

/// The options of `sasl.jaas.config`.
type Options = BTreeMap<String, String>;

pub(super) fn source(settings: &Settings) -> Result<Arc<dyn TokenSource>, String> {
    for (name, supported) in RESTRICTED {
        if settings
            .get(&[name])
            .is_some_and(|value| !supported.iter().any(|it| value.ends_with(it)))
        {
            return Err(format!(
                "this {name} is not supported: use {URL} with a client id and a secret, and a CA certificate file"
            ));
        }
    }
    let missing = || format!("{URL} is missing; a person can use dlog login instead of this file");
    let url = settings.get(&[URL]).ok_or_else(missing)?;
    let modules = jaas::modules(settings.get(&["sasl.jaas.config"]).unwrap_or_default());
    let modules = modules.map_err(|reason| format!("sasl.jaas.config: {reason}"))?;
    let options = modules.into_iter().next().unwrap_or_default().options;
    let extensions = extensions(settings, &options)?;
    if let Some(path) = url.strip_prefix("file:") {
        let path = PathBuf::from(path.strip_prefix("//").unwrap_or(path));
        return Ok(Arc::new(TokenFile { path, extensions }));
    }
    // A setting takes precedence over the option, as in Java.
    let value = |names: &[&str], option: &str| {
        let of_option = options
            .get(option)
            .map(|it| it.trim())
            .filter(|it| !it.is_empty());
        settings.get(names).or(of_option)
    };
    let needed = |name: &str, option: &str| {
        let [java, other] = ["client.credentials.client", "client"]
            .map(|it| format!("sasl.oauthbearer.{it}.{name}"));
        value(&[&java, &other], option)
            .ok_or_else(|| format!("{java} is missing, or {option} in sasl.jaas.config"))
    };
    let (id, secret) = (
        needed("id", "clientId")?,
        Secret::from(needed("secret", "clientSecret")?),
    );
    let client = match settings.get(&["sasl.oauthbearer.header.urlencode"]) {
        Some(value) if value.eq_ignore_ascii_case("true") => ClientAuth::encoded_basic(id, &secret),
        _ => ClientAuth::Basic {
            id: id.to_owned(),
            secret,
        },
    };
    let authorities =
        value(&["https.ca.location"], "ssl.truststore.location").filter(|it| *it != "probe");
    let scope = value(&["sasl.oauthbearer.scope"], "scope").unwrap_or_default();
    let (authorities, policy) = (authorities.map(Path::new), retry_policy(settings)?);
    let source = ClientCredentials::new(url, authorities, client, scope, extensions, policy);
    Ok(Arc::new(source.map_err(|error| format!("{URL}: {error}"))?))
}

fn retry_policy(settings: &Settings) -> Result<RetryPolicy, String> {
    let duration = |name: &str| {
        let parsed = settings.get(&[name]).map(str::parse::<u64>).transpose();
        let ms = parsed.map_err(|_| format!("{name} must be a number of milliseconds"))?;
        Ok::<_, String>(ms.map(|ms| Duration::from_millis(ms).min(MAX_WAIT)))
    };
    // In Java, a timeout of 0 means no limit.
    let timeout = |name: &str| {
        let limit = |given: Duration| if given.is_zero() { MAX_WAIT } else { given };
        duration(name).map(|given| given.map(limit))
    };
    let mut policy = RetryPolicy::default();
    policy.backoff = duration("sasl.login.retry.backoff.ms")?.unwrap_or(policy.backoff);
    policy.retry_for = duration("sasl.login.retry.backoff.max.ms")?.unwrap_or(policy.retry_for);
    policy.connect_timeout = timeout("sasl.login.connect.timeout.ms")?;
    policy.read_timeout = timeout("sasl.login.read.timeout.ms")?;
    Ok(policy)
}

fn extensions(settings: &Settings, options: &Options) -> Result<Vec<(String, String)>, String> {
    let of_java = options
        .iter()
        .filter_map(|(name, value)| Some((name.strip_prefix("extension_")?, value.as_str())));
    let listed = settings
        .get(&["sasl.oauthbearer.extensions"])
        .into_iter()
        .flat_map(|it| it.split(','));
    let check = |(name, value): (&str, &str)| {
        let is_name =
            !name.is_empty() && name != "auth" && name.bytes().all(|it| it.is_ascii_alphabetic());
        if !is_name || value.chars().any(char::is_control) {
            return Err(
                "an OAUTHBEARER extension must be NAME=VALUE, with an alphabetic name".to_owned(),
            );
        }
        Ok((name.to_owned(), value.to_owned()))
    };
    of_java
        .chain(listed.map(|it| it.trim().split_once('=').unwrap_or_default()))
        .map(check)
        .collect()
}

/// A token that another program renews, such as that of a service account in Kubernetes.
#[derive(Debug)]
struct TokenFile {
    path: PathBuf,
    extensions: Vec<(String, String)>,
}

impl TokenSource for TokenFile {
    fn token(&self) -> BoxFuture<'_, TokenResult> {
        let path = self.path.clone();
        Box::pin(async move {
            let token = tokio::task::spawn_blocking(move || read_secret(&path)).await?;
            Ok(token.map_err(|reason| format!("{}: {reason}", self.path.display()))?)
        })
    }

    fn extensions(&self) -> &[(String, String)] {
        &self.extensions
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(rest: &str) -> Result<Arc<dyn TokenSource>, String> {
        source(&Settings::parse(&format!(
            "{URL}=http://127.0.0.1:1/token\n{rest}"
        )))
    }

    #[test]
    fn both_forms_have_extensions() {
        for rest in [
            "sasl.jaas.config=M required clientId='a' clientSecret='pencil' extension_pool='p=1';",
            "sasl.oauthbearer.client.id=a\nsasl.oauthbearer.client.secret=pencil\nsasl.oauthbearer.extensions=pool=p=1",
        ] {
            let source = read(rest).unwrap();
            assert_eq!(source.extensions(), [("pool".to_owned(), "p=1".to_owned())]);
            assert!(!format!("{source:?}").contains("pencil"));
        }
    }

    #[test]
    fn retries_and_timeouts_follow_the_settings_of_kafka() {
        let policy = |text: &str| retry_policy(&Settings::parse(text));
        assert_eq!(policy(""), Ok(RetryPolicy::default()));
        let set = policy(
            "sasl.login.retry.backoff.ms=1\nsasl.login.retry.backoff.max.ms=2\n\
             sasl.login.connect.timeout.ms=3\nsasl.login.read.timeout.ms=0",
        );
        let (set, ms) = (set.unwrap(), Duration::from_millis);
        assert_eq!((set.backoff, set.retry_for), (ms(1), ms(2)));
        assert_eq!(set.connect_timeout, Some(ms(3)));
        assert_eq!(set.read_timeout, Some(MAX_WAIT));
        let error = policy("sasl.login.read.timeout.ms=-1").unwrap_err();
        assert!(error.contains("read.timeout.ms must be"), "{error}");
    }

    #[test]
    fn a_file_that_would_mean_something_else_is_refused() {
        for (rest, cause) in [
            (
                "sasl.jaas.config=M required clientId=a;",
                "client.secret is missing",
            ),
            (
                "sasl.login.callback.handler.class=com.example.Own",
                "handler.class is not supported",
            ),
            (
                "sasl.oauthbearer.grant.type=jwt-bearer",
                "grant.type is not supported",
            ),
            ("sasl.oauthbearer.extensions=auth=x", "NAME=VALUE"),
            (
                &format!(
                    "sasl.jaas.config=M required clientId=a clientSecret=b;\n{URL}=http://id.example"
                ),
                "https://",
            ),
        ] {
            let error = read(rest).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }
}
