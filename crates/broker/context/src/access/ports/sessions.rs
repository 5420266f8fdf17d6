//! The sessions of the console on this node. [`dlog_security::session`] has their rules.
//!
//! *A login needs no controller.* Until the metadata have the public key, only this process accepts the session.

use std::sync::Arc;
use std::time::Duration;

use dlog_broker_cluster::{Command, PeerAnswer, SecurityChange};
use dlog_env::task::boxed;
use dlog_metadata::configs::broker::SecurityValues;
use dlog_metadata::session_keys;
use dlog_security::profile::digest_of;
use dlog_security::session::{
    OwnKeys, Session, SessionKey, SessionProfile, Sessions, TokenSession,
};
use dlog_security::{Identity, Profile, Proof, Secret};
use parking_lot::Mutex;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::access::tokens::check_identity;
use crate::state::BrokerState;

/// Longest wait of a login until the other nodes have a new key.
const SPREAD_TIMEOUT: Duration = Duration::from_secs(3);

/// The first pause between two attempts to store a key. It doubles up to [`MAX_RETRY_PAUSE`].
const FIRST_RETRY_PAUSE: Duration = Duration::from_millis(100);
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Begins and checks sessions.
#[derive(Default)]
pub(super) struct NodeSessions(Mutex<Keys>);

#[derive(Default)]
struct Keys {
    own: OwnKeys,
    /// Cancelled when logins no longer wait for the last key to reach the other nodes.
    spread: CancellationToken,
}

impl NodeSessions {
    /// Begins a session; see [`Sessions::begin`].
    pub(super) async fn begin(
        &self,
        state: &Arc<BrokerState>,
        identity: &Identity,
        is_sign_on: bool,
    ) -> Option<Session> {
        let (login, profile) = (&identity.login, SessionProfile::of(&identity.profile));
        if matches!(profile, SessionProfile::Digest(_)) {
            state.profiles.keep(identity.profile.clone());
        }
        let token = matches!(login.proof, Proof::Token { .. }).then(|| TokenSession {
            profile,
            rules: rules(&state.settings().security, is_sign_on),
            is_sign_on,
        });
        let (session, spread) = {
            // The lock comes first, so that the keys never see older metadata or an earlier time.
            let mut keys = self.0.lock();
            let (image, now_ms) = (state.image(), state.now_ms());
            let (cluster_id, users) = (&state.identity.cluster_id, &image.security().users);
            if let Some(key) = keys.own.rotate(users, &state.random.bytes(), now_ms) {
                let login_secret = users.login_secret().clone();
                keys.spread = publish(state.clone(), key, login_secret);
            }
            let session =
                Sessions { cluster_id, users }.begin_with(login, token, &keys.own, now_ms);
            (session, keys.spread.clone())
        };
        if timeout(SPREAD_TIMEOUT, spread.cancelled()).await.is_err() {
            spread.cancel();
        }
        session
    }

    /// The login of a cookie, if its session is valid.
    pub(super) async fn check(
        &self,
        state: &Arc<BrokerState>,
        cookie: &Secret,
    ) -> Option<Identity> {
        let image = state.image();
        let (cluster_id, users) = (&state.identity.cluster_id, &image.security().users);
        let expiry_ms = |public: &str| {
            let stored = session_keys::expiry_ms(&image, public);
            stored.or_else(|| self.0.lock().own.expiry_ms(users, public))
        };
        let (login, token) =
            Sessions { cluster_id, users }.open(cookie, expiry_ms, state.now_ms())?;
        if !matches!(login.proof, Proof::Token { .. }) {
            return Some(login.into());
        }
        let settings = state.settings().clone();
        let values = &settings.security;
        let is_sign_on = token.as_ref().is_some_and(|it| it.is_sign_on);
        if !is_sign_on && !state.tokens.accepts(&state.node, &login).await {
            return None;
        }
        let profile = match token {
            // An earlier release has begun the session, and has read no groups.
            None if values.groups_claim().is_none() => Profile::of_unknown_groups(),
            Some(token) if token.rules == rules(values, is_sign_on) => match token.profile {
                SessionProfile::Inline(profile) => profile,
                SessionProfile::Digest(digest) => {
                    state.profiles.find(&state.cluster, &digest).await?
                }
            },
            _ => return None,
        };
        let identity = Identity { login, profile };
        check_identity(&settings, &image, &identity).ok()?;
        Some(identity)
    }
}

/// Returns [`TokenSession::rules`].
fn rules(values: &SecurityValues, is_sign_on: bool) -> String {
    let mut settings = vec![values.groups_claim()];
    if is_sign_on {
        settings.extend([
            values.console_oidc_issuer.as_deref(),
            values.console_oidc_client_id.as_deref(),
            Some(&values.sasl_oauthbearer_sub_claim_name),
            Some(&values.dlog_oauthbearer_user_prefix),
        ]);
    }
    digest_of(settings.into_iter().map(Option::unwrap_or_default))
}

/// Begins to store a key in the metadata. The result is cancelled when the other nodes have the key, or the cluster refuses it.
fn publish(state: Arc<BrokerState>, key: SessionKey, login_secret: Secret) -> CancellationToken {
    let spread = CancellationToken::new();
    let (runtime, done) = (state.runtime.clone(), spread.clone());
    runtime.spawn(boxed(async move {
        let storing = store(&state, &key, &login_secret, &done);
        state.stopping.run_until_cancelled(storing).await;
        done.cancel();
    }));
    spread
}

/// Repeats the command until it succeeds, or the key is void. A controller of an earlier release does not know the command.
async fn store(
    state: &BrokerState,
    key: &SessionKey,
    login_secret: &Secret,
    spread: &CancellationToken,
) {
    let (cluster, mut pause) = (&state.cluster, FIRST_RETRY_PAUSE);
    let is_current = || state.image().security().users.login_secret() == login_secret;
    while is_current() && state.now_ms() < key.expires_ms {
        let command = Command::ChangeSecurity(SecurityChange::AddSessionKey {
            key: key.clone(),
            now_ms: state.now_ms(),
        });
        match cluster.try_submit(&command).await {
            PeerAnswer::Done { index, .. } => {
                cluster.controller.applied(index).await;
                return cluster.until_spread().await;
            }
            PeerAnswer::Refused { .. } => spread.cancel(),
            _ => {}
        }
        sleep(pause).await;
        pause = MAX_RETRY_PAUSE.min(pause * 2);
    }
}
