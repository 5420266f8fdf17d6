//! The file in which `dlog login` keeps the token for one cluster.
//!
//! # Invariants
//! - Only its owner can read the file.
//! - The token goes only to the addresses of the login and the brokers that they name, with the TLS and the cluster id of the login.
//! - One process at a time renews it, because a provider may accept each refresh token only once.

use std::collections::BTreeSet;
use std::fmt;
use std::fs::{self, DirBuilder, File};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::sync::Arc;

use anyhow::{Context as _, Result, anyhow, ensure};
use dlog_client::{TokenResult, TokenSource};
use dlog_env::task::BoxFuture;
use dlog_env::tls::{Pem, TlsClient, TrustedRoots};
use dlog_env::{Allowlist, Limited, Net, without_listener_name};
use dlog_oidc::{ClientAuth, Provider, Refresh, RetryPolicy, Tokens, lifetime};
use dlog_security::Secret;
use dlog_security::profile::digest_of;
use serde::{Deserialize, Serialize};

use super::client_file::ClientFile;
use super::now_ms;

const AGAIN: &str = "run dlog login again";

/// The content of the file.
#[derive(Serialize, Deserialize)]
pub struct SavedLogin {
    pub cluster_id: Option<String>,
    pub route: Route,
    pub account: Account,
    pub token: Token,
}

/// The way to the brokers.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Route {
    /// Without TLS, on this machine.
    Loopback,
    Tls {
        authorities: Option<PathBuf>,
    },
}

/// The provider, and the client there.
#[derive(Serialize, Deserialize)]
pub struct Account {
    pub issuer: String,
    pub discovery_url: Option<String>,
    pub authorities: Option<PathBuf>,
    pub client: ClientAuth,
    pub sends_id_token: bool,
}

/// The token for the cluster. Its times follow the clock of this machine.
#[derive(Serialize, Deserialize)]
pub struct Token {
    pub value: Secret,
    pub refresh: Option<Refresh>,
    received_ms: i64,
    lifetime_ms: i64,
}

impl Route {
    pub fn net(&self) -> Result<Net> {
        let Self::Tls { authorities } = self else {
            return Ok(Net::Limited(Arc::new(Limited {
                allowlist: Allowlist::loopback(),
                refusal: "TLS is required to send a token to another machine",
                tls: None,
            })));
        };
        let trusted = authorities.as_deref().map(Pem::read).transpose()?;
        let trusted = trusted.map_or(TrustedRoots::System, TrustedRoots::Text);
        Ok(Net::Tls(TlsClient::new(&trusted, None, true)?))
    }
}

impl Account {
    pub async fn provider(&self, policy: RetryPolicy) -> dlog_oidc::Result<Provider> {
        let (url, authorities) = (self.discovery_url.as_deref(), self.authorities.as_deref());
        Provider::discover(&self.issuer, url, authorities, policy).await
    }

    /// Takes the token for the cluster from an answer of the provider.
    pub fn select(&self, tokens: Tokens) -> Result<Token> {
        let (lifetime, value) = if self.sends_id_token {
            let id = tokens
                .id
                .context("the provider has sent no ID token: ask for the scope openid")?;
            (lifetime(&id).unwrap_or(tokens.lifetime), id)
        } else {
            (tokens.lifetime, tokens.access)
        };
        Ok(Token {
            value,
            refresh: tokens.refresh,
            received_ms: now_ms(),
            lifetime_ms: lifetime.as_millis().try_into()?,
        })
    }
}

impl Token {
    fn is_younger(&self, age_ms: i64) -> bool {
        (0..age_ms).contains(&now_ms().saturating_sub(self.received_ms))
    }

    fn is_fresh(&self) -> bool {
        self.is_younger(self.lifetime_ms / 2)
    }
}

/// The place of the login for some bootstrap addresses.
#[derive(Debug)]
pub struct LoginFile {
    folder: PathBuf,
    path: PathBuf,
}

/// The right to change a [`LoginFile`].
pub struct Locked<'a> {
    file: &'a LoginFile,
    _lock: File,
}

impl fmt::Display for LoginFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.path.display().fmt(f)
    }
}

