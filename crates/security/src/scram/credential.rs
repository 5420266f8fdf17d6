//! What the server stores of a password.

use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::ScramMechanism;
use super::salt::{SALT_ENTROPY_BYTES, derived_salt, new_salt};
use crate::principal::UserName;
use crate::secret::Secret;

/// Most bytes in a password.
pub const MAX_PASSWORD_BYTES: usize = 1024;

/// Most bytes in a salt.
pub(super) const MAX_SALT_BYTES: usize = 256;

/// How often a password is hashed: 4096 to 16384 times, as in Kafka.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(try_from = "u32", into = "u32")]
pub struct Iterations(NonZeroU32);

impl Iterations {
    /// The least number.
    pub const MIN: Self = Self(NonZeroU32::new(4096).unwrap());

    /// The greatest number.
    pub const MAX: Self = Self(NonZeroU32::new(16384).unwrap());

    /// The number.
    #[must_use]
    pub const fn get(self) -> u32 {
        self.0.get()
    }
}

impl TryFrom<u32> for Iterations {
    type Error = CredentialError;

    fn try_from(count: u32) -> Result<Self, CredentialError> {
        match NonZeroU32::new(count).map(Self) {
            Some(iterations) if (Self::MIN..=Self::MAX).contains(&iterations) => Ok(iterations),
            _ => Err(CredentialError::Iterations(count)),
        }
    }
}

impl From<Iterations> for u32 {
    fn from(iterations: Iterations) -> Self {
        iterations.get()
    }
}

/// The reason why a password or a credential is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CredentialError {
    /// The number of iterations is out of range.
    #[error("{0} iterations are not allowed; use {min} to {max}", min = Iterations::MIN.get(), max = Iterations::MAX.get())]
    Iterations(u32),
    /// The password is empty or too long.
    #[error("a password must have 1 to {MAX_PASSWORD_BYTES} bytes, not {0}")]
    Password(usize),
    /// The salt is empty or too long.
    #[error("a salt must have 1 to {MAX_SALT_BYTES} bytes, not {0}")]
    Salt(usize),
    /// The salted password has another length than the hash of the mechanism.
    #[error("the salted password for {mechanism} has {expected} bytes, not {len}")]
    SaltedPassword {
        /// Name of the mechanism.
        mechanism: &'static str,
        /// Length of the hash.
        expected: usize,
        /// Length of the salted password.
        len: usize,
    },
}

/// What the server stores of a password for one mechanism. It suffices to check a login. It does not suffice to log in.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Credential {
    /// The mechanism.
    pub mechanism: ScramMechanism,
    /// How often the password is hashed.
    pub iterations: Iterations,
    /// The salt. Clients get it before they log in.
    #[serde(serialize_with = "to_base64", deserialize_with = "from_base64")]
    pub salt: Vec<u8>,
    /// Checks the proof of a client.
    pub stored_key: Secret,
    /// Proves to a client that the server knows the credential.
    pub server_key: Secret,
}

impl Credential {
    /// Derives a credential from a password. This takes some milliseconds.
    ///
    /// # Errors
    /// When the password is empty or too long.
    pub fn new(
        mechanism: ScramMechanism,
        password: &Secret,
        iterations: Iterations,
        salt_entropy: [u8; SALT_ENTROPY_BYTES],
    ) -> Result<Self, CredentialError> {
        let salt = new_salt(salt_entropy);
        let salted = salted_password(mechanism, password, &salt, iterations)?;
        Self::from_salted_password(mechanism, &salted, iterations, salt)
    }

    /// Makes a credential from a salted password, as AlterUserScramCredentials contains it.
    ///
    /// # Errors
    /// When the salted password or the salt has a wrong length.
    pub fn from_salted_password(
        mechanism: ScramMechanism,
        salted_password: &Secret,
        iterations: Iterations,
        salt: Vec<u8>,
    ) -> Result<Self, CredentialError> {
        let hash = mechanism.hash();
        let len = salted_password.expose().len();
        if len != hash.len() {
            return Err(CredentialError::SaltedPassword {
                mechanism: mechanism.name(),
                expected: hash.len(),
                len,
            });
        }
        check_salt(&salt)?;
        Ok(Self {
            mechanism,
            iterations,
            salt,
            stored_key: hash.stored_key(&hash.client_key(salted_password)),
            server_key: hash.server_key(salted_password),
        })
    }

