//! `dlog login` and `dlog logout`: the sign-in of a person, with the device flow.
//!
//! Commands renew the stored token after half of its lifetime, and verify the brokers with the CA that was given at sign-in. They
//! do not send the token to a cluster that reports another id, which nodes do from 0.3.0 on.

use std::path::{PathBuf, absolute};
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use dlog_cli_common::connection::saved_login::{Account, LoginFile, Route, SavedLogin};
use dlog_cli_common::connection::{self, DEFAULT_BROKER, EXIT_CODES, NotFound, note};
use dlog_cli_common::paths;
use dlog_cli_common::text::read_secret;
use dlog_client::{Client, ClientConfig, ClientLogin};
use dlog_oidc::{ClientAuth, Provider, RetryPolicy, Tokens};
use dlog_security::UserName;
use dlog_security::sasl::Mechanism;
use kafka_protocol::messages::SaslHandshakeRequest;

use super::whoami;

const EXAMPLES: &str = "Examples:
  export DLOG_BOOTSTRAP=dlog.example:9092
  dlog login --issuer https://id.example/realms/company --client-id dlog-cli
  dlog topic list   # commands with the same --bootstrap, and without --command-config, use the token";

/// The cluster of a login.
#[derive(Args, Debug)]
pub struct ClusterArg {
    /// Brokers of the cluster, HOST:PORT, separated by commas.
    #[arg(short, long, visible_alias = "bootstrap-server", env = "DLOG_BOOTSTRAP", default_value = DEFAULT_BROKER)]
    bootstrap: String,
}

/// Options of `dlog login`.
#[derive(Args, Debug)]
#[command(after_help = format!("{EXAMPLES}\n\n{EXIT_CODES}"))]
pub struct LoginArgs {
    #[command(flatten)]
    cluster: ClusterArg,
    /// PEM file with the CA certificate of the brokers; by default the operating system's CAs are trusted.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    ca: Option<PathBuf>,
    /// Connect without TLS. This works only for brokers on this machine.
    #[arg(long, conflicts_with = "ca")]
    plaintext: bool,
    /// Issuer URL of the identity provider. Support for hosted identity providers is in preview.
    #[arg(long, value_name = "URL")]
    issuer: String,
    /// Full URL of the provider's discovery document, if it is not under the issuer URL.
    #[arg(long, value_name = "URL")]
    discovery_url: Option<String>,
    /// PEM file with the CA certificate of the identity provider.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    issuer_ca: Option<PathBuf>,
    /// A client of the provider that may use the device flow.
    #[arg(long, value_name = "ID")]
    client_id: String,
    /// File with the secret of that client. Only a few providers, such as Google, need one.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    client_secret_file: Option<PathBuf>,
    /// All scopes to ask for, separated by commas or spaces; by default openid, profile and email, and also
    /// offline_access and groups if the provider lists them.
    #[arg(long, value_delimiter = ',')]
    scope: Vec<String>,
    /// Audience to request for the access token. Some providers, such as Auth0, need it.
    #[arg(long)]
    audience: Option<String>,
    /// Send the ID token, for a provider whose access tokens the cluster cannot check.
    #[arg(long)]
    id_token: bool,
}

impl LoginArgs {
    fn account(&self) -> Result<Account> {
        let secret = self
            .client_secret_file
            .as_deref()
            .map(read_secret)
            .transpose();
        let secret = secret.map_err(|reason| anyhow!("--client-secret-file: {reason}"))?;
        Ok(Account {
            issuer: self.issuer.clone(),
            discovery_url: self.discovery_url.clone(),
            authorities: self.issuer_ca.as_ref().map(absolute).transpose()?,
            client: ClientAuth::Form {
                id: self.client_id.clone(),
                secret,
            },
            sends_id_token: self.id_token,
        })
    }

    fn route(&self) -> Result<Route> {
        if self.plaintext {
            return Ok(Route::Loopback);
        }
        Ok(Route::Tls {
            authorities: self.ca.as_ref().map(absolute).transpose()?,
        })
    }