impl LoginFile {
    /// The order and the case of the addresses do not matter. Returns `None` without a home folder.
    pub fn of(bootstrap: &str) -> Option<Self> {
        let bootstrap = bootstrap.to_ascii_lowercase();
        let addresses = bootstrap
            .split(',')
            .map(|it| without_listener_name(it.trim()));
        let mut sorted = BTreeSet::new();
        sorted.extend(addresses.filter(|it| !it.is_empty()));
        let name = digest_of(sorted);
        let folder = directories::ProjectDirs::from("", "", "dlog")?
            .config_dir()
            .join("logins");
        Some(Self {
            path: folder.join(format!("login-{name}.json")),
            folder,
        })
    }

    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    pub fn read(&self) -> Result<SavedLogin> {
        let unreadable = || format!("cannot read {self}; {AGAIN}");
        let mode = fs::metadata(&self.path)
            .with_context(unreadable)?
            .permissions()
            .mode();
        ensure!(
            mode & 0o077 == 0,
            "other users have access to {self}: {AGAIN}"
        );
        // The errors of the parser may quote a token.
        let saved = serde_json::from_slice(&fs::read(&self.path).with_context(unreadable)?);
        saved.map_err(|_| anyhow!("{self} is damaged: {AGAIN}"))
    }

    pub async fn lock(&self) -> Result<Locked<'_>> {
        let (folder, path) = (self.folder.clone(), self.path.with_extension("lock"));
        let locking = tokio::task::spawn_blocking(move || {
            DirBuilder::new()
                .recursive(true)
                .mode(0o700)
                .create(folder)?;
            let lock = File::create(path)?;
            lock.lock().map(|()| lock)
        });
        let _lock = locking
            .await?
            .with_context(|| format!("cannot lock {self}"))?;
        Ok(Locked { file: self, _lock })
    }
}

impl Locked<'_> {
    pub fn write(&self, saved: &SavedLogin) -> Result<()> {
        let replace = || -> Result<File> {
            // It has the mode 0600.
            let mut new = tempfile::NamedTempFile::new_in(&self.file.folder)?;
            new.write_all(&serde_json::to_vec(saved)?)?;
            new.as_file().sync_all()?;
            Ok(new.persist(&self.file.path)?)
        };
        replace()
            .map(drop)
            .with_context(|| format!("cannot write {}", self.file))
    }

    pub fn remove(self) -> Result<()> {
        fs::remove_file(&self.file.path).with_context(|| format!("cannot remove {}", self.file))
    }
}

/// Returns the settings of a connection to these addresses: those of their login, or else the defaults.
pub fn settings(bootstrap: &str) -> Result<ClientFile> {
    let Some(file) = LoginFile::of(bootstrap).filter(LoginFile::exists) else {
        return Ok(ClientFile::default());
    };
    let SavedLogin {
        cluster_id, route, ..
    } = file.read()?;
    Ok(ClientFile {
        net: route.net()?,
        tokens: Some(Arc::new(SavedTokens { file, cluster_id })),
        ..ClientFile::default()
    })
}

#[derive(Debug)]
struct SavedTokens {
    file: LoginFile,
    cluster_id: Option<String>,
}

impl SavedTokens {
    fn read(&self) -> Result<SavedLogin> {
        let saved = self.file.read()?;
        ensure!(
            saved.cluster_id == self.cluster_id,
            "the saved token now belongs to another cluster"
        );
        Ok(saved)
    }

    async fn current(&self) -> Result<Secret> {
        let token = self.read()?.token;
        if token.is_fresh() {
            return Ok(token.value);
        }
        let locked = self.file.lock().await?;
        let mut saved = self.read()?;
        let (account, token) = (&saved.account, &saved.token);
        let is_valid = || token.is_younger(token.lifetime_ms);
        let Some(refresh) = token.refresh.as_ref().filter(|_| !token.is_fresh()) else {
            ensure!(is_valid(), "the token has expired: {AGAIN}");
            return Ok(saved.token.value);
        };
        // A command does not wait for retries while it can use the old token.
        let mut policy = RetryPolicy::default();
        if is_valid() {
            policy = policy.without_retries();
        }
        let refreshing = async {
            let provider = account.provider(policy).await?;
            provider.refresh(&account.client, refresh).await
        };
        match refreshing.await {
            Ok(tokens) => {
                saved.token = account.select(tokens)?;
                locked.write(&saved)?;
            }
            Err(error @ dlog_oidc::Error::Unavailable { .. }) => {
                ensure!(is_valid(), "the token has expired, and {error}");
            }
            Err(error) => return Err(anyhow!("{error}; {AGAIN}")),
        }
        Ok(saved.token.value)
    }
}

impl TokenSource for SavedTokens {
    fn token(&self) -> BoxFuture<'_, TokenResult> {
        Box::pin(async {
            self.current()
                .await
                .map_err(|error| format!("{error:#}").into())
        })
    }

    fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }
}
