//! Logins with the tokens of an identity provider (OAUTHBEARER). `sasl.oauthbearer.jwks.endpoint.url` names its keys: a file, or
//! an HTTPS URL.
//!
//! # Invariants
//! - A source that cannot be read, or that has no key set, changes nothing: the last keys stay in use.
//! - Only keys from the configured source are in use. A change of the setting drops the others.
//! - A token never has the permissions of a password user, unless `dlog.oauthbearer.shared.users` lists that user.
//! - Clients cause at most one download in `DEMAND_INTERVAL`.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use dlog_broker_hosting::HostState;
use dlog_broker_node::NodeState;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::settings::CurrentSettings;
use dlog_env::https::Download;
use dlog_env::task::{BoxFuture, boxed};
use dlog_metadata::MetadataImage;
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::{SecurityValues, TokenValues};
use dlog_security::oauth::{
    AudienceRule, Expected, KeySource, TokenKeys, TokenKeysError, TokenMessage,
};
use dlog_security::sasl::{Failure, Mechanism};
use dlog_security::{Identity, Login, Principal, Proof, SuperUsers, UserName, Users};
use dlog_storage::disk::{self, Disk};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// Largest key set, in bytes.
const MAX_BYTES: u64 = 1 << 20;

/// Time between two comparisons of a file, and longest time before a failed download is repeated.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Shortest time between two downloads that logins cause.
const DEMAND_INTERVAL: Duration = Duration::from_secs(10);

/// Time limit of a download, and of a login's wait for one.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(5);

/// The setting with the source of the keys.
const SOURCE: &str = "sasl.oauthbearer.jwks.endpoint.url";

/// The keys of the identity provider.
#[derive(Default)]
pub struct Tokens {
    current: Mutex<Current>,
    /// The start of the last download that a login caused, and a token that is cancelled at its end.
    demanded: Mutex<Option<(Instant, CancellationToken)>>,
    /// Held during a download, so that an older answer never replaces a newer one.
    downloading: tokio::sync::Mutex<()>,
    /// Wakes [`watch`] when the server has read its settings.
    reloaded: Notify,
    /// Wakes [`watch`] when a download that a login caused has failed.
    failed: Notify,
}

#[derive(Default)]
struct Current {
    /// The configured source.
    url: Option<String>,
    /// The key set from which the keys come.
    json: Vec<u8>,
    keys: Arc<TokenKeys>,
    /// The reason why the last attempt gave no keys.
    problem: Option<String>,
}

/// Checks that all settings are there with which tokens are checked, and that their files can be used. A URL is not asked: an
/// outage of the provider must not keep the server from starting.
///
/// # Errors
/// [`BrokerError::Config`] with the setting that is missing or wrong.
pub fn check(disk: &dyn Disk, values: &SecurityValues, given: &StaticConfigs) -> Result<()> {
    if !is_enabled(values) {
        return Ok(());
    }
    let missing = |name| BrokerError::Config {
        name,
        reason: "OAUTHBEARER authentication needs this setting".to_owned(),
    };
    if values.sasl_oauthbearer_expected_issuer.is_none() {
        return Err(missing("sasl.oauthbearer.expected.issuer"));
    }
    if values.sasl_oauthbearer_expected_audience.is_empty()
        && audience_rule(values, &TokenValues::given(given)) == AudienceRule::Required
    {
        return Err(BrokerError::Config {
            name: "sasl.oauthbearer.expected.audience",
            reason: "OAUTHBEARER authentication needs this setting, or dlog.oauthbearer.expected.client.ids for tokens without an audience".to_owned(),
        });
    }
    let checked = match source(values).ok_or_else(|| missing(SOURCE))? {
        KeySource::File(path) => read_file(disk, path).and_then(|json| {
            let keys = parse(KeySource::File(path), &json);
            keys.map(drop).map_err(|error| format!("{path} {error}"))
        }),
        KeySource::Https(url) => prepare(url, values).map(drop),
    };
    checked.map_err(|reason| BrokerError::Config {
        name: SOURCE,
        reason,
    })
}

