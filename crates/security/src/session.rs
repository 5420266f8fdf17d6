//! Sessions of the console: a login, signed, in a cookie. Servers keep no state for them.
//!
//! Invariants: a session is valid on all nodes of its cluster, and on no other cluster. It ends after [`SESSION_MS`], with its
//! token, or when its password is changed or removed.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::hmac;
use serde::{Deserialize, Serialize};

use crate::principal::UserName;
use crate::scram::ScramMechanism;
use crate::secret::Secret;
use crate::users::{Login, Proof, Users};

/// The longest time of a session: 8 hours.
pub const SESSION_MS: i64 = 8 * 60 * 60 * 1000;

/// A session that has begun.
#[derive(Clone, Debug)]
pub struct Session {
    /// The value of the cookie.
    pub cookie: Secret,
    /// When it ends, Unix ms.
    pub ends_ms: i64,
}

/// The readable part of a cookie.
#[derive(Serialize, Deserialize)]
struct Claims {
    user: UserName,
    /// The credential of a password: mechanism and number. `None` for a token.
    credential: Option<(ScramMechanism, u64)>,
    ends_ms: i64,
}

/// Signs and checks the sessions of a cluster.
pub struct Sessions<'a> {
    users: &'a Users,
    key: hmac::Key,
}

impl<'a> Sessions<'a> {
    /// The sessions of a cluster. It has no secret before its first user with a password. `own_secret` then takes its place, so
    /// that a session is valid in one process only.
    #[must_use]
    pub fn new(cluster_id: &str, users: &'a Users, own_secret: &Secret) -> Self {
        let shared = Some(users.login_secret()).filter(|it| !it.expose().is_empty());
        let secret = hmac::Key::new(hmac::HMAC_SHA256, shared.unwrap_or(own_secret).expose());
        // Strangers see salts that are derived from the same secret. Their input begins with the name of a mechanism.
        let key = hmac::sign(&secret, format!("session {cluster_id}").as_bytes());
        Self {
            users,
            key: hmac::Key::new(hmac::HMAC_SHA256, key.as_ref()),
        }
    }

    /// Begins a session. Returns `None` for a certificate, which comes with each request, and for a removed user.
    #[must_use]
    pub fn begin(&self, login: &Login, now_ms: i64) -> Option<Session> {
        let latest_ms = now_ms.saturating_add(SESSION_MS);
        let (credential, ends_ms) = match login.proof {
            Proof::Password { mechanism, number } => (Some((mechanism, number)), latest_ms),
            Proof::Token { ends_ms } => (None, ends_ms.min(latest_ms)),
            Proof::Certificate => return None,
        };
        let claims = Claims {
            user: login.user.clone(),
            credential,
            ends_ms,
        };
        let text = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&claims).ok()?);
        let tag = hmac::sign(&self.key, self.signed(&text, &claims)?.expose());
        let cookie = format!("{text}.{}", URL_SAFE_NO_PAD.encode(tag));
        Some(Session {
            cookie: Secret::new(cookie.into_bytes()),
            ends_ms,
        })
    }

    /// The login of a cookie, if its session is valid.
    #[must_use]
    pub fn check(&self, cookie: &Secret, now_ms: i64) -> Option<Login> {
        let (text, tag) = str::from_utf8(cookie.expose()).ok()?.split_once('.')?;
        let claims: Claims = serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok()?;
        let tag = URL_SAFE_NO_PAD.decode(tag).ok()?;
        hmac::verify(&self.key, self.signed(text, &claims)?.expose(), &tag).ok()?;
        let ends_ms = claims.ends_ms;
        let proof = match claims.credential {
            Some((mechanism, number)) => Proof::Password { mechanism, number },
            None => Proof::Token { ends_ms },
        };
        let user = claims.user;
        (now_ms < ends_ms).then_some(Login { user, proof })
    }

    /// The bytes that the signature covers: the claims, and the current hash of the password.
    fn signed(&self, text: &str, claims: &Claims) -> Option<Secret> {
        let hash = match claims.credential {
            Some((mechanism, number)) => {
                let found = self.users.get(&claims.user, mechanism);
                let found = found.filter(|found| found.number == number)?;
                found.credential.stored_key.expose()
            }
            None => &[],
        };
        Some(Secret::new([text.as_bytes(), b".", hash].concat()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{Credential, Iterations};

    const MECHANISM: ScramMechanism = ScramMechanism::ALL[0];

    fn users(password_hash: &str) -> Users {
        let credential = Credential {
            mechanism: MECHANISM,
            iterations: Iterations::MIN,
            salt: vec![1],
            stored_key: password_hash.into(),
            server_key: "server".into(),
        };
        let mut users = Users::default();
        users.set_login_secret("shared".into());
        users.set(UserName::new("ann").unwrap(), credential, 7);
        users
    }

    fn login(proof: Proof) -> Login {
        let user = UserName::new("ann").unwrap();
        Login { user, proof }
    }

    #[test]
    fn a_session_is_valid_on_other_nodes_until_its_end_or_a_new_password() {
        let (old, new, none) = (users("old"), users("new"), Users::default());
        let login = login(Proof::Password {
            mechanism: MECHANISM,
            number: 7,
        });
        let here = Sessions::new("c", &old, &"node 1".into());
        let cookie = here.begin(&login, 0).unwrap().cookie;
        let check = |cluster, users, now_ms| {
            Sessions::new(cluster, users, &"node 2".into()).check(&cookie, now_ms)
        };
        assert_eq!(check("c", &old, SESSION_MS - 1), Some(login));
        assert_eq!(check("c", &old, SESSION_MS), None);
        assert_eq!(check("other", &old, 0), None);
        assert_eq!(check("c", &new, 0), None);
        assert_eq!(check("c", &none, 0), None);
    }

    #[test]
    fn a_session_ends_with_its_token_and_needs_a_secret() {
        let users = Users::default();
        let here = Sessions::new("c", &users, &"node 1".into());
        let session = here.begin(&login(Proof::Token { ends_ms: 50 }), 0).unwrap();
        assert!(here.check(&session.cookie, 49).is_some());
        assert!(here.check(&session.cookie, 50).is_none());
        let there = Sessions::new("c", &users, &"node 2".into());
        assert!(there.check(&session.cookie, 0).is_none());
    }

    #[test]
    fn each_changed_or_cut_cookie_is_refused() {
        let users = users("old");
        let sessions = Sessions::new("c", &users, &"own".into());
        let login = login(Proof::Token { ends_ms: 50 });
        let cookie = sessions.begin(&login, 0).unwrap().cookie;
        for at in 0..cookie.expose().len() {
            let mut changed = cookie.expose().to_vec();
            changed[at] ^= 1;
            assert_eq!(sessions.check(&Secret::new(changed), 0), None, "{at}");
            let cut = Secret::new(cookie.expose()[..at].to_vec());
            assert_eq!(sessions.check(&cut, 0), None, "{at}");
        }
    }
}
