//! Encrypts the values that a browser carries from one node to another.
//!
//! *The key comes from the client secret, which all nodes have and no backup has.*

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_env::Random;
use dlog_security::Secret;
use ring::aead::{Aad, CHACHA20_POLY1305, LessSafeKey, NONCE_LEN, Nonce};
use ring::hkdf::{HKDF_SHA256, Salt};
use serde::Serialize;
use serde::de::DeserializeOwned;

/// The key for one purpose and context.
pub(crate) struct Seal(LessSafeKey);

impl Seal {
    pub(crate) fn new(secret: &Secret, purpose: &str, context: &Secret) -> Self {
        let (master, info) = (
            Salt::new(HKDF_SHA256, purpose.as_bytes()).extract(secret.expose()),
            [context.expose()],
        );
        let key = master
            .expand(&info, &CHACHA20_POLY1305)
            .expect("the key is as long as one hash");
        Self(LessSafeKey::new(key.into()))
    }

    /// Returns the value in Base64 for URLs.
    pub(crate) fn close(&self, value: &impl Serialize) -> String {
        let mut bytes = serde_json::to_vec(value).expect("the values have only texts and numbers");
        let nonce: [u8; NONCE_LEN] = Random::System.bytes();
        self.0
            .seal_in_place_append_tag(
                Nonce::assume_unique_for_key(nonce),
                Aad::empty(),
                &mut bytes,
            )
            .expect("the cipher takes 256 GiB");
        URL_SAFE_NO_PAD.encode([&nonce[..], &bytes].concat())
    }

    /// Returns `None` unless the same key has closed exactly this text.
    pub(crate) fn open<T: DeserializeOwned>(&self, text: &[u8]) -> Option<T> {
        let mut bytes = URL_SAFE_NO_PAD.decode(text).ok()?;
        let (nonce, rest) = bytes.split_first_chunk_mut::<NONCE_LEN>()?;
        let json = self
            .0
            .open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::empty(), rest);
        serde_json::from_slice(json.ok()?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_same_key_opens_the_same_text() {
        let seal = |[secret, purpose, context]: [&str; 3]| {
            Seal::new(&secret.into(), purpose, &context.into())
        };
        let right = seal(["s", "p", "c"]);
        let text = right.close(&7).into_bytes();
        assert_eq!(right.open(&text), Some(7));
        for other in [["x", "p", "c"], ["s", "x", "c"], ["s", "p", "x"]] {
            assert_eq!(seal(other).open::<i32>(&text), None);
        }
        for at in 0..text.len() {
            let mut changed = text.clone();
            changed[at] ^= 1;
            assert_eq!(
                [right.open::<i32>(&changed), right.open(&text[..at])],
                [None, None]
            );
        }
    }
}