/// Checks that sign-on has all its settings or none, and that the secret can be read.
///
/// # Errors
/// [`BrokerError::Config`] with the setting that is missing or wrong.
pub fn check_sign_on(
    disk: &dyn Disk,
    values: &SecurityValues,
    console_url: Option<&str>,
) -> Result<()> {
    const SECRET: &str = SecurityValues::console_oidc_client_secret_file.name;
    let secret_file = values.console_oidc_client_secret_file.as_deref();
    let own = [
        ("console.oidc.issuer", values.console_oidc_issuer.as_deref()),
        (
            "console.oidc.client.id",
            values.console_oidc_client_id.as_deref(),
        ),
        (SECRET, secret_file),
    ];
    if own.iter().all(|(_, value)| value.is_none()) {
        return Ok(());
    }
    let wrong = |name, reason| Err(BrokerError::Config { name, reason });
    let mut needed = own.into_iter().chain([("console.url", console_url)]);
    if let Some((name, _)) = needed.find(|(_, value)| value.is_none_or(str::is_empty)) {
        return wrong(
            name,
            "sign-on for the console needs this setting".to_owned(),
        );
    }
    match read_file(disk, secret_file.unwrap_or_default()) {
        Ok(secret) if secret.trim_ascii().is_empty() => {
            wrong(SECRET, "the file is empty".to_owned())
        }
        Ok(_) => Ok(()),
        Err(reason) => wrong(SECRET, reason),
    }
}

/// Whether a login that has succeeded is still valid: its password exists, or its token may still name its user.
pub fn is_login_valid(settings: &CurrentSettings, users: &Users, login: &Login) -> bool {
    match login.proof {
        Proof::Token { .. } => may_name(settings, users, &login.user),
        Proof::Password { .. } | Proof::Certificate => users.is_valid(login),
    }
}

/// Whether a token may name this user.
pub(super) fn may_name(settings: &CurrentSettings, users: &Users, user: &UserName) -> bool {
    check_name(
        &settings.security,
        &settings.access.super_users,
        users,
        user,
    )
    .is_ok()
}

/// Rejects a user name that belongs to other credentials. Certificate users are not stored, so only super users can be recognised.
fn check_name(
    values: &SecurityValues,
    super_users: &SuperUsers,
    users: &Users,
    user: &UserName,
) -> Result<(), &'static str> {
    if is_shared(values, user) {
        return Ok(());
    }
    if users.contains(user) {
        return Err(
            "the token names a user that has a password: set dlog.oauthbearer.user.prefix, or list the user in dlog.oauthbearer.shared.users",
        );
    }
    if can_name_certificates(values) && super_users.contains(&Principal::User(user.clone())) {
        return Err(
            "the token names a super user that may belong to a client certificate: set dlog.oauthbearer.user.prefix, or list the user in dlog.oauthbearer.shared.users",
        );
    }
    Ok(())
}

fn is_shared(values: &SecurityValues, user: &UserName) -> bool {
    let mut shared = values.dlog_oauthbearer_shared_users.iter();
    shared.any(|name| name == "*" || name == user.as_str())
}

fn can_name_certificates(values: &SecurityValues) -> bool {
    values.dlog_oauthbearer_user_prefix.is_empty() && values.ssl_client_auth != "none"
}

/// Checks the user and the groups of a token with a valid signature. Every port and the console's sessions apply these rules.
pub(super) fn check_identity(
    settings: &CurrentSettings,
    image: &MetadataImage,
    Identity { login, profile }: &Identity,
) -> Result<(), &'static str> {
    let (values, security) = (&settings.security, image.security());
    check_name(
        values,
        &settings.access.super_users,
        &security.users,
        &login.user,
    )?;
    if values.dlog_oauthbearer_groups_required && profile.groups().is_empty() {
        return Err(
            "the token has no groups in dlog.oauthbearer.groups.claim, and dlog.oauthbearer.groups.required is set",
        );
    }
    if security.acls.denies_groups() && values.groups_claim().is_none() {
        return Err(
            "an ACL denies an operation to a group, and this node reads no groups: set dlog.oauthbearer.groups.claim",
        );
    }
    Ok(())
}

