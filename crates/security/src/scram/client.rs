//! The client's side of a SCRAM login.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

use super::credential::{CredentialError, Iterations, salted_password};
use super::message::{ServerFinal, ServerFirst, escape};
use super::{NONCE_ENTROPY_BYTES, ScramMechanism, auth_message, nonce};
use crate::secret::Secret;

/// The header of a client without channel binding and without an authorization id.
const HEADER: &str = "n,,";

/// The client's side of one login.
///
/// The client sends [`first_message`](Self::first_message), then the result of [`answer`](Self::answer). The login is
/// complete when [`ServerProof::check`] accepts the server's last message.
#[derive(Debug)]
pub struct ScramClient {
    mechanism: ScramMechanism,
    password: Secret,
    nonce: String,
    /// The first message without the header.
    bare: String,
}

impl ScramClient {
    /// A new login. `entropy` must be random and used once.
    #[must_use]
    pub fn new(
        mechanism: ScramMechanism,
        user: &str,
        password: Secret,
        entropy: [u8; NONCE_ENTROPY_BYTES],
    ) -> Self {
        Self::with_nonce(mechanism, user, password, nonce(entropy))
    }

    fn with_nonce(mechanism: ScramMechanism, user: &str, password: Secret, nonce: String) -> Self {
        Self {
            mechanism,
            password,
            bare: format!("n={},r={nonce}", escape(user)),
            nonce,
        }
    }

    /// The first message to the server.
    #[must_use]
    pub fn first_message(&self) -> Vec<u8> {
        format!("{HEADER}{}", self.bare).into_bytes()
    }

    /// Answers the server's first message. This takes some milliseconds.
    ///
    /// # Errors
    /// When the message is invalid, or when the server asks for too few or too many iterations.
    pub fn answer(&self, message: &[u8]) -> Result<(Vec<u8>, ServerProof), ClientError> {
        let first = ServerFirst::parse(message).map_err(ClientError::Invalid)?;
        if !first.nonce.starts_with(&self.nonce) || first.nonce.len() == self.nonce.len() {
            return Err(ClientError::Nonce);
        }
        let iterations = Iterations::try_from(first.iterations)?;
        let hash = self.mechanism.hash();
        let salted = salted_password(self.mechanism, &self.password, &first.salt, iterations)?;
        let client_key = hash.client_key(&salted);
        let without_proof = format!("c={},r={}", STANDARD.encode(HEADER), first.nonce);
        let auth = auth_message(&self.bare, first.text, &without_proof);
        let proof = hash.proof(&client_key, &hash.stored_key(&client_key), &auth);
        let answer = format!("{without_proof},p={}", STANDARD.encode(proof.expose()));
        let signature = hash.hmac(&hash.server_key(&salted), auth.as_bytes());
        Ok((answer.into_bytes(), ServerProof { signature }))
    }
}

/// The proof that the client expects of the server.
#[derive(Debug)]
pub struct ServerProof {
    signature: Secret,
}

impl ServerProof {
    /// Checks the server's last message.
    ///
    /// # Errors
    /// When the server refuses the login, or when it does not know the credential.
    pub fn check(&self, message: &[u8]) -> Result<(), ClientError> {
        match ServerFinal::parse(message).map_err(ClientError::Invalid)? {
            ServerFinal::Error(error) => {
                Err(ClientError::Refused(error.escape_debug().to_string()))
            }
            ServerFinal::Signature(signature) if signature == self.signature => Ok(()),
            ServerFinal::Signature(_) => Err(ClientError::Signature),
        }
    }
}

/// The reason why a client gives up a login.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ClientError {
    /// A message cannot be read.
    #[error("the server's SCRAM message is invalid: {0}")]
    Invalid(&'static str),
    /// The server does not repeat the client's nonce, or adds nothing to it.
    #[error("the server's SCRAM message belongs to another SASL exchange")]
    Nonce,
    /// Password, salt or number of iterations cannot be used.
    #[error(transparent)]
    Credential(#[from] CredentialError),
    /// The server refused the login.
    #[error("the server rejected the authentication: {0}")]
    Refused(String),
    /// The server does not know the credential of the user.
    #[error("the server could not prove that it knows this user; it may be an impostor")]
    Signature,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The example in section 3 of RFC 7677.
    #[test]
    fn example_of_rfc_7677() {
        let nonce = "rOprNGfwEbeRWgbNEkqO".to_owned();
        let password = Secret::from("pencil");
        let client = ScramClient::with_nonce(ScramMechanism::Sha256, "user", password, nonce);
        assert_eq!(client.first_message(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
        let first = b"r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
        let (answer, proof) = client.answer(first).unwrap();
        assert_eq!(
            String::from_utf8(answer).unwrap(),
            "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
             p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ="
        );
        let last = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";
        assert_eq!(proof.check(last), Ok(()));
        for len in 0..last.len() {
            assert!(proof.check(&last[..len]).is_err(), "{len}");
        }
        assert_eq!(
            proof.check(b"e=a\nb"),
            Err(ClientError::Refused("a\\nb".to_owned()))
        );
        assert_eq!(proof.check(b"v=AAAA"), Err(ClientError::Signature));
    }

    #[test]
    fn a_dishonest_server_learns_nothing() {
        let nonce = "abc".to_owned();
        let password = Secret::from("pencil");
        let client = ScramClient::with_nonce(ScramMechanism::Sha256, "user", password, nonce);
        let answer = |message: &str| client.answer(message.as_bytes()).map(drop).unwrap_err();
        assert_eq!(answer("r=abc,s=QUJD,i=4096"), ClientError::Nonce);
        assert_eq!(answer("r=xyzabc,s=QUJD,i=4096"), ClientError::Nonce);
        for count in [0, 1, 4095, 16385, u32::MAX] {
            let error = ClientError::Credential(CredentialError::Iterations(count));
            assert_eq!(answer(&format!("r=abcd,s=QUJD,i={count}")), error);
        }
        assert_eq!(answer("r=abcd,s=,i=4096"), CredentialError::Salt(0).into());
        for message in [
            "",
            "r=abcd",
            "r=abcd,s=QUJD",
            "r=abcd,s=QUJD,i=",
            "r=abcd,s=!,i=4096",
        ] {
            assert!(
                matches!(answer(message), ClientError::Invalid(_)),
                "{message}"
            );
        }
    }
}
