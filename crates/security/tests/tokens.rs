//! Logins with tokens of an identity provider.

use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use dlog_security::oauth::{AudienceRule, Expected, TokenKeys, verify};
use dlog_security::sasl::{Failure, Mechanism, SaslServer, Step};
use dlog_security::{Login, Proof, Users};
use ring::rand::SystemRandom;
use ring::signature::{self, EcdsaKeyPair, Ed25519KeyPair, KeyPair, RsaEncoding, RsaKeyPair};
use ring::{hmac, signature::RsaPublicKeyComponents};
use serde_json::{Value, json};

/// The time of all logins.
const NOW_S: i64 = 1_000_000;

/// A key for tests alone.
const RSA: &[u8] = include_bytes!("rsa.pk8");

/// An identity provider with one key of each type.
struct Provider {
    rsa: RsaKeyPair,
    p256: EcdsaKeyPair,
    p384: EcdsaKeyPair,
    ed25519: Ed25519KeyPair,
    random: SystemRandom,
}

static PROVIDER: LazyLock<Provider> = LazyLock::new(|| {
    let random = SystemRandom::new();
    let curve = |algorithm| {
        let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
        EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap()
    };
    Provider {
        rsa: RsaKeyPair::from_pkcs8(RSA).unwrap(),
        p256: curve(&signature::ECDSA_P256_SHA256_FIXED_SIGNING),
        p384: curve(&signature::ECDSA_P384_SHA384_FIXED_SIGNING),
        ed25519: Ed25519KeyPair::from_pkcs8(
            Ed25519KeyPair::generate_pkcs8(&random).unwrap().as_ref(),
        )
        .unwrap(),
        random,
    }
});

impl Provider {
    /// The file with the public keys. The id of a key is its type.
    fn keys(&self) -> Value {
        let text = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let rsa = RsaPublicKeyComponents::<Vec<u8>>::from(self.rsa.public());
        let point = |id: &str, key: &EcdsaKeyPair| {
            let (x, y) =
                key.public_key().as_ref()[1..].split_at(key.public_key().as_ref().len() / 2);
            json!({"kty": "EC", "kid": id, "crv": id, "x": text(x), "y": text(y)})
        };
        json!({"keys": [
            {"kty": "RSA", "kid": "RSA", "use": "sig", "n": text(&rsa.n), "e": text(&rsa.e)},
            {"kty": "RSA", "kid": "RS256", "alg": "RS256", "n": text(&rsa.n), "e": text(&rsa.e)},
            point("P-256", &self.p256),
            point("P-384", &self.p384),
            {"kty": "OKP", "kid": "Ed25519", "crv": "Ed25519", "x": text(self.ed25519.public_key().as_ref())},
            {"kty": "RSA", "kid": "other", "use": "enc"},
            {"kty": "oct", "kid": "secret", "k": "c2VjcmV0"},
        ]})
    }

    fn sign(&self, algorithm: &str, signed: &[u8]) -> Vec<u8> {
        let rsa = |padding: &'static dyn RsaEncoding| {
            let mut proof = vec![0; self.rsa.public().modulus_len()];
            self.rsa
                .sign(padding, &self.random, signed, &mut proof)
                .unwrap();
            proof
        };
        match algorithm {
            "RS256" => rsa(&signature::RSA_PKCS1_SHA256),
            "RS384" => rsa(&signature::RSA_PKCS1_SHA384),
            "RS512" => rsa(&signature::RSA_PKCS1_SHA512),
            "PS256" => rsa(&signature::RSA_PSS_SHA256),
            "PS384" => rsa(&signature::RSA_PSS_SHA384),
            "PS512" => rsa(&signature::RSA_PSS_SHA512),
            "ES256" => self
                .p256
                .sign(&self.random, signed)
                .unwrap()
                .as_ref()
                .to_vec(),
            "ES384" => self
                .p384
                .sign(&self.random, signed)
                .unwrap()
                .as_ref()
                .to_vec(),
            "EdDSA" | "Ed25519" => self.ed25519.sign(signed).as_ref().to_vec(),
            // With the public key as the secret.
            "HS256" => {
                let public = RsaPublicKeyComponents::<Vec<u8>>::from(self.rsa.public());
                let key = hmac::Key::new(hmac::HMAC_SHA256, &public.n);
                hmac::sign(&key, signed).as_ref().to_vec()
            }
            _ => Vec::new(),
        }
    }

    fn token(&self, header: &Value, claims: &Value) -> String {
        let part = |part: &Value| URL_SAFE_NO_PAD.encode(part.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let proof = self.sign(header["alg"].as_str().unwrap(), signed.as_bytes());
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(proof))
    }
}

