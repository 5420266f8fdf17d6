//! A JWT is accepted only with the provider's signature and with valid claims.
//!
//! The first byte of the input says what the rest is:
//!
//! | byte | rest |
//! |---|---|
//! | `D`, `E`, `P`, `R` | header and claims, as [`parts`]; the target signs them with EdDSA, ES256, PS256 or RS256 |
//! | `F` | header, claims and a forged signature, as [`parts`] |
//! | `X` | a position, and bytes to XOR into a valid token |
//! | `K` | a file of keys |
//! | others | a token, as the client sends it |
#![no_main]

use std::sync::LazyLock;

use dlog_fuzz::parts;
use dlog_fuzz::provider::{self, AUDIENCE, ISSUER, KEYS, NOW_MS, PROVIDER, encode, expected};
use dlog_security::UserName;
use dlog_security::oauth::{TokenKeys, verify};
use libfuzzer_sys::fuzz_target;
use serde_json::Value;

/// An error goes to the log, so its length must not grow with the token.
const MAX_ERROR_CHARS: usize = 300;

static VALID: LazyLock<String> = LazyLock::new(|| PROVIDER.valid_token("alice"));

/// The user of a valid token, and the end of its login in Unix ms.
fn login(token: &str, keys: &TokenKeys) -> Option<(UserName, i64)> {
    let result = verify(token, keys, &expected(), NOW_MS);
    if let Err(error) = &result {
        assert!(
            error.to_string().chars().count() <= MAX_ERROR_CHARS,
            "{error}"
        );
    }
    let login = result.ok()?;
    let ends_ms = login.rest_ms(0)?;
    Some((login.user, ends_ms))
}

/// The login that RFC 7519 gives for these claims.
fn model(claims: &[u8]) -> Option<(UserName, i64)> {
    let claims: Value = serde_json::from_slice(claims).ok()?;
    let skew_ms = i64::from(expected().clock_skew_s) * 1000;
    let time_ms = |seconds: &Value| Some((seconds.as_f64()? * 1000.0) as i64);
    let begins_ms = claims.get("nbf").map_or(Some(i64::MIN), time_ms)?;
    let ends_ms = time_ms(&claims["exp"])?.saturating_add(skew_ms);
    let audiences = claims["aud"].as_array().into_iter().flatten();
    let is_valid = claims["iss"] == ISSUER
        && audiences.chain([&claims["aud"]]).any(|one| one == AUDIENCE)
        && (begins_ms.saturating_sub(skew_ms)..ends_ms).contains(&NOW_MS);
    let user = UserName::new(claims["sub"].as_str()?).ok()?;
    is_valid.then_some((user, ends_ms))
}

fn check_signed(algorithm: &str, input: &[u8]) {
    let mut parts = parts(input);
    let (Some(header), Some(claims)) = (parts.next(), parts.next()) else {
        return;
    };
    let login = login(&PROVIDER.sign(algorithm, header, claims), &KEYS);
    if login.is_some() || header == provider::header(algorithm).as_bytes() {
        assert_eq!(login, model(claims));
    }
    if login.is_some()
        && let Ok(header @ Value::Object(_)) = serde_json::from_slice(header)
    {
        assert_eq!(header["alg"], algorithm);
        assert_eq!(header["kid"], algorithm);
        assert_eq!(header["crit"], Value::Null);
    }
}

fn check_unsigned(token: &[u8]) {
    let token = String::from_utf8_lossy(token);
    assert_eq!(login(&token, &KEYS).is_some(), token == *VALID, "{token}");
}

fn damaged(position: u8, mask: &[u8]) -> Vec<u8> {
    let mut token = VALID.clone().into_bytes();
    let start = usize::from(position).min(token.len());
    token.resize(token.len().max(start + mask.len()), 0);
    for (byte, mask) in token[start..].iter_mut().zip(mask) {
        *byte ^= mask;
    }
    token
}

fuzz_target!(|data: &[u8]| {
    match data {
        [b'D', rest @ ..] => check_signed("EdDSA", rest),
        [b'E', rest @ ..] => check_signed("ES256", rest),
        [b'P', rest @ ..] => check_signed("PS256", rest),
        [b'R', rest @ ..] => check_signed("RS256", rest),
        [b'F', rest @ ..] => {
            let encoded: Vec<String> = parts(rest).map(encode).collect();
            check_unsigned(encoded.join(".").as_bytes());
        }
        [b'X', position, mask @ ..] => check_unsigned(&damaged(*position, mask)),
        [b'K', file @ ..] => {
            if let Ok(other_keys) = TokenKeys::read(file) {
                assert_eq!(login(&VALID, &other_keys), None);
            }
        }
        [_, token @ ..] => check_unsigned(token),
        [] => {}
    }
});
