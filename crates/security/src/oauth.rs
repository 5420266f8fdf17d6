//! Tokens of OAUTHBEARER (RFC 7628): signed JWTs (RFC 7519) from an identity provider, which publishes its keys (RFC 7517).
//!
//! *The key determines the algorithm.* So a token cannot choose a weaker one: not `none`, and not HS256 with a public key as the
//! secret.
//!
//! `jsonwebtoken` is not used. Times must be checked against the server's clock, which the simulation controls, and console
//! sessions need to know which key signed a token. These checks and the handling of key sets would remain in this module.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::digest;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::principal::{UserName, UserNameError};
use crate::profile::{Identity, Profile};
use crate::sasl::Failure;
use crate::secret::Secret;
use crate::users::{Login, Proof};

/// Most characters of a text from a token that an error repeats.
const MAX_QUOTED: usize = 100;

/// What a valid token must say, from the settings `sasl.oauthbearer.*`.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    /// The issuer.
    pub issuer: &'a str,
    /// The token must be for one of these.
    pub audiences: &'a [String],
    /// The claim with the name of the user.
    pub user_claim: &'a str,
    /// The text that is put before that name.
    pub user_prefix: &'a str,
    /// How far the clocks of the issuer and of this server may differ, in seconds.
    pub clock_skew_s: u32,
}

/// Which tokens are accepted besides those for one of [`Expected::audiences`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(hidden)]
pub enum AudienceRule<'a> {
    /// No others.
    Required,
    /// Those that have no `aud`, and whose `client_id` (RFC 8693, 4.3) is in this list.
    OrClientId(&'a [String]),
    /// All, whatever their audience is.
    Unverified,
}

impl AudienceRule<'_> {
    /// Whether the claim `aud` must be checked. The error is the reason why the token is refused.
    fn needs_audience(self, claims: &Map<String, Value>) -> Result<bool, String> {
        let client_ids = match self {
            Self::Unverified => return Ok(false),
            Self::Required => &[],
            Self::OrClientId(ids) => ids,
        };
        let client_id = claims.get("client_id").and_then(Value::as_str);
        match (present(claims, "aud"), client_id) {
            (None, Some(id)) if client_ids.iter().any(|it| it == id) => Ok(false),
            (None, Some(id)) => Err(format!(
                "it has no audience, and its client_id {} is not in dlog.oauthbearer.expected.client.ids",
                Quoted::new(id)
            )),
            _ => Ok(true),
        }
    }
}

/// The reason why a token is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The text is not a signed JWT.
    #[error("it is not a signed JWT")]
    Form,
    /// No key has this id.
    #[error("its key {0} is not among the keys of sasl.oauthbearer.jwks.endpoint.url")]
    UnknownKey(Quoted),
    /// The key is for another algorithm.
    #[error("its key is not for the algorithm {0}")]
    Algorithm(Quoted),
    /// The signature is not that of the key.
    #[error("its signature is wrong")]
    Signature,
    /// A claim is missing, or has another type.
    #[error("its claim {0} is missing or has a wrong type")]
    Claim(String),
    /// It comes from another issuer.
    #[error("its issuer is {0}, which is not sasl.oauthbearer.expected.issuer")]
    Issuer(Quoted),
    /// It is for others.
    #[error("its audience is {0}, which is not in sasl.oauthbearer.expected.audience")]
    Audience(Quoted),
    /// Its time is over.
    #[error("it has expired")]
    Expired,
    /// Its time has not begun.
    #[error("it is not valid yet")]
    TooEarly,
    /// The user name is an email address that the provider has not verified.
    #[error("its email address is not verified")]
    UnverifiedEmail,
    /// No user can have this name.
    #[error("{0}")]
    User(#[from] UserNameError),
}

/// The beginning of a text from a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Quoted(String);

impl Quoted {
    fn new(text: &str) -> Self {
        Self(text.chars().take(MAX_QUOTED).collect())
    }
}