/// A configured audience or client id is always checked, even if unverified audiences are allowed.
fn audience_rule<'a>(values: &SecurityValues, further: &'a TokenValues) -> AudienceRule<'a> {
    let client_ids = &further.dlog_oauthbearer_expected_client_ids;
    if !client_ids.is_empty() {
        AudienceRule::OrClientId(client_ids)
    } else if further.sasl_oauthbearer_allow_unverified_audience
        && values.sasl_oauthbearer_expected_audience.is_empty()
    {
        AudienceRule::Unverified
    } else {
        AudienceRule::Required
    }
}

/// A warning if tokens for any audience are accepted.
pub fn unverified_audience(values: &SecurityValues, further: &TokenValues) -> Option<String> {
    const WARNING: &str = "sasl.oauthbearer.allow.unverified.audience admits tokens that were issued for other services: set \
        sasl.oauthbearer.expected.audience or dlog.oauthbearer.expected.client.ids";
    let is_unverified = audience_rule(values, further) == AudienceRule::Unverified;
    (is_enabled(values) && is_unverified).then(|| WARNING.to_owned())
}

fn is_enabled(values: &SecurityValues) -> bool {
    let mut enabled = values.sasl_enabled_mechanisms.iter();
    enabled.any(|name| name == Mechanism::OAuthBearer.name())
}

/// The source of the keys; `None` without OAUTHBEARER.
fn source(values: &SecurityValues) -> Option<KeySource<'_>> {
    let url = values.sasl_oauthbearer_jwks_endpoint_url.as_deref();
    // The value was checked when it was set.
    KeySource::of_url(url.filter(|_| is_enabled(values))?).ok()
}

fn read_file(disk: &dyn Disk, path: &str) -> Result<Vec<u8>, String> {
    disk::read_file(disk, Path::new(path), MAX_BYTES)
        .map_err(|error| format!("cannot read {path}: {error}"))
}

fn prepare(url: &str, values: &SecurityValues) -> Result<Download, String> {
    let authorities = values.dlog_oauthbearer_jwks_ca_file.as_deref();
    Download::new(url, authorities.map(Path::new))
        .map_err(|error| format!("cannot download {url}: {error}"))
}

/// The keys of a set, and the number of skipped ones. A file can be corrected, so it may have no damaged key. A set without keys
/// revokes all of them.
fn parse(source: KeySource<'_>, json: &[u8]) -> Result<(TokenKeys, usize), TokenKeysError> {
    match source {
        KeySource::Https(_) => TokenKeys::read_usable(json),
        KeySource::File(_) => match TokenKeys::read(json) {
            Err(TokenKeysError::Empty) => Ok(Default::default()),
            read => Ok((read?, 0)),
        },
    }
}

impl Current {
    /// Takes the keys of a key set.
    fn replace(&mut self, source: KeySource<'_>, json: Vec<u8>) -> Result<(), String> {
        let url = self.url.as_deref().unwrap_or_default();
        let (keys, skipped) = parse(source, &json).map_err(|error| format!("{url} {error}"))?;
        if json != self.json || self.problem.is_some() {
            tracing::info!(
                event = "token_keys_read",
                url,
                keys = keys.count(),
                "the keys for verifying tokens were loaded"
            );
            let lack = match keys.count() {
                0 => Some("the key set has no key for signatures: all tokens are refused"),
                _ => (skipped > 0)
                    .then_some("the key set has damaged keys: their tokens are refused"),
            };
            if let Some(lack) = lack {
                tracing::warn!(event = "token_keys_incomplete", url, skipped, "{lack}");
            }
        }
        (self.json, self.keys) = (json, Arc::new(keys));
        Ok(())
    }

