//! The user database: SCRAM credentials by user and mechanism. It serves all mechanisms with passwords.

use rpds::RedBlackTreeMapSync;

use crate::oauth::KeyFingerprint;
use crate::principal::UserName;
use crate::sasl::Failure;
use crate::scram::{Credential, ScramMechanism};
use crate::secret::Secret;

/// All users with a password. Copies are cheap.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Users {
    credentials: RedBlackTreeMapSync<(UserName, ScramMechanism), UserCredential>,
    login_secret: Secret,
}

/// A credential in the database.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UserCredential {
    /// The credential.
    pub credential: Credential,
    /// A number that no other credential has ever had. A changed credential keeps its number.
    pub number: u64,
}

/// A successful login. It remains valid while [`Users::is_valid`] returns `true`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    /// The user.
    pub user: UserName,
    /// What the client has shown.
    pub proof: Proof,
}

/// What a client has shown to log in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Proof {
    /// A password.
    Password {
        /// The mechanism of the credential that was used.
        mechanism: ScramMechanism,
        /// The number of that credential.
        number: u64,
    },
    /// A token, which needs no credential.
    Token {
        /// When it ends, in Unix ms.
        ends_ms: i64,
        /// The key of the identity provider that signed it.
        signer: KeyFingerprint,
    },
    /// A certificate, which needs no credential either.
    Certificate,
}

impl Login {
    /// The rest of the token's time; `None` without a token.
    #[must_use]
    pub fn rest_ms(&self, now_ms: i64) -> Option<i64> {
        match self.proof {
            Proof::Password { .. } | Proof::Certificate => None,
            Proof::Token { ends_ms, .. } => Some(ends_ms.saturating_sub(now_ms)),
        }
    }
}

impl Users {
    /// Adds or changes a credential. `number` is the number of a new credential, and must never have been used before.
    pub fn set(&mut self, user: UserName, credential: Credential, number: u64) {
        let key = (user, credential.mechanism);
        let number = self.credentials.get(&key).map_or(number, |old| old.number);
        self.credentials
            .insert_mut(key, UserCredential { credential, number });
    }

    /// Removes a credential. Returns whether it existed.
    pub fn remove(&mut self, user: &UserName, mechanism: ScramMechanism) -> bool {
        self.credentials.remove_mut(&(user.clone(), mechanism))
    }

    /// The credential of a user for one mechanism.
    #[must_use]
    pub fn get(&self, user: &UserName, mechanism: ScramMechanism) -> Option<&UserCredential> {
        self.credentials.get(&(user.clone(), mechanism))
    }

    /// Whether the user has a credential for any mechanism.
    #[must_use]
    pub fn contains(&self, user: &UserName) -> bool {
        ScramMechanism::ALL
            .iter()
            .any(|&mechanism| self.get(user, mechanism).is_some())
    }

    /// All credentials with their users, sorted by user and mechanism.
    pub fn iter(&self) -> impl Iterator<Item = (&UserName, &UserCredential)> {
        self.credentials
            .iter()
            .map(|((user, _), credential)| (user, credential))
    }

    /// Whether the credential of a login still exists, if it used one. A login becomes invalid when the credential is removed, even if
    /// the user gets a new one. A changed password does not end it.
    ///
    /// A user can be removed during a login, so a session must be checked after it has begun.
    #[must_use]
    pub fn is_valid(&self, login: &Login) -> bool {
        match login.proof {
            Proof::Password { mechanism, number } => self
                .get(&login.user, mechanism)
                .is_some_and(|found| found.number == number),
            Proof::Token { .. } | Proof::Certificate => true,
        }
    }

    /// Sets the secret from which the salts of unknown users are derived. It needs 32 random bytes and must be the same
    /// on all nodes. A new secret ends all [sessions](crate::session).
    pub fn set_login_secret(&mut self, secret: Secret) {
        self.login_secret = secret;
    }

    /// The secret from which the salts of unknown users are derived; empty until it is set.
    #[must_use]
    pub fn login_secret(&self) -> &Secret {
        &self.login_secret
    }

    /// The credential to check a login with.
    pub(crate) fn candidate(&self, user: UserName, mechanism: ScramMechanism) -> Candidate {
        // Made for each user, so that known and unknown users take the same time.
        let decoy = Credential::decoy(mechanism, &self.login_secret, &user);
        let found = self.get(&user, mechanism);
        Candidate {
            credential: found.map_or(decoy, |found| found.credential.clone()),
            number: found.map(|found| found.number),
            user,
        }
    }
}

/// A login before the proof of its password.
#[derive(Debug)]
pub(crate) struct Candidate {
    user: UserName,
    /// The credential of the user. For an unknown user, one that fits no password.
    pub(crate) credential: Credential,
    /// The number of the credential; `None` for an unknown user.
    number: Option<u64>,
}

impl Candidate {
    pub(crate) fn user(&self) -> &UserName {
        &self.user
    }

    /// Ends the login. `sasl_mechanism` is the mechanism that the client chose.
    pub(crate) fn finish(self, proven: bool, sasl_mechanism: &str) -> Result<Login, Failure> {
        let (user, mechanism) = (self.user, self.credential.mechanism);
        match self.number {
            Some(number) if proven => Ok(Login {
                user,
                proof: Proof::Password { mechanism, number },
            }),
            Some(_) => {
                let cause = format!("the password of the user `{user}` is wrong");
                Err(Failure::denied(sasl_mechanism, cause))
            }
            None => {
                let cause = format!(
                    "the user `{user}` has no credential for {}",
                    mechanism.name()
                );
                Err(Failure::denied(sasl_mechanism, cause))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scram::Iterations;

    #[test]
    fn a_login_ends_with_its_credential() {
        let credential = |password: &str| {
            let (mechanism, password) = (ScramMechanism::Sha256, Secret::from(password));
            Credential::new(mechanism, &password, Iterations::MIN, [1; 17]).unwrap()
        };
        let user = UserName::new("billing").unwrap();
        let login = Login {
            user: user.clone(),
            proof: Proof::Password {
                mechanism: ScramMechanism::Sha256,
                number: 1,
            },
        };
        let mut users = Users::default();
        assert!(!users.is_valid(&login));
        users.set(user.clone(), credential("a"), 1);
        assert!(users.is_valid(&login) && users.contains(&user));
        users.set(user.clone(), credential("b"), 2);
        assert!(users.is_valid(&login), "a changed password keeps the login");
        assert!(users.remove(&user, ScramMechanism::Sha256));
        assert!(!users.remove(&user, ScramMechanism::Sha256));
        users.set(user.clone(), credential("b"), 3);
        assert!(
            !users.is_valid(&login),
            "a new credential does not revive the login"
        );
    }
}