impl fmt::Display for Quoted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}`", self.0)
    }
}

/// The place of an identity provider's keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySource<'a> {
    /// The file with this path.
    File(&'a str),
    /// This HTTPS URL.
    Https(&'a str),
}

impl<'a> KeySource<'a> {
    /// Reads a URL such as `https://id.example/keys` or `file:///etc/dlog/keys.json`.
    ///
    /// # Errors
    /// When it is another kind of URL.
    pub fn of_url(url: &'a str) -> Result<Self, WrongKeySource> {
        if let Some(rest) = url.strip_prefix("https://") {
            let host = rest.split(['/', '?', '#']).next().unwrap_or_default();
            // Clients can read the settings, so a URL must not have a password.
            let is_host = !host.is_empty() && !host.contains('@');
            return is_host.then_some(Self::Https(url)).ok_or(WrongKeySource);
        }
        let path = url.strip_prefix("file:").ok_or(WrongKeySource)?;
        let path = path.strip_prefix("//").unwrap_or(path);
        let is_absolute = path.starts_with('/');
        is_absolute
            .then_some(Self::File(path))
            .ok_or(WrongKeySource)
    }
}

/// A URL that is no [`KeySource`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write https://HOST/PATH, without user and password, or file:///PATH")]
pub struct WrongKeySource;

/// The public keys of an identity provider.
#[derive(Debug, Default)]
pub struct TokenKeys(Vec<Key>);

/// A hash of the id and the numbers of a provider's key. A new key under an old id has another one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyFingerprint(pub(crate) [u8; 16]);

#[derive(Debug)]
struct Key {
    id: Option<String>,
    fingerprint: KeyFingerprint,
    /// The only algorithm of the key, if the file names one.
    algorithm: Option<String>,
    material: Material,
}

enum Material {
    Rsa(RsaPublicKeyComponents<Vec<u8>>),
    /// A key whose type allows one algorithm, which has this name.
    Curve(&'static str, UnparsedPublicKey<Vec<u8>>),
}

impl fmt::Debug for Material {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Rsa(_) => "RSA",
            Self::Curve(name, _) => name,
        })
    }
}

/// The reason why a key set cannot be used. The text continues a sentence about its source.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenKeysError {
    /// The file has another format.
    #[error("is not a JSON Web Key Set: {0}")]
    Form(String),
    /// A key is damaged.
    #[error("has a damaged key: {0}")]
    Key(String),
    /// Two keys have the same id.
    #[error("has two keys with the id {0}")]
    Twice(String),
    /// The file has no key for signatures.
    #[error("has no RSA, P-256, P-384 or Ed25519 key for signatures")]
    Empty,
}

#[derive(Deserialize)]
struct KeySet<K> {
    keys: Vec<K>,
}

impl<K: DeserializeOwned> KeySet<K> {
    fn read(json: &[u8]) -> Result<Self, TokenKeysError> {
        serde_json::from_slice(json).map_err(|error| TokenKeysError::Form(error.to_string()))
    }
}

#[derive(Deserialize)]
struct WebKey {
    kty: String,
    kid: Option<String>,
    r#use: Option<String>,
    alg: Option<String>,
    crv: Option<String>,
    n: Option<String>,
    e: Option<String>,
    x: Option<String>,
    y: Option<String>,
}

impl TokenKeys {
    /// Reads a JSON Web Key Set. Keys of other types and for other uses are ignored.
    ///
    /// # Errors
    /// [`TokenKeysError`].
    pub fn read(json: &[u8]) -> Result<Self, TokenKeysError> {
        let mut keys: Vec<Key> = Vec::new();
        for web_key in KeySet::<WebKey>::read(json)?.keys {
            let Some(key) = web_key.key()? else {
                continue;
            };
            // Ids are optional, and keys of different types may share one (RFC 7517, 4.5).
            let is_same = |other: &Key| other.id == key.id && other.kind() == key.kind();
            if key.id.is_some() && keys.iter().any(is_same) {
                return Err(TokenKeysError::Twice(web_key.name()));
            }
            keys.push(key);
        }
        match keys.is_empty() {
            true => Err(TokenKeysError::Empty),
            false => Ok(Self(keys)),
        }
    }