    /// Takes the result of an attempt to read the keys, unless its settings name an earlier source. Each new problem is logged once.
    fn update(&mut self, values: &SecurityValues, read: Result<Vec<u8>, String>) {
        let is_current = self.url == values.sasl_oauthbearer_jwks_endpoint_url;
        let Some(source) = source(values).filter(|_| is_current) else {
            return;
        };
        let problem = read.and_then(|json| self.replace(source, json)).err();
        if let Some(reason) = &problem
            && problem != self.problem
        {
            tracing::error!(
                event = "token_keys_refused",
                reason = %reason.escape_debug(),
                keys = self.keys.count(),
                "the keys for verifying tokens cannot be refreshed: the previous keys stay in use"
            );
        }
        self.problem = problem;
    }
}

impl Tokens {
    /// Applies new settings, with the content of their file if they name one.
    fn reload(&self, values: &SecurityValues, file: Option<Result<Vec<u8>, String>>) {
        let mut current = self.current.lock();
        let url = &values.sasl_oauthbearer_jwks_endpoint_url;
        if current.url != *url {
            *current = Current {
                url: url.clone(),
                ..Current::default()
            };
            // The next login may wait for the new source.
            *self.demanded.lock() = None;
        }
        if let Some(read) = file {
            current.update(values, read);
        }
        self.reloaded.notify_one();
    }

    /// Waits until the source must be read again. Returns whether a reload of the settings is the reason.
    async fn until_due(&self, values: &SecurityValues) -> bool {
        loop {
            let pause = self.pause(values);
            tokio::select! {
                biased;
                () = self.reloaded.notified() => return true,
                () = self.failed.notified() => {}
                () = sleep(pause) => return false,
            }
        }
    }

    /// Shortens the pause of [`Self::until_due`] if the download that a login caused has failed.
    fn end_demand(&self) {
        if self.current.lock().problem.is_some() {
            self.failed.notify_one();
        }
    }

    fn keys(&self) -> Arc<TokenKeys> {
        self.current.lock().keys.clone()
    }

    /// The time until the source is read again.
    fn pause(&self, values: &SecurityValues) -> Duration {
        let refresh = Duration::from_millis(values.sasl_oauthbearer_jwks_endpoint_refresh_ms);
        match source(values) {
            Some(KeySource::Https(_)) if self.current.lock().problem.is_none() => refresh,
            Some(KeySource::Https(_)) => refresh.min(CHECK_INTERVAL),
            Some(KeySource::File(_)) | None => CHECK_INTERVAL,
        }
    }
}

/// Reads the keys regularly, and after each reload of the settings.
pub fn watch(state: Arc<HostState>, tokens: Arc<Tokens>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let watching = async {
            loop {
                let settings = state.settings().clone();
                let is_reloaded = tokens.until_due(&settings.security).await;
                let settings = state.settings().clone();
                if is_reloaded {
                    // The new settings may reject the users of open connections.
                    state.users_changed.notify_one();
                    let gaps = [
                        shared_names(&settings.security, &state.image().security().users),
                        unverified_audience(&settings.security, &settings.tokens),
                    ];
                    for gap in gaps.into_iter().flatten() {
                        tracing::warn!(event = "security_incomplete", "{gap}");
                    }
                }
                match source(&settings.security) {
                    Some(KeySource::Https(_)) => tokens.download(&state).await,
                    Some(KeySource::File(_)) if !is_reloaded => {
                        let (tokens, node) = (tokens.clone(), state.node.clone());
                        // Only a runtime that shuts down drops blocking work.
                        let _ = state.run_blocking(move || tokens.read(&node)).await;
                    }
                    Some(KeySource::File(_)) | None => {}
                }
            }
        };
        state.stopping.run_until_cancelled(watching).await;
    })
}

/// A warning if a token can get the permissions of a user that has a password or a certificate.
fn shared_names(values: &SecurityValues, users: &Users) -> Option<String> {
    if !is_enabled(values) && values.console_oidc_issuer.is_none() {
        return None;
    }
    let prefix = &values.dlog_oauthbearer_user_prefix;
    let mut names = users.iter().map(|(user, _)| user);
    match names.find(|user| user.as_str().starts_with(prefix) && is_shared(values, user)) {
        Some(user) => Some(format!(
            "a token can name the user `{user}`, which has a password, and gets that user's permissions: after the migration, \
             remove the password and unset dlog.oauthbearer.shared.users"
        )),
        None => can_name_certificates(values).then(|| {
            "a token can name the user of a certificate, and gets that user's permissions: set dlog.oauthbearer.user.prefix to a \
             prefix that no other user name starts with"
                .to_owned()
        }),
    }
}