fn claims() -> Value {
    json!({"iss": "https://id.example", "aud": "kafka", "exp": NOW_S + 60, "sub": "billing"})
}

/// The valid claims with some of them changed.
fn with(changes: &Value) -> Value {
    let mut claims = claims();
    for (name, value) in changes.as_object().unwrap() {
        claims[name] = value.clone();
    }
    claims
}

fn check(token: &str) -> Result<Login, String> {
    check_with_prefix(token, "")
}

fn check_with_prefix(token: &str, user_prefix: &str) -> Result<Login, String> {
    let keys = TokenKeys::read(PROVIDER.keys().to_string().as_bytes()).unwrap();
    let audiences = ["storage".to_owned(), "kafka".to_owned()];
    let expected = Expected {
        issuer: "https://id.example",
        audiences: &audiences,
        user_claim: "sub",
        user_prefix,
        clock_skew_s: 30,
    };
    verify(token, &keys, &expected, NOW_S * 1000).map_err(|error| error.to_string())
}

#[test]
fn each_key_signs_with_its_algorithms() {
    for (key, algorithms) in [
        (
            "RSA",
            &["RS256", "RS384", "RS512", "PS256", "PS384", "PS512"][..],
        ),
        ("RS256", &["RS256"]),
        ("P-256", &["ES256"]),
        ("P-384", &["ES384"]),
        ("Ed25519", &["EdDSA"]),
    ] {
        for algorithm in [
            "none", "HS256", "RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256",
            "ES384", "EdDSA",
        ] {
            let token = PROVIDER.token(&json!({"alg": algorithm, "kid": key}), &claims());
            let found = check(&token);
            match algorithms.contains(&algorithm) {
                true => {
                    let login = found.unwrap();
                    assert_eq!(login.user.as_str(), "billing");
                    assert_eq!(login.rest_ms(NOW_S * 1000), Some(90_000));
                }
                false => {
                    let reason = format!("its key is not for the algorithm `{algorithm}`");
                    assert_eq!(found, Err(reason), "{key}");
                }
            }
        }
    }
}

#[test]
fn the_claims_must_be_for_this_server_and_this_time() {
    let header = json!({"alg": "ES256", "kid": "P-256"});
    for good in [
        json!({"aud": ["other", "kafka"]}),
        json!({"exp": NOW_S - 29}),
        json!({"nbf": null, "client_id": "other"}),
        json!({"exp": NOW_S as f64 + 0.5, "nbf": NOW_S + 30}),
    ] {
        check(&PROVIDER.token(&header, &with(&good))).unwrap();
    }
    for (bad, reason) in [
        (
            json!({"iss": "https://other.example"}),
            "its issuer is `https://other.example`",
        ),
        (json!({"iss": null}), "its claim iss"),
        (json!({"aud": "other"}), "its audience is"),
        (json!({"aud": []}), "its audience is"),
        (json!({"exp": NOW_S - 30}), "it has expired"),
        (json!({"exp": "never"}), "its claim exp"),
        (json!({"exp": null}), "its claim exp"),
        (json!({"nbf": NOW_S + 31}), "it is not valid yet"),
        (json!({"nbf": "now"}), "its claim nbf"),
        (json!({"sub": null}), "its claim sub"),
        (json!({"sub": "*"}), "is reserved"),
    ] {
        let error = check(&PROVIDER.token(&header, &with(&bad))).unwrap_err();
        assert!(error.contains(reason), "{bad}: {error}");
    }
}

fn identify(keys: &Value, token: &str, audience: AudienceRule<'_>) -> Result<(), String> {
    let keys = TokenKeys::read(keys.to_string().as_bytes()).unwrap();
    let expected = Expected {
        issuer: "https://id.example",
        audiences: &["kafka".to_owned()],
        user_claim: "sub",
        user_prefix: "",
        clock_skew_s: 0,
    };
    let message = format!("n,,\x01auth=Bearer {token}\x01\x01");
    let mut server = SaslServer::new(Mechanism::OAuthBearer, [1; 18]);
    let Step::CheckToken(message) = server.step(message.as_bytes(), &Users::default()) else {
        panic!("the message was refused");
    };
    let identity = message.identify_with(&keys, &expected, audience, None, NOW_S * 1000);
    identity.map(drop).map_err(|failure| failure.cause)
}