    /// Reads a set that its reader cannot correct, such as a download. Damaged keys are skipped, so that they do not keep revoked
    /// keys in use. Keys may share an id, and the set may be empty. Also returns the number of skipped keys.
    ///
    /// # Errors
    /// [`TokenKeysError::Form`].
    pub fn read_usable(json: &[u8]) -> Result<(Self, usize), TokenKeysError> {
        let (mut keys, mut skipped) = (Vec::new(), 0);
        for value in KeySet::<Value>::read(json)?.keys {
            match serde_json::from_value::<WebKey>(value).map(|key| key.key()) {
                Ok(Ok(key)) => keys.extend(key),
                _ => skipped += 1,
            }
        }
        Ok((Self(keys), skipped))
    }

    /// The number of keys.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether one of the keys has this fingerprint.
    #[must_use]
    pub fn contains(&self, fingerprint: KeyFingerprint) -> bool {
        self.0.iter().any(|key| key.fingerprint == fingerprint)
    }
}

impl WebKey {
    fn name(&self) -> String {
        self.kid.clone().unwrap_or_else(|| "(none)".to_owned())
    }

    /// As [`Self::material`], with the names of the key.
    fn key(&self) -> Result<Option<Key>, TokenKeysError> {
        Ok(self.material()?.map(|material| Key {
            id: self.kid.clone(),
            fingerprint: self.fingerprint(),
            algorithm: self.alg.clone(),
            material,
        }))
    }

    fn fingerprint(&self) -> KeyFingerprint {
        let mut hash = digest::Context::new(&digest::SHA256);
        for field in [&self.kid, &self.crv, &self.n, &self.e, &self.x, &self.y] {
            let field = field.as_deref().unwrap_or_default();
            hash.update(&(field.len() as u64).to_be_bytes());
            hash.update(field.as_bytes());
        }
        let hash = hash.finish();
        KeyFingerprint(std::array::from_fn(|at| hash.as_ref()[at]))
    }

    /// The key; `None` if it is not one for signatures.
    fn material(&self) -> Result<Option<Material>, TokenKeysError> {
        if self.r#use.as_ref().is_some_and(|used| used != "sig") {
            return Ok(None);
        }
        let number = |field: &Option<String>| {
            let decoded = URL_SAFE_NO_PAD.decode(field.as_deref().unwrap_or_default());
            let decoded = decoded.ok().filter(|bytes| !bytes.is_empty());
            decoded.ok_or_else(|| TokenKeysError::Key(self.name()))
        };
        let point = |len: usize| {
            let (x, y) = (number(&self.x)?, number(&self.y)?);
            match (x.len(), y.len()) == (len, len) {
                // The sign of a point that is not compressed.
                true => Ok([vec![4], x, y].concat()),
                false => Err(TokenKeysError::Key(self.name())),
            }
        };
        Ok(match (&*self.kty, self.crv.as_deref()) {
            ("RSA", _) => {
                let mut n = number(&self.n)?;
                // Some providers write the sign of the number, too.
                if n[0] == 0 {
                    n.remove(0);
                }
                let e = number(&self.e)?;
                Some(Material::Rsa(RsaPublicKeyComponents { n, e }))
            }
            ("EC", Some("P-256")) => {
                let key = UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point(32)?);
                Some(Material::Curve("ES256", key))
            }
            ("EC", Some("P-384")) => {
                let key = UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point(48)?);
                Some(Material::Curve("ES384", key))
            }
            ("OKP", Some("Ed25519")) => {
                let key = UnparsedPublicKey::new(&signature::ED25519, number(&self.x)?);
                Some(Material::Curve("EdDSA", key))
            }
            _ => None,
        })
    }
}