/// The content of the file, if the settings name one.
fn key_file(disk: &dyn Disk, values: &SecurityValues) -> Option<Result<Vec<u8>, String>> {
    match source(values)? {
        KeySource::File(path) => Some(read_file(disk, path)),
        KeySource::Https(_) => None,
    }
}

impl Tokens {
    /// Applies the settings for tokens. A file is read at once, and a download follows in the background.
    pub fn apply_settings(&self, node: &NodeState) {
        let settings = node.settings().clone();
        let file = key_file(&*node.env.disk, &settings.security);
        self.reload(&settings.security, file);
    }

    /// Takes the keys of the file, if the settings name one.
    fn read(&self, node: &NodeState) {
        let settings = node.settings().clone();
        if let Some(read) = key_file(&*node.env.disk, &settings.security) {
            self.current.lock().update(&settings.security, read);
        }
    }

    /// Takes the keys of the HTTPS URL, if the settings name one.
    async fn download(&self, node: &NodeState) {
        let _one_at_a_time = self.downloading.lock().await;
        let settings = node.settings().clone();
        let Some(KeySource::Https(url)) = source(&settings.security) else {
            return;
        };
        let (own_url, own_settings) = (url.to_owned(), settings.clone());
        let preparing = node.run_blocking(move || prepare(&own_url, &own_settings.security));
        let read = match preparing.await {
            Ok(Ok(download)) => {
                let downloaded = download.run(MAX_BYTES, DOWNLOAD_TIMEOUT).await;
                downloaded.map_err(|error| format!("cannot download {url}: {error}"))
            }
            Ok(Err(reason)) => Err(reason),
            // The runtime shuts down.
            Err(_) => return,
        };
        self.current.lock().update(&settings.security, read);
    }

    /// The keys for a login. If they lack its key, the provider may have a new one, so the login waits for a download.
    async fn keys_for_login(
        self: &Arc<Self>,
        node: &Arc<NodeState>,
        lacks: impl Fn(&TokenKeys) -> bool,
    ) -> Arc<TokenKeys> {
        let keys = self.keys();
        let is_url = matches!(source(&node.settings().security), Some(KeySource::Https(_)));
        if !is_url || !lacks(&keys) {
            return keys;
        }
        let ended = {
            let mut demanded = self.demanded.lock();
            demanded.take_if(|(start, _)| start.elapsed() >= DEMAND_INTERVAL);
            let start = || (Instant::now(), self.spawn_download(node.clone()));
            demanded.get_or_insert_with(start).1.clone()
        };
        // After the time limit the last keys decide.
        let _ = timeout(DOWNLOAD_TIMEOUT, ended.cancelled()).await;
        self.keys()
    }

    /// Begins a download that continues when its client disconnects. The result is cancelled at its end.
    fn spawn_download(self: &Arc<Self>, node: Arc<NodeState>) -> CancellationToken {
        let (tokens, ended) = (self.clone(), CancellationToken::new());
        let guard = ended.clone().drop_guard();
        node.runtime.clone().spawn(boxed(async move {
            let _guard = guard;
            let downloading = tokens.download(&node);
            node.stopping.run_until_cancelled(downloading).await;
            tokens.end_demand();
        }));
        ended
    }

    /// Checks the token of a client.
    ///
    /// # Errors
    /// When the token is refused.
    pub async fn check(
        self: &Arc<Self>,
        host: &HostState,
        message: &TokenMessage,
    ) -> Result<Identity, Failure> {
        let known = self.keys();
        let refusal = match Self::check_with(host, message, &known) {
            Ok(identity) => return Ok(identity),
            Err(refusal) => refusal,
        };
        let keys = self
            .keys_for_login(&host.node, |keys| message.lacks_signer(keys))
            .await;
        match Arc::ptr_eq(&keys, &known) {
            true => Err(refusal),
            false => Self::check_with(host, message, &keys),
        }
    }

