//! Sessions of the console: a login, signed, in a cookie.
//!
//! Each node signs with an Ed25519 key of its own, and the metadata have the public keys of all nodes.
//!
//! # Invariants
//! - A private key exists only in the memory of one process. So no backup and no disk can sign a session.
//! - A key signs for [`SIGNING_MS`], and expires [`SESSION_MS`] later.
//! - A signature covers the cluster id, the login secret and the hash of the password. A change of one of them ends the session.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{ED25519, Ed25519KeyPair, KeyPair as _, UnparsedPublicKey};
use serde::{Deserialize, Serialize};

use crate::oauth::KeyFingerprint;
use crate::principal::UserName;
use crate::profile::Profile;
use crate::scram::ScramMechanism;
use crate::secret::Secret;
use crate::users::{Login, Proof, Users};

/// The longest time of a session: 8 hours.
pub const SESSION_MS: i64 = 8 * 60 * 60 * 1000;

/// The time in which one key signs new sessions: 1 hour.
pub const SIGNING_MS: i64 = 60 * 60 * 1000;

/// A session that has begun.
#[derive(Clone, Debug)]
pub struct Session {
    /// The value of the cookie.
    pub cookie: Secret,
    /// When it ends, Unix ms.
    pub ends_ms: i64,
}

/// A public key that checks sessions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionKey {
    /// The key in Base64 for URLs.
    pub public: String,
    /// The time from which its sessions are refused, Unix ms.
    pub expires_ms: i64,
}

/// The keys that one process has made.
#[derive(Default)]
pub struct OwnKeys {
    /// The login secret at the time when the keys were made. They are void under another one.
    login_secret: Secret,
    /// The private half of the last key in `keys`, and the time when it was made.
    signing: Option<(Ed25519KeyPair, i64)>,
    keys: Vec<SessionKey>,
}

impl OwnKeys {
    /// Makes a key from a random seed, unless the last key may still sign. Returns the new key, which the other nodes need.
    pub fn rotate(&mut self, users: &Users, seed: &[u8; 32], now_ms: i64) -> Option<SessionKey> {
        if self.login_secret != *users.login_secret() {
            *self = Self {
                login_secret: users.login_secret().clone(),
                ..Self::default()
            };
        }
        if let Some((_, made_ms)) = self.signing
            && (made_ms..made_ms.saturating_add(SIGNING_MS)).contains(&now_ms)
        {
            return None;
        }
        // Each seed of this length is valid.
        let pair = Ed25519KeyPair::from_seed_unchecked(seed).ok()?;
        let key = SessionKey {
            public: URL_SAFE_NO_PAD.encode(pair.public_key()),
            expires_ms: now_ms.saturating_add(SIGNING_MS + SESSION_MS),
        };
        self.signing = Some((pair, now_ms));
        self.keys.retain(|key| now_ms < key.expires_ms);
        self.keys.push(key.clone());
        Some(key)
    }

    /// The expiry of a key, if this process made it under the current login secret.
    #[must_use]
    pub fn expiry_ms(&self, users: &Users, public: &str) -> Option<i64> {
        let key = self.keys.iter().find(|key| key.public == public)?;
        (self.login_secret == *users.login_secret()).then_some(key.expires_ms)
    }
}

/// Largest profile that a cookie has itself, in bytes of JSON. By default nginx passes only 4 KiB of headers in an answer.
const MAX_INLINE_BYTES: usize = 400;

/// The profile of a session.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionProfile {
    /// The cookie has the profile.
    Inline(Profile),
    /// The cookie has its [`Profile::digest`], and the nodes keep the profile.
    Digest(String),
}

impl SessionProfile {
    /// Returns the form that fits into a cookie.
    #[must_use]
    pub fn of(profile: &Profile) -> Self {
        match serde_json::to_vec(profile) {
            Ok(json) if json.len() <= MAX_INLINE_BYTES => Self::Inline(profile.clone()),
            _ => Self::Digest(profile.digest()),
        }
    }
}

/// The further content of a session that began with a token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSession {
    /// The groups and the person.
    pub profile: SessionProfile,
    /// A digest of the settings with which the token was read. The session is void under other settings.
    pub rules: String,
    /// Whether the token is the ID token of a sign-on.
    pub is_sign_on: bool,
}

/// The readable part of a cookie.
#[derive(Serialize, Deserialize)]
struct Claims {
    user: UserName,
    origin: Origin,
    ends_ms: i64,
    /// The public key that checks the signature.
    key: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    token: Option<TokenSession>,
}