impl Key {
    fn kind(&self) -> &'static str {
        match self.material {
            Material::Rsa(_) => "RSA",
            Material::Curve(name, _) => name,
        }
    }

    /// Whether the key may have signed a token with this `kid`. Both ids are optional (RFC 7515, 4.1.4).
    fn may_match(&self, id: Option<&str>) -> bool {
        self.id.as_deref().zip(id).is_none_or(|(own, id)| own == id)
    }

    fn verify(&self, algorithm: &str, signed: &[u8], proof: &[u8]) -> Result<(), TokenError> {
        let other = || TokenError::Algorithm(Quoted::new(algorithm));
        let algorithm = canonical(algorithm);
        let only = self.algorithm.as_deref().map(canonical);
        if only.is_some_and(|only| only != algorithm) {
            return Err(other());
        }
        let verified = match &self.material {
            Material::Rsa(key) => {
                let parameters = rsa_parameters(algorithm).ok_or_else(other)?;
                key.verify(parameters, signed, proof)
            }
            Material::Curve(name, key) if *name == algorithm => key.verify(signed, proof),
            Material::Curve(..) => return Err(other()),
        };
        verified.map_err(|_| TokenError::Signature)
    }
}

/// RFC 9864 gives EdDSA with an Ed25519 key a second name.
fn canonical(algorithm: &str) -> &str {
    match algorithm {
        "Ed25519" => "EdDSA",
        other => other,
    }
}

fn rsa_parameters(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

#[derive(Deserialize)]
struct Header {
    alg: String,
    kid: Option<String>,
    /// Extensions that the reader must understand. This one knows none.
    crit: Option<Value>,
}

/// Checks a token at a time in Unix ms.
///
/// # Errors
/// [`TokenError`].
pub fn verify(
    token: &str,
    keys: &TokenKeys,
    expected: &Expected<'_>,
    now_ms: i64,
) -> Result<Login, TokenError> {
    verify_claims(token, keys, expected, now_ms).map(|(login, _)| login)
}

/// As [`verify`], and also returns all claims.
///
/// # Errors
/// [`TokenError`].
pub fn verify_claims(
    token: &str,
    keys: &TokenKeys,
    expected: &Expected<'_>,
    now_ms: i64,
) -> Result<(Login, Map<String, Value>), TokenError> {
    let (claims, signer) = check_signature(token, keys)?;
    let claims = decode(claims)?;
    check_issuer(&claims, expected)?;
    check_audience(&claims, expected)?;
    Ok((login_of(&claims, signer, expected, now_ms)?, claims))
}

/// Returns the claims of a JWT that one of the keys has signed. *The caller must check the claims.*
///
/// # Errors
/// [`TokenError`].
#[doc(hidden)]
pub fn signed_claims(token: &str, keys: &TokenKeys) -> Result<Map<String, Value>, TokenError> {
    decode(check_signature(token, keys)?.0)
}

/// Returns the encoded claims, and the key that signed them.
fn check_signature<'a>(
    token: &'a str,
    keys: &TokenKeys,
) -> Result<(&'a str, KeyFingerprint), TokenError> {
    let (signed, proof) = token.rsplit_once('.').ok_or(TokenError::Form)?;
    let (header, claims) = signed.split_once('.').ok_or(TokenError::Form)?;
    let header: Header = decode(header)?;
    if header.crit.is_some() {
        return Err(TokenError::Form);
    }
    let id = header.kid.as_deref();
    let mut refusal = TokenError::UnknownKey(Quoted::new(id.unwrap_or_default()));
    for key in keys.0.iter().filter(|key| key.may_match(id)) {
        let proof = URL_SAFE_NO_PAD.decode(proof);
        let proof = proof.map_err(|_| TokenError::Form)?;
        match key.verify(&header.alg, signed.as_bytes(), &proof) {
            Ok(()) => return Ok((claims, key.fingerprint)),
            // A key for another algorithm says less about the token.
            Err(_) if refusal == TokenError::Signature => {}
            Err(error) => refusal = error,
        }
    }
    Err(refusal)
}

fn decode<T: DeserializeOwned>(part: &str) -> Result<T, TokenError> {
    let json = URL_SAFE_NO_PAD.decode(part).map_err(|_| TokenError::Form)?;
    serde_json::from_slice(&json).map_err(|_| TokenError::Form)
}