    fn check_with(
        host: &HostState,
        message: &TokenMessage,
        keys: &TokenKeys,
    ) -> Result<Identity, Failure> {
        let failure = |cause: &str| Failure {
            answer: format!("Authentication failed: {cause}"),
            cause: cause.to_owned(),
        };
        let settings = host.settings();
        let values = &settings.security;
        let issuer = values.sasl_oauthbearer_expected_issuer.as_deref();
        // The settings are checked before they apply.
        let Some(issuer) = issuer.filter(|_| is_enabled(values)) else {
            return Err(failure(
                "tokens need OAUTHBEARER in sasl.enabled.mechanisms",
            ));
        };
        if keys.count() == 0 {
            return Err(failure(
                "the token is refused: this node has no keys of sasl.oauthbearer.jwks.endpoint.url; its log has the reason",
            ));
        }
        let expected = Expected {
            issuer,
            audiences: &values.sasl_oauthbearer_expected_audience,
            user_claim: &values.sasl_oauthbearer_sub_claim_name,
            user_prefix: &values.dlog_oauthbearer_user_prefix,
            clock_skew_s: values.sasl_oauthbearer_clock_skew_seconds,
        };
        let audience = audience_rule(values, &settings.tokens);
        let (groups_claim, now_ms) = (values.groups_claim(), host.now_ms());
        let identity = message.identify_with(keys, &expected, audience, groups_claim, now_ms)?;
        check_identity(&settings, &host.image(), &identity).map_err(failure)?;
        Ok(identity)
    }

    /// Whether the token of an earlier login still counts: the provider has its key, and its user has the current prefix. `true`
    /// for a login without a token.
    pub(crate) async fn accepts(self: &Arc<Self>, node: &Arc<NodeState>, login: &Login) -> bool {
        let Proof::Token { signer, .. } = login.proof else {
            return true;
        };
        let keys = self
            .keys_for_login(node, |keys| !keys.contains(signer))
            .await;
        let settings = node.settings();
        let prefix = &settings.security.dlog_oauthbearer_user_prefix;
        is_enabled(&settings.security)
            && keys.contains(signer)
            && login.user.as_str().starts_with(prefix)
    }
}

#[cfg(test)]
mod tests {
    use dlog_metadata::configs::broker::BrokerValues;
    use dlog_security::scram::{Credential, Iterations, ScramMechanism};

    use super::*;

    /// Token settings, with the users that may be shared as a list.
    fn with_names(prefix: &str, client_auth: &str, shared: &[&str]) -> SecurityValues {
        let mut values = with_source("file:///keys");
        values.dlog_oauthbearer_user_prefix = prefix.to_owned();
        values.ssl_client_auth = client_auth.to_owned();
        values.dlog_oauthbearer_shared_users = shared.iter().map(ToString::to_string).collect();
        values
    }

    /// Only `admin` has a password.
    fn users() -> Users {
        let (sha, password) = (ScramMechanism::Sha256, "password".into());
        let credential = Credential::new(sha, &password, Iterations::MIN, [1; 17]);
        let mut users = Users::default();
        users.set(UserName::new("admin").unwrap(), credential.unwrap(), 1);
        users
    }

    #[test]
    fn a_token_cannot_name_the_user_of_other_credentials() {
        let (users, super_users) = (users(), "User:admin;User:root".parse().unwrap());
        for (user, prefix, client_auth, shared, is_accepted) in [
            ("admin", "", "none", &[][..], false),
            ("admin", "ad", "none", &[], false),
            ("admin", "", "none", &["billing"], false),
            ("admin", "", "none", &["billing", "admin"], true),
            ("admin", "", "none", &["*"], true),
            ("root", "", "none", &[], true),
            ("root", "", "requested", &[], false),
            ("root", "", "requested", &["root"], true),
            ("root", "ro", "requested", &[], true),
            ("ann", "", "requested", &[], true),
        ] {
            let values = with_names(prefix, client_auth, shared);
            let checked = check_name(&values, &super_users, &users, &UserName::new(user).unwrap());
            assert_eq!(
                checked.is_ok(),
                is_accepted,
                "{user} {prefix} {client_auth} {shared:?}"
            );
        }
    }

