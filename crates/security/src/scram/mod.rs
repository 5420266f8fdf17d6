//! SCRAM-SHA-256 and SCRAM-SHA-512 (RFC 5802, RFC 7677), without SASLprep and channel binding, as in Kafka.
//!
//! [`ScramServer`] is the server's side of one login, [`ScramClient`] the client's. A [`Credential`] is what the server
//! stores of a password.
//!
//! Randomness is an argument: `[u8; NONCE_ENTROPY_BYTES]` for a nonce and `[u8; SALT_ENTROPY_BYTES]` for a salt.
//!
//! No SCRAM library is used, because Kafka clients deviate from the RFC: older librdkafka versions repeat their nonce, and no
//! client normalises names or passwords. The server must also respond to an unknown user exactly as to a known one.

mod client;
mod credential;
mod hash;
mod message;
mod salt;
mod server;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub use client::{ClientError, ScramClient, ServerProof};
pub use credential::{
    Credential, CredentialError, Iterations, MAX_PASSWORD_BYTES, salted_password,
};
pub use hash::ScramMechanism;
pub use salt::{SALT_ENTROPY_BYTES, new_salt};
pub use server::ScramServer;

/// Random bytes that each side needs for its nonce.
pub const NONCE_ENTROPY_BYTES: usize = 18;

/// A nonce from random bytes: 24 characters without a comma.
fn nonce(entropy: [u8; NONCE_ENTROPY_BYTES]) -> String {
    STANDARD.encode(entropy)
}

/// The messages of both sides as the proof covers them.
fn auth_message(
    client_first_bare: &str,
    server_first: &str,
    client_final_without_proof: &str,
) -> String {
    format!("{client_first_bare},{server_first},{client_final_without_proof}")
}