/// A claim, unless it is missing or null.
fn present<'a>(claims: &'a Map<String, Value>, name: &str) -> Option<&'a Value> {
    claims.get(name).filter(|value| !value.is_null())
}

fn missing(claim: &str) -> TokenError {
    TokenError::Claim(claim.to_owned())
}

fn check_issuer(claims: &Map<String, Value>, expected: &Expected<'_>) -> Result<(), TokenError> {
    match claims.get("iss").and_then(Value::as_str) {
        Some(issuer) if issuer == expected.issuer => Ok(()),
        Some(issuer) => Err(TokenError::Issuer(Quoted::new(issuer))),
        None => Err(missing("iss")),
    }
}

fn check_audience(claims: &Map<String, Value>, expected: &Expected<'_>) -> Result<(), TokenError> {
    let audience = present(claims, "aud").ok_or_else(|| missing("aud"))?;
    let is_expected = |one: &Value| {
        expected
            .audiences
            .iter()
            .any(|wanted| one.as_str() == Some(wanted))
    };
    let is_for_us = match audience {
        Value::Array(all) => all.iter().any(is_expected),
        one => is_expected(one),
    };
    if !is_for_us {
        return Err(TokenError::Audience(Quoted::new(&audience.to_string())));
    }
    Ok(())
}

/// Checks the times of a token, and returns the login of its user.
fn login_of(
    claims: &Map<String, Value>,
    signer: KeyFingerprint,
    expected: &Expected<'_>,
    now_ms: i64,
) -> Result<Login, TokenError> {
    // Seconds, which may have a fraction.
    let time_ms = |name: &str| {
        let seconds = claims.get(name).and_then(Value::as_f64);
        seconds.map(|seconds| (seconds * 1000.0) as i64)
    };
    let skew_ms = i64::from(expected.clock_skew_s) * 1000;
    let ends_ms = time_ms("exp").ok_or_else(|| missing("exp"))?;
    let ends_ms = ends_ms.saturating_add(skew_ms);
    if now_ms >= ends_ms {
        return Err(TokenError::Expired);
    }
    if present(claims, "nbf").is_some() {
        let begins_ms = time_ms("nbf").ok_or_else(|| missing("nbf"))?;
        if now_ms < begins_ms.saturating_sub(skew_ms) {
            return Err(TokenError::TooEarly);
        }
    }
    let user = claims.get(expected.user_claim).and_then(Value::as_str);
    let user = user.ok_or_else(|| missing(expected.user_claim))?;
    if user.is_empty() {
        return Err(UserNameError::Empty.into());
    }
    check_verified(claims, expected.user_claim)?;
    let user = UserName::new(&format!("{}{user}", expected.user_prefix))?;
    let proof = Proof::Token { ends_ms, signer };
    Ok(Login { user, proof })
}

/// Checks that the provider does not mark the user name as unverified (OpenID Connect Core, 5.1). Many providers omit the mark.
///
/// # Errors
/// [`TokenError::UnverifiedEmail`].
pub fn check_verified(claims: &Map<String, Value>, user_claim: &str) -> Result<(), TokenError> {
    let verified = claims.get("email_verified");
    if user_claim == "email" && verified.is_some_and(|it| *it == false || it == "false") {
        return Err(TokenError::UnverifiedEmail);
    }
    Ok(())
}

/// The first message of a client: `n,a=USER,^Aauth=Bearer TOKEN^A^A`, where `^A` is the byte 1. The user may be missing.
#[derive(Debug, PartialEq, Eq)]
pub struct TokenMessage {
    authzid: Option<String>,
    token: Secret,
}

impl TokenMessage {
    /// A token that comes without a message, as in HTTP.
    pub(crate) fn of_token(token: Secret) -> Self {
        Self {
            authzid: None,
            token,
        }
    }

    /// Returns the message with which a client sends a token, and extensions (KIP-342).
    #[must_use]
    pub fn encode(token: &Secret, extensions: &[(String, String)]) -> Secret {
        let pairs: String = extensions
            .iter()
            .flat_map(|(name, value)| [name, "=", value, "\x01"])
            .collect();
        let parts = [
            b"n,,\x01auth=Bearer ",
            token.expose(),
            b"\x01",
            pairs.as_bytes(),
            b"\x01",
        ];
        Secret::new(parts.concat())
    }

