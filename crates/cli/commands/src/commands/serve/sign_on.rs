//! The settings and the sessions of this node, as the console's sign-on sees them.

use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use dlog_broker_context::BrokerState;
use dlog_broker_context::access::PortLogins;
use dlog_cli_common::text::read_secret;
use dlog_console::{Answer, SignOnNode};
use dlog_metadata::configs::broker::SecurityValues;
use dlog_oidc::{ProviderCache, SignOn, TokenRules};
use dlog_security::Identity;
use dlog_security::session::Session;

pub(super) struct NodeSignOn {
    pub(super) broker: Arc<BrokerState>,
    pub(super) logins: PortLogins,
    pub(super) cache: Arc<ProviderCache>,
}

impl SignOnNode for NodeSignOn {
    fn console_url(&self) -> String {
        let url = self
            .broker
            .settings()
            .server
            .console_url
            .clone()
            .unwrap_or_default();
        format!("{}/", url.trim_end_matches('/'))
    }

    fn settings(&self) -> Answer<'_, Result<SignOn, String>> {
        Box::pin(async {
            // The server accepts only complete settings.
            let settings = self.broker.settings().clone();
            let values = settings.security.clone();
            let groups_claim = values.groups_claim().map(str::to_owned);
            let file = PathBuf::from(values.console_oidc_client_secret_file.unwrap_or_default());
            let secret = tokio::task::spawn_blocking(move || read_secret(&file)).await;
            let secret = secret.unwrap_or_else(|error| Err(error.to_string()));
            Ok(SignOn {
                issuer: values.console_oidc_issuer.unwrap_or_default(),
                discovery_url: settings.tokens.console_oidc_discovery_url.clone(),
                authorities: values.dlog_oauthbearer_jwks_ca_file.map(PathBuf::from),
                client_id: values.console_oidc_client_id.unwrap_or_default(),
                client_secret: secret.map_err(|reason| {
                    format!("console.oidc.client.secret.file cannot be used: {reason}")
                })?,
                console_url: self.console_url(),
                scopes: values.console_oidc_scopes,
                has_default_scopes: !settings
                    .given
                    .contains_key(SecurityValues::console_oidc_scopes.name),
                recheck_ms: values.console_oidc_recheck_ms,
                rules: TokenRules {
                    user_claim: values.sasl_oauthbearer_sub_claim_name,
                    user_prefix: values.dlog_oauthbearer_user_prefix,
                    groups_claim,
                    needs_groups: values.dlog_oauthbearer_groups_required
                        || self.broker.image().security().acls.denies_groups(),
                    clock_skew_s: values.sasl_oauthbearer_clock_skew_seconds,
                },
                cluster_id: self.broker.identity.cluster_id.clone(),
                login_secret: self.broker.image().security().users.login_secret().clone(),
                cache: self.cache.clone(),
                clock: dlog_storage::system_time_ms,
            })
        })
    }

    fn begin<'a>(
        &'a self,
        identity: &'a Identity,
        first_from: Option<IpAddr>,
    ) -> Answer<'a, Result<Session, &'static str>> {
        Box::pin(self.logins.begin_sign_on(identity, first_from))
    }

    fn log_failure(&self, host: IpAddr, reason: &str) {
        self.broker.metrics.login(false);
        self.logins.log_failure(host, reason);
    }
}