    /// Lets the person confirm a code, and returns the tokens. The cluster's settings are unknown before authentication, so the
    /// default scopes include `groups` whether or not the cluster reads them.
    async fn authorize(&self, provider: &Provider, client: &ClientAuth) -> Result<Tokens> {
        let with_scope = async |scope: &str| {
            let audience = self.audience.as_deref();
            let request = provider.begin_device(client, scope, audience).await?;
            note(&format!(
                "open {} and confirm the code {}",
                request.address, request.user_code
            ));
            provider.finish_device(client, &request).await
        };
        if !self.scope.is_empty() {
            return Ok(with_scope(&self.scope.join(" ")).await?);
        }
        let mut scope = "openid profile email".to_owned();
        if provider.has_scope("offline_access") {
            scope.push_str(" offline_access");
        }
        if provider.has_scope("groups") {
            match with_scope(&format!("{scope} groups")).await {
                Err(error) if error.is_invalid_scope() => {
                    note(&format!("{error}; retrying without the scope groups"));
                }
                tokens => return Ok(tokens?),
            }
        }
        Ok(with_scope(&scope).await?)
    }
}

/// Checks that the cluster takes tokens, before the person opens a browser.
async fn check_cluster(config: ClientConfig) -> Result<()> {
    let handshake =
        SaslHandshakeRequest::default().with_mechanism(Mechanism::OAuthBearer.name().into());
    let asking = async {
        Client::connect(config)
            .await?
            .any()
            .await?
            .call(&handshake, 1)
            .await
    };
    let answer = asking
        .await
        .context("check --bootstrap, and --ca or --plaintext")?;
    ensure!(
        answer.error_code == 0,
        "this port accepts no tokens: it needs SASL, and OAUTHBEARER in sasl.enabled.mechanisms"
    );
    Ok(())
}

/// Runs `dlog login`. It saves only a token that the cluster has accepted.
pub fn run(arguments: LoginArgs) -> Result<ExitCode> {
    connection::run(async move {
        let (account, route, bootstrap) = (
            arguments.account()?,
            arguments.route()?,
            &arguments.cluster.bootstrap,
        );
        let file = LoginFile::of(bootstrap).context("there is no home directory for the token")?;
        let mut config = ClientConfig {
            net: route.net()?,
            ..ClientConfig::new(bootstrap)
        };
        check_cluster(config.clone()).await?;

        let provider = account.provider(RetryPolicy::default()).await?;
        let token = account.select(arguments.authorize(&provider, &account.client).await?)?;

        // The token names the user.
        config.login = Some(ClientLogin::new(
            Mechanism::OAuthBearer,
            UserName::new("token")?,
            token.value.clone(),
        ));
        let client = Client::connect(config).await?;
        let cluster_id = client.cluster().await?.id;
        // Other brokers do not know this request.
        drop(whoami::show(&client, false).await);
        if token.refresh.is_none() {
            note("the provider has sent no refresh token: sign in again when this token expires");
        }
        file.lock().await?.write(&SavedLogin {
            cluster_id,
            route,
            account,
            token,
        })?;
        note(&format!(
            "signed in: commands with --bootstrap {bootstrap} use the token in {file}"
        ));
        if std::env::var_os("DLOG_COMMAND_CONFIG").is_some() {
            note("DLOG_COMMAND_CONFIG takes precedence over this token: unset it");
        }
        Ok(ExitCode::SUCCESS)
    })
}

/// Runs `dlog logout`.
pub fn log_out(ClusterArg { bootstrap }: &ClusterArg) -> Result<ExitCode> {
    connection::run(async {
        let file = LoginFile::of(bootstrap).filter(LoginFile::exists);
        let file =
            file.ok_or_else(|| NotFound(format!("there is no saved token for {bootstrap}")))?;
        let locked = file.lock().await?;
        let saved = file.read();
        locked.remove()?;
        note(&format!("removed the token for {bootstrap}"));
        if let Ok(SavedLogin { account, token, .. }) = saved
            && let Some(refresh) = &token.refresh
            && let Err(error) = async {
                account
                    .provider(RetryPolicy::default())
                    .await?
                    .revoke(&account.client, refresh)
                    .await
            }
            .await
        {
            note(&format!("the refresh token is not revoked: {error}"));
        }
        Ok(ExitCode::SUCCESS)
    })
}