    /// Reads a message. Extensions are ignored.
    pub(crate) fn parse(message: &[u8]) -> Option<Self> {
        let text = std::str::from_utf8(message).ok()?;
        let (header, pairs) = text.strip_suffix("\x01\x01")?.split_once('\x01')?;
        let authzid = match header.strip_prefix("n,")?.strip_suffix(',')? {
            "" => None,
            named => {
                let name = named.strip_prefix("a=")?;
                Some(name.replace("=2C", ",").replace("=3D", "="))
            }
        };
        let mut pairs = pairs.split('\x01');
        let (scheme, token) = pairs
            .find_map(|pair| pair.strip_prefix("auth="))?
            .split_once(' ')?;
        scheme.eq_ignore_ascii_case("bearer").then(|| Self {
            authzid,
            token: Secret::from(token.trim_start_matches(' ')),
        })
    }

    /// Whether the token has the form of a JWT, and none of the keys signed it. Newer keys may accept such a token.
    #[must_use]
    pub fn lacks_signer(&self, keys: &TokenKeys) -> bool {
        let token = std::str::from_utf8(self.token.expose()).unwrap_or_default();
        check_signature(token, keys).is_err_and(|error| error != TokenError::Form)
    }

    /// Checks the token, as [`verify`]. The client may know the reason of a failure: it depends only on its token, and the claims
    /// are read only if the signature is right.
    ///
    /// # Errors
    /// When the token is refused, or belongs to another user than the client named.
    pub fn check(
        &self,
        keys: &TokenKeys,
        expected: &Expected<'_>,
        now_ms: i64,
    ) -> Result<Login, Failure> {
        self.identify(keys, expected, None, now_ms)
            .map(|it| it.login)
    }

    /// As [`Self::check`], and reads the groups from a claim.
    ///
    /// # Errors
    /// Also when the groups may be incomplete.
    pub fn identify(
        &self,
        keys: &TokenKeys,
        expected: &Expected<'_>,
        groups_claim: Option<&str>,
        now_ms: i64,
    ) -> Result<Identity, Failure> {
        self.identify_with(keys, expected, AudienceRule::Required, groups_claim, now_ms)
    }

    /// As [`Self::identify`], with another rule for the audience.
    ///
    /// # Errors
    /// As [`Self::identify`].
    #[doc(hidden)]
    pub fn identify_with(
        &self,
        keys: &TokenKeys,
        expected: &Expected<'_>,
        audience: AudienceRule<'_>,
        groups_claim: Option<&str>,
        now_ms: i64,
    ) -> Result<Identity, Failure> {
        let refused = |reason: &dyn fmt::Display| {
            let cause = format!("the token is refused: {reason}");
            Failure {
                answer: format!("Authentication failed: {cause}"),
                cause,
            }
        };
        let invalid = |error: TokenError| refused(&error);
        let token = std::str::from_utf8(self.token.expose()).unwrap_or_default();
        let (claims, signer) = check_signature(token, keys).map_err(invalid)?;
        let claims: Map<String, Value> = decode(claims).map_err(invalid)?;
        check_issuer(&claims, expected).map_err(invalid)?;
        let needs_audience = audience.needs_audience(&claims);
        if needs_audience.map_err(|reason| refused(&reason))? {
            check_audience(&claims, expected).map_err(invalid)?;
        }
        let login = login_of(&claims, signer, expected, now_ms).map_err(invalid)?;
        let profile = Profile::of_claims(&claims, groups_claim).map_err(|error| refused(&error))?;
        let user = login.user.as_str();
        let claimed = user.strip_prefix(expected.user_prefix).unwrap_or(user);
        match &self.authzid {
            Some(other) if other != user && other != claimed => {
                Err(refused(&"the authorization id is not its user"))
            }
            _ => Ok(Identity { login, profile }),
        }
    }
}