    /// A credential that fits no password, for an unknown user. It is the same each time.
    pub(crate) fn decoy(mechanism: ScramMechanism, login_secret: &Secret, user: &UserName) -> Self {
        let no_key = Secret::new(vec![0; mechanism.hash().len()]);
        Self {
            mechanism,
            iterations: Iterations::MIN,
            salt: derived_salt(login_secret, mechanism, user.as_str()),
            stored_key: no_key.clone(),
            server_key: no_key,
        }
    }

    /// Whether the credential was derived from this password. This takes some milliseconds.
    #[must_use]
    pub fn fits(&self, password: &Secret) -> bool {
        let hash = self.mechanism.hash();
        salted_password(self.mechanism, password, &self.salt, self.iterations)
            .is_ok_and(|salted| hash.stored_key(&hash.client_key(&salted)) == self.stored_key)
    }
}

/// Hashes a password as the client does. This takes some milliseconds.
///
/// # Errors
/// When the password or the salt is empty or too long.
pub fn salted_password(
    mechanism: ScramMechanism,
    password: &Secret,
    salt: &[u8],
    iterations: Iterations,
) -> Result<Secret, CredentialError> {
    let len = password.expose().len();
    if len == 0 || len > MAX_PASSWORD_BYTES {
        return Err(CredentialError::Password(len));
    }
    check_salt(salt)?;
    Ok(mechanism
        .hash()
        .salted_password(password, salt, iterations.0))
}

fn check_salt(salt: &[u8]) -> Result<(), CredentialError> {
    if salt.is_empty() || salt.len() > MAX_SALT_BYTES {
        return Err(CredentialError::Salt(salt.len()));
    }
    Ok(())
}

fn to_base64<S: Serializer>(salt: &[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(&STANDARD.encode(salt))
}

fn from_base64<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    let text = String::deserialize(deserializer)?;
    STANDARD.decode(text).map_err(serde::de::Error::custom)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn credential(password: &str) -> Result<Credential, CredentialError> {
        let (mechanism, salt) = (ScramMechanism::Sha512, [7; SALT_ENTROPY_BYTES]);
        Credential::new(mechanism, &Secret::from(password), Iterations::MIN, salt)
    }

    #[test]
    fn a_credential_fits_one_password() {
        let credential = credential("pencil").unwrap();
        assert!(credential.fits(&Secret::from("pencil")));
        for other in ["", "penci", "pencil ", "Pencil", &"x".repeat(2000)] {
            assert!(!credential.fits(&Secret::from(other)), "{other}");
        }
    }

    #[test]
    fn a_credential_is_stored_as_text_and_hidden_in_logs() {
        let credential = credential("pencil").unwrap();
        let json = serde_json::to_string(&credential).unwrap();
        assert!(json.starts_with(r#"{"mechanism":"SCRAM-SHA-512","iterations":4096,"salt":""#));
        assert_eq!(
            serde_json::from_str::<Credential>(&json).unwrap(),
            credential
        );
        let debug = format!("{credential:?}");
        assert!(
            debug.ends_with("stored_key: Secret(…), server_key: Secret(…) }"),
            "{debug}"
        );
        let weak = json.replace("4096", "1");
        assert!(serde_json::from_str::<Credential>(&weak).is_err());
    }

    #[test]
    fn wrong_lengths_are_refused() {
        assert_eq!(credential(""), Err(CredentialError::Password(0)));
        assert_eq!(
            credential(&"x".repeat(1025)),
            Err(CredentialError::Password(1025))
        );
        for count in [0, 1, 4095, 16385, u32::MAX] {
            assert_eq!(
                Iterations::try_from(count),
                Err(CredentialError::Iterations(count))
            );
        }
        let from = |salted: usize, salt: usize| {
            let (mechanism, salted) = (ScramMechanism::Sha256, Secret::new(vec![1; salted]));
            Credential::from_salted_password(mechanism, &salted, Iterations::MAX, vec![1; salt])
        };
        assert!(from(32, 256).is_ok());
        assert_eq!(from(32, 0), Err(CredentialError::Salt(0)));
        assert_eq!(from(32, 257), Err(CredentialError::Salt(257)));
        let error = from(64, 8).unwrap_err().to_string();
        assert_eq!(
            error,
            "the salted password for SCRAM-SHA-256 has 32 bytes, not 64"
        );
    }
}
