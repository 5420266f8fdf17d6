//! The identity provider of a secured run.

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_security::Secret;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::json;

/// The file with [`key_set`] on each machine.
pub const KEY_FILE: &str = "/keys.json";

/// Issuer and audience of all tokens.
pub const NAME: &str = "simulation";

/// The expiry of all tokens, in Unix seconds. No clock jumps that far.
const END_S: i64 = 100_000_000_000;

fn key() -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("each seed of this length is valid")
}

pub fn key_set() -> String {
    let public = URL_SAFE_NO_PAD.encode(key().public_key());
    json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "x": public }] }).to_string()
}

pub fn token(user: &str, groups: &[&str]) -> Secret {
    let claims = json!({ "iss": NAME, "aud": NAME, "exp": END_S, "sub": user, "groups": groups });
    let signed = [json!({ "alg": "EdDSA" }), claims]
        .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
        .join(".");
    let signature = URL_SAFE_NO_PAD.encode(key().sign(signed.as_bytes()));
    Secret::new(format!("{signed}.{signature}").into_bytes())
}
