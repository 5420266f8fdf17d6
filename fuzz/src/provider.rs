//! An identity provider that signs any header and claims.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_security::oauth::{Expected, TokenKeys};
use ring::rand::SystemRandom;
use ring::signature::{
    self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair, RsaPublicKeyComponents,
};
use serde_json::json;

/// The issuer of valid tokens.
pub const ISSUER: &str = "issuer";
/// The audience of valid tokens.
pub const AUDIENCE: &str = "dlog";
/// The time of each check, in Unix ms.
pub const NOW_MS: i64 = 1_000_000;

/// The provider of this process.
pub static PROVIDER: LazyLock<Provider> = LazyLock::new(Provider::new);
/// The public keys of [`PROVIDER`].
pub static KEYS: LazyLock<TokenKeys> =
    LazyLock::new(|| TokenKeys::read(PROVIDER.key_file().as_bytes()).expect("valid keys"));

/// The settings of a server that trusts the provider.
pub fn expected() -> Expected<'static> {
    static AUDIENCES: LazyLock<[String; 1]> = LazyLock::new(|| [AUDIENCE.to_owned()]);
    Expected {
        issuer: ISSUER,
        audiences: &*AUDIENCES,
        user_claim: "sub",
        user_prefix: "",
        clock_skew_s: 30,
    }
}

/// Private keys of three types.
pub struct Provider {
    rsa: RsaKeyPair,
    p256: EcdsaKeyPair,
    ed25519: Ed25519KeyPair,
}

impl Provider {
    fn new() -> Self {
        let (curve, random) = (
            &signature::ECDSA_P256_SHA256_FIXED_SIGNING,
            SystemRandom::new(),
        );
        let p256 = EcdsaKeyPair::generate_pkcs8(curve, &random).expect("randomness");
        let rsa = include_bytes!("../../crates/security/tests/rsa.pk8");
        Self {
            rsa: RsaKeyPair::from_pkcs8(rsa).expect("a key"),
            p256: EcdsaKeyPair::from_pkcs8(curve, p256.as_ref(), &random).expect("a key"),
            ed25519: Ed25519KeyPair::from_seed_unchecked(&[7; 32]).expect("a key"),
        }
    }

    /// The public keys as JWKS. The id of a key is the only algorithm that it allows.
    pub fn key_file(&self) -> String {
        let rsa = RsaPublicKeyComponents::<Vec<u8>>::from(self.rsa.public());
        let (x, y) = self.p256.public_key().as_ref()[1..].split_at(32);
        let keys = json!({"keys": [
            {"kid": "RS256", "kty": "RSA", "alg": "RS256", "n": encode(&rsa.n), "e": encode(&rsa.e)},
            {"kid": "PS256", "kty": "RSA", "alg": "PS256", "n": encode(&rsa.n), "e": encode(&rsa.e)},
            {"kid": "ES256", "kty": "EC", "crv": "P-256", "x": encode(x), "y": encode(y)},
            {"kid": "EdDSA", "kty": "OKP", "crv": "Ed25519", "x": encode(self.ed25519.public_key())},
        ]});
        keys.to_string()
    }

    /// A token with a signature by `algorithm`, regardless of the algorithm in the header.
    pub fn sign(&self, algorithm: &str, header: &[u8], claims: &[u8]) -> String {
        let signed = format!("{}.{}", encode(header), encode(claims));
        let (bytes, random) = (signed.as_bytes(), SystemRandom::new());
        let rsa = |padding: &'static dyn RsaEncoding| {
            let mut signature = vec![0; self.rsa.public().modulus_len()];
            self.rsa
                .sign(padding, &random, bytes, &mut signature)
                .expect("randomness");
            encode(signature)
        };
        let signature = match algorithm {
            "RS256" => rsa(&signature::RSA_PKCS1_SHA256),
            "PS256" => rsa(&signature::RSA_PSS_SHA256),
            "ES256" => encode(self.p256.sign(&random, bytes).expect("randomness")),
            "EdDSA" => encode(self.ed25519.sign(bytes)),
            _ => panic!("the provider has no key for {algorithm}"),
        };
        format!("{signed}.{signature}")
    }

    /// A token that is valid at [`NOW_MS`].
    pub fn valid_token(&self, user: &str) -> String {
        let claims = json!({"iss": ISSUER, "aud": AUDIENCE, "sub": user, "exp": NOW_MS / 1000});
        self.sign(
            "EdDSA",
            header("EdDSA").as_bytes(),
            claims.to_string().as_bytes(),
        )
    }
}

/// The valid header for an algorithm.
pub fn header(algorithm: &str) -> String {
    json!({"alg": algorithm, "kid": algorithm, "typ": "JWT"}).to_string()
}

/// Base64 as tokens use it.
pub fn encode(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}