    #[test]
    fn names_that_a_token_shares_with_other_logins_are_found() {
        for (prefix, client_auth, shared, warning) in [
            ("", "none", &["admin"][..], Some("`admin`")),
            ("ad", "none", &["*"], Some("`admin`")),
            ("", "requested", &[], Some("certificate")),
            ("sso:", "required", &["*"], None),
            ("", "none", &[], None),
        ] {
            let mut values = with_names(prefix, client_auth, shared);
            match (shared_names(&values, &users()), warning) {
                (Some(found), Some(part)) => assert!(found.contains(part), "{found}"),
                (found, _) => assert_eq!(found.as_deref(), warning, "{prefix} {shared:?}"),
            }
            values.sasl_enabled_mechanisms = vec!["PLAIN".to_owned()];
            assert_eq!(shared_names(&values, &users()), None);
        }
    }

    #[test]
    fn the_audience_is_unverified_only_if_nothing_is_expected() {
        let web = ["web".to_owned()];
        for (audiences, client_ids, allows, expected) in [
            (&[][..], &[][..], false, AudienceRule::Required),
            (&[], &[], true, AudienceRule::Unverified),
            (&web, &[], true, AudienceRule::Required),
            (&[], &web, true, AudienceRule::OrClientId(&web)),
        ] {
            let mut values = with_source("file:///keys");
            values.sasl_oauthbearer_expected_audience = audiences.to_vec();
            let mut further = TokenValues::given(&StaticConfigs::new());
            further.dlog_oauthbearer_expected_client_ids = client_ids.to_vec();
            further.sasl_oauthbearer_allow_unverified_audience = allows;
            assert_eq!(audience_rule(&values, &further), expected);
            let warning = unverified_audience(&values, &further);
            assert_eq!(warning.is_some(), expected == AudienceRule::Unverified);
        }
    }

    const KEYS: &[u8] = br#"{"keys":[{"kty":"OKP","crv":"Ed25519","x":"AQ"}]}"#;

    fn with_source(url: &str) -> SecurityValues {
        let mut values = BrokerValues::default().security;
        values.sasl_enabled_mechanisms = vec!["OAUTHBEARER".to_owned()];
        values.sasl_oauthbearer_jwks_endpoint_url = Some(url.to_owned());
        values
    }

    #[test]
    fn the_keys_of_an_earlier_source_are_dropped() {
        let tokens = Tokens::default();
        let (old, new) = (
            with_source("file:///keys"),
            with_source("https://id.example"),
        );
        tokens.reload(&old, Some(Ok(KEYS.to_vec())));
        tokens.reload(&old, Some(Err("unreadable".to_owned())));
        assert_eq!(tokens.keys().count(), 1);
        tokens.reload(&new, None);
        assert_eq!(tokens.keys().count(), 0);
        // A read that began before the change.
        tokens.current.lock().update(&old, Ok(KEYS.to_vec()));
        assert_eq!(tokens.keys().count(), 0);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failed_download_for_a_login_is_repeated_soon() {
        let (tokens, values) = (Tokens::default(), with_source("https://id.example"));
        tokens.reload(&values, None);
        assert!(tokens.until_due(&values).await);
        let start = Instant::now();
        let failing = async {
            sleep(Duration::from_secs(1)).await;
            tokens
                .current
                .lock()
                .update(&values, Err("down".to_owned()));
            tokens.end_demand();
        };
        tokio::join!(biased; tokens.until_due(&values), failing);
        assert_eq!(start.elapsed().as_secs(), 1 + CHECK_INTERVAL.as_secs());
    }
}