#[test]
fn a_listed_client_id_replaces_only_a_missing_audience() {
    let ids = ["web".to_owned()];
    let (listed, any) = (AudienceRule::OrClientId(&ids), AudienceRule::Unverified);
    let of_web = json!({"aud": null, "client_id": "web"});
    for (rule, changes, refusal) in [
        (listed, of_web.clone(), None),
        (listed, json!({"client_id": "other"}), None),
        (
            listed,
            json!({"aud": "other", "client_id": "web"}),
            Some("its audience is"),
        ),
        (
            listed,
            json!({"aud": null, "client_id": "other"}),
            Some("client_id `other` is not in"),
        ),
        (listed, json!({"aud": null}), Some("its claim aud")),
        (AudienceRule::Required, of_web, Some("expected.client.ids")),
        (any, json!({"aud": null}), None),
        (any, json!({"aud": "other"}), None),
        (any, json!({"iss": "other"}), Some("its issuer is")),
        (any, json!({"exp": 1}), Some("it has expired")),
    ] {
        let token = PROVIDER.token(&json!({"alg": "EdDSA"}), &with(&changes));
        match (identify(&PROVIDER.keys(), &token, rule), refusal) {
            (Ok(()), None) => {}
            (Err(cause), Some(part)) => assert!(cause.contains(part), "{changes}: {cause}"),
            (found, _) => panic!("{changes}: {found:?}"),
        }
    }
}

#[test]
fn key_ids_and_the_type_are_optional() {
    let with_ids = |id: Value| {
        let mut set = PROVIDER.keys();
        let keys = set["keys"].as_array_mut().unwrap();
        keys.retain(|key| key["kid"] != "RS256");
        keys.iter_mut().for_each(|key| key["kid"] = id.clone());
        set
    };
    for (keys, header) in [
        (PROVIDER.keys(), json!({"alg": "ES384"})),
        (PROVIDER.keys(), json!({"alg": "Ed25519", "typ": "at+jwt"})),
        (with_ids(Value::Null), json!({"alg": "ES256"})),
        (with_ids(Value::Null), json!({"alg": "ES256", "kid": "a"})),
        (with_ids(json!("a")), json!({"alg": "ES256", "kid": "a"})),
    ] {
        let check = |token: &str| identify(&keys, token, AudienceRule::Required);
        let token = PROVIDER.token(&header, &claims());
        assert_eq!(check(&token), Ok(()), "{header}");
        let (signed, _) = token.rsplit_once('.').unwrap();
        let cause = check(&format!("{signed}.AAAA")).unwrap_err();
        assert!(cause.contains("signature is wrong"), "{header}: {cause}");
    }
}

#[test]
fn the_prefix_comes_before_each_name_but_the_empty_one() {
    let header = json!({"alg": "EdDSA", "kid": "Ed25519"});
    let user = |name: &str| {
        let token = PROVIDER.token(&header, &with(&json!({"sub": name})));
        check_with_prefix(&token, "sso:").map(|login| login.user.to_string())
    };
    assert_eq!(user("admin").unwrap(), "sso:admin");
    assert_eq!(user("sso:admin").unwrap(), "sso:sso:admin");
    assert!(user("").unwrap_err().contains("is empty"));
    assert!(user(&"x".repeat(252)).unwrap_err().contains("256 bytes"));
}

#[test]
fn a_login_names_the_key_that_signed_its_token() {
    let token = PROVIDER.token(&json!({"alg": "EdDSA", "kid": "Ed25519"}), &claims());
    let Proof::Token { signer, .. } = check(&token).unwrap().proof else {
        panic!("the login has no token");
    };
    let has_signer = |keys: &Value| {
        let keys = TokenKeys::read(keys.to_string().as_bytes());
        keys.unwrap().contains(signer)
    };
    assert!(has_signer(&PROVIDER.keys()));
    let same_id = json!({"kty": "OKP", "crv": "Ed25519", "kid": "Ed25519", "x": "AQ"});
    assert!(!has_signer(&json!({"keys": [same_id]})));
}