/// The login with which a session began.
#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Origin {
    /// The mechanism and the number of a credential.
    Password(ScramMechanism, u64),
    /// The key of the identity provider that signed the token.
    Token(KeyFingerprint),
}

/// Signs and checks the sessions of a cluster.
pub struct Sessions<'a> {
    /// The id of the cluster.
    pub cluster_id: &'a str,
    /// Its users.
    pub users: &'a Users,
}

impl Sessions<'_> {
    /// Begins a session with the last key of [`OwnKeys::rotate`]. Returns `None` for a certificate, which comes with each request,
    /// and for a removed user.
    #[must_use]
    pub fn begin(&self, login: &Login, own: &OwnKeys, now_ms: i64) -> Option<Session> {
        self.begin_with(login, None, own, now_ms)
    }

    /// As [`Self::begin`], with the further content of a token.
    #[must_use]
    pub fn begin_with(
        &self,
        login: &Login,
        token: Option<TokenSession>,
        own: &OwnKeys,
        now_ms: i64,
    ) -> Option<Session> {
        let ((pair, _), key) = own.signing.as_ref().zip(own.keys.last())?;
        let latest_ms = now_ms.saturating_add(SESSION_MS);
        let (origin, ends_ms) = match login.proof {
            Proof::Password { mechanism, number } => {
                (Origin::Password(mechanism, number), latest_ms)
            }
            Proof::Token { ends_ms, signer } => (Origin::Token(signer), ends_ms.min(latest_ms)),
            Proof::Certificate => return None,
        };
        let claims = Claims {
            user: login.user.clone(),
            origin,
            ends_ms,
            key: key.public.clone(),
            token,
        };
        let text = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&claims).ok()?);
        let signature = pair.sign(self.signed(&text, &claims)?.expose());
        let cookie = format!("{text}.{}", URL_SAFE_NO_PAD.encode(signature));
        Some(Session {
            cookie: Secret::new(cookie.into_bytes()),
            ends_ms,
        })
    }

    /// The login of a cookie, if its session is valid. `expiry_ms` returns the expiry of a public key of this cluster, and `None`
    /// for all other keys. The caller checks that the identity provider still has the signer of a token.
    #[must_use]
    pub fn check(
        &self,
        cookie: &Secret,
        expiry_ms: impl FnOnce(&str) -> Option<i64>,
        now_ms: i64,
    ) -> Option<Login> {
        self.open(cookie, expiry_ms, now_ms).map(|(login, _)| login)
    }

    /// As [`Self::check`], with the further content of a token.
    #[must_use]
    pub fn open(
        &self,
        cookie: &Secret,
        expiry_ms: impl FnOnce(&str) -> Option<i64>,
        now_ms: i64,
    ) -> Option<(Login, Option<TokenSession>)> {
        let decode = |text: &str| URL_SAFE_NO_PAD.decode(text).ok();
        let (text, signature) = str::from_utf8(cookie.expose()).ok()?.split_once('.')?;
        let claims: Claims = serde_json::from_slice(&decode(text)?).ok()?;
        let ends_ms = claims.ends_ms.min(expiry_ms(&claims.key)?);
        let key = UnparsedPublicKey::new(&ED25519, decode(&claims.key)?);
        let signed = self.signed(text, &claims)?;
        key.verify(signed.expose(), &decode(signature)?).ok()?;
        let proof = match claims.origin {
            Origin::Password(mechanism, number) => Proof::Password { mechanism, number },
            Origin::Token(signer) => Proof::Token { ends_ms, signer },
        };
        let user = claims.user;
        (now_ms < ends_ms).then_some((Login { user, proof }, claims.token))
    }

    /// The bytes that the signature covers.
    fn signed(&self, text: &str, claims: &Claims) -> Option<Secret> {
        let hash = match claims.origin {
            Origin::Password(mechanism, number) => {
                let found = self.users.get(&claims.user, mechanism);
                let found = found.filter(|found| found.number == number)?;
                Some(&found.credential.stored_key)
            }
            Origin::Token(_) => None,
        };
        let signed = (text, self.cluster_id, self.users.login_secret(), hash);
        serde_json::to_vec(&signed).ok().map(Secret::new)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::{Credential, Iterations};

    const MECHANISM: ScramMechanism = ScramMechanism::ALL[0];
    const PASSWORD: Proof = Proof::Password {
        mechanism: MECHANISM,
        number: 7,
    };

    fn users(login_secret: &str, password_hash: &str) -> Users {
        let credential = Credential {
            mechanism: MECHANISM,
            iterations: Iterations::MIN,
            salt: vec![1],
            stored_key: password_hash.into(),
            server_key: "server".into(),
        };
        let mut users = Users::default();
        users.set_login_secret(login_secret.into());
        users.set(UserName::new("ann").unwrap(), credential, 7);
        users
    }

    fn login(proof: Proof) -> Login {
        let user = UserName::new("ann").unwrap();
        Login { user, proof }
    }

    /// A session that a new process begins at the time 0, and its key.
    fn begin(users: &Users, proof: Proof, seed: u8) -> (Secret, SessionKey) {
        let (mut own, cluster_id) = (OwnKeys::default(), "c");
        let key = own.rotate(users, &[seed; 32], 0).unwrap();
        let session = Sessions { cluster_id, users }.begin(&login(proof), &own, 0);
        (session.unwrap().cookie, key)
    }

    fn check(
        (cluster_id, users): (&str, &Users),
        cookie: &Secret,
        key: &SessionKey,
        now_ms: i64,
    ) -> Option<Login> {
        let expiry_ms = |public: &str| (public == key.public).then_some(key.expires_ms);
        Sessions { cluster_id, users }.check(cookie, expiry_ms, now_ms)
    }

    #[test]
    fn a_session_is_valid_until_its_end_a_new_password_or_a_new_login_secret() {
        let now = users("secret", "hash");
        let (cookie, key) = begin(&now, PASSWORD, 1);
        let check = |cluster, users: &Users, ms| check((cluster, users), &cookie, &key, ms);
        assert_eq!(check("c", &now, SESSION_MS - 1), Some(login(PASSWORD)));
        assert_eq!(check("c", &now, SESSION_MS), None);
        assert_eq!(check("other", &now, 0), None);
        assert_eq!(check("c", &users("secret", "new"), 0), None);
        assert_eq!(check("c", &users("new", "hash"), 0), None);
        assert_eq!(check("c", &Users::default(), 0), None);
    }

    #[test]
    fn all_of_the_metadata_do_not_suffice_to_sign() {
        let users = users("secret", "hash");
        let ((_, key), (foreign, _)) = (begin(&users, PASSWORD, 1), begin(&users, PASSWORD, 2));
        assert_eq!(check(("c", &users), &foreign, &key, 0), None);
    }

    #[test]
    fn a_session_ends_with_its_token_and_with_its_key() {
        let users = Users::default();
        let token = Proof::Token {
            ends_ms: 50,
            signer: KeyFingerprint([3; 16]),
        };
        let (cookie, mut key) = begin(&users, token, 1);
        assert_eq!(check(("c", &users), &cookie, &key, 49), Some(login(token)));
        assert_eq!(check(("c", &users), &cookie, &key, 50), None);
        key.expires_ms = 49;
        assert_eq!(check(("c", &users), &cookie, &key, 49), None);
    }

    #[test]
    fn a_key_signs_for_an_hour_and_outlives_its_last_session() {
        let (old, new) = (users("old", "hash"), users("new", "hash"));
        let mut own = OwnKeys::default();
        let first = own.rotate(&old, &[1; 32], 0).unwrap();
        assert_eq!(own.rotate(&old, &[2; 32], SIGNING_MS - 1), None);
        let second = own.rotate(&old, &[2; 32], SIGNING_MS).unwrap();
        let last_end_ms = SIGNING_MS + SESSION_MS;
        assert_eq!(own.expiry_ms(&old, &first.public), Some(last_end_ms));
        assert!(own.rotate(&old, &[3; 32], last_end_ms).is_some());
        assert_eq!(own.expiry_ms(&old, &first.public), None);
        assert!(own.expiry_ms(&old, &second.public).is_some());

        assert_eq!(own.expiry_ms(&new, &second.public), None);
        assert!(own.rotate(&new, &[4; 32], last_end_ms).is_some());
        assert_eq!(own.expiry_ms(&new, &second.public), None);
        // The clock went back.
        assert!(own.rotate(&new, &[5; 32], 0).is_some());
    }

    #[test]
    fn each_changed_or_cut_cookie_is_refused() {
        let users = users("secret", "hash");
        let (cookie, key) = begin(&users, PASSWORD, 1);
        for at in 0..cookie.expose().len() {
            let mut changed = cookie.expose().to_vec();
            changed[at] ^= 1;
            for wrong in [changed, cookie.expose()[..at].to_vec()] {
                let found = check(("c", &users), &Secret::new(wrong), &key, 0);
                assert_eq!(found, None, "{at}");
            }
        }
    }
}