#[test]
fn keys_come_from_a_file_or_over_https() {
    use dlog_security::oauth::KeySource;
    let url = "https://id.example:8443/keys?mail=a@b";
    assert_eq!(KeySource::of_url(url), Ok(KeySource::Https(url)));
    for url in ["file:///keys", "file:/keys"] {
        assert_eq!(KeySource::of_url(url), Ok(KeySource::File("/keys")));
    }
    for url in [
        "http://id.example",
        "https://",
        "https://a:b@id.example",
        "file:keys",
        "/keys",
    ] {
        assert!(KeySource::of_url(url).is_err(), "{url}");
    }
}

#[test]
fn a_changed_token_is_refused() {
    let header = json!({"alg": "EdDSA", "kid": "Ed25519"});
    let token = PROVIDER.token(&header, &claims());
    let other = PROVIDER.token(&header, &with(&json!({"sub": "admin"})));
    let (signed, _) = token.rsplit_once('.').unwrap();
    let (_, proof) = other.rsplit_once('.').unwrap();
    let unknown = |header: Value| PROVIDER.token(&header, &claims());
    for (bad, reason) in [
        (format!("{signed}.{proof}"), "its signature is wrong"),
        (format!("{signed}."), "its signature is wrong"),
        (signed.to_owned(), "it is not a signed JWT"),
        (format!("{token}."), "its signature is wrong"),
        (String::new(), "it is not a signed JWT"),
        (
            unknown(json!({"alg": "EdDSA", "kid": "x"})),
            "its key `x` is not among the keys",
        ),
        (unknown(json!({"alg": "none"})), "not for the algorithm"),
        (unknown(json!({"alg": "HS256"})), "not for the algorithm"),
        (
            unknown(json!({"alg": "HS256", "kid": "secret"})),
            "its key `secret` is not",
        ),
        (
            unknown(json!({"alg": "EdDSA", "kid": "Ed25519", "crit": ["b64"]})),
            "it is not a signed JWT",
        ),
    ] {
        let error = check(&bad).unwrap_err();
        assert!(error.contains(reason), "{bad}: {error}");
    }
}

#[test]
fn a_client_learns_why_its_token_was_refused() {
    let step = |message: &[u8]| {
        let mut server = SaslServer::new(Mechanism::OAuthBearer, [1; 18]);
        let step = server.step(message, &Users::default());
        (server, step)
    };
    let good = b"n,a=a=2Cb,\x01host=h\x01auth=bearer  e30.e30.e30\x01\x01";
    let (mut server, Step::CheckToken(message)) = step(good) else {
        panic!("the message was refused");
    };
    assert!(!format!("{message:?}").contains("e30"));
    let failure = Failure {
        answer: "answer".to_owned(),
        cause: "cause".to_owned(),
    };
    let Step::Continue(status) = server.token_checked(Err(failure.clone())) else {
        panic!("the client gets no status");
    };
    assert_eq!(status, br#"{"status":"invalid_token"}"#);
    let Step::Failed(found) = server.step(b"\x01", &Users::default()) else {
        panic!("the login did not fail");
    };
    assert_eq!(found, failure);
    let again = server.step(good, &Users::default());
    assert!(matches!(again, Step::Failed(_)), "{again:?}");
    for bad in [
        &b""[..],
        b"\x01",
        b"n,,\x01\x01",
        b"n,,\x01auth=Bearer x\x01",
        b"n,,\x01auth=Basic x\x01\x01",
        b"p=x,,\x01auth=Bearer x\x01\x01",
        b"n,b,\x01auth=Bearer x\x01\x01",
    ] {
        assert!(
            matches!(step(bad).1, Step::Failed(_)),
            "{}",
            bad.escape_ascii()
        );
    }
}

#[test]
fn a_file_without_usable_keys_is_refused() {
    let rsa = r#"{"kty":"RSA","kid":"a","n":"AQ","e":"AQAB"}"#;
    for (keys, reason) in [
        ("{}".to_owned(), "is not a JSON Web Key Set"),
        (r#"{"keys":[]}"#.to_owned(), "has no RSA"),
        (
            format!(r#"{{"keys":[{rsa},{rsa}]}}"#),
            "two keys with the id a",
        ),
        (
            r#"{"keys":[{"kty":"RSA","kid":"a"}]}"#.to_owned(),
            "damaged key: a",
        ),
        (
            r#"{"keys":[{"kty":"EC","crv":"P-256","x":"AQ","y":"AQ"}]}"#.to_owned(),
            "damaged key: (none)",
        ),
    ] {
        let error = TokenKeys::read(keys.as_bytes()).unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
}
