//! Checks an ID token (OpenID Connect Core, 3.1.3.7 and 12.2), and reads its user. Pure.

use dlog_security::oauth::{Expected, TokenError, TokenKeys, check_verified, verify_claims};
use dlog_security::profile::find_claim;
use dlog_security::{Identity, Login, Profile, Proof, UserName};
use serde_json::Value;

use crate::error::{Error, Result, quoted};
use crate::http::{Object, text};

const CLOCKS: &str = "compare the clocks of this node and of the identity provider";

/// The settings with which all tokens are read.
#[derive(Clone, Debug)]
pub struct TokenRules {
    /// The claim with the name of the user.
    pub user_claim: String,
    /// The text that is put before that name.
    pub user_prefix: String,
    /// The claim with the groups.
    pub groups_claim: Option<String>,
    /// Whether unknown groups are unsafe, because an ACL denies a group or the groups are required.
    pub needs_groups: bool,
    /// The largest difference of the clocks, in seconds.
    pub clock_skew_s: u32,
}

/// The request that an ID token answers.
pub(crate) struct Asked<'a> {
    pub issuer: &'a str,
    pub client_id: &'a str,
    pub nonce: &'a str,
    /// The subject of the session, if the token renews one.
    pub subject: Option<&'a str>,
}

/// A valid ID token.
pub(crate) struct IdToken<'a> {
    rules: &'a TokenRules,
    proof: Proof,
    claims: Object,
}

impl<'a> IdToken<'a> {
    pub(crate) fn check(
        token: &str,
        keys: &TokenKeys,
        asked: &Asked<'_>,
        rules: &'a TokenRules,
        now_ms: i64,
    ) -> Result<Self> {
        let expected = Expected {
            issuer: asked.issuer,
            audiences: &[asked.client_id.to_owned()],
            user_claim: "sub",
            user_prefix: "",
            clock_skew_s: rules.clock_skew_s,
        };
        let (Login { proof, .. }, claims) =
            verify_claims(token, keys, &expected, now_ms).map_err(explain)?;
        let issued_s = claims.get("iat").and_then(Value::as_f64);
        let issued_s = issued_s.ok_or_else(|| explain(TokenError::Claim("iat".to_owned())))?;
        if issued_s > now_ms as f64 / 1000.0 + f64::from(rules.clock_skew_s) {
            return Err(explain(TokenError::TooEarly));
        }
        if let Some(party) = text(&claims, "azp").filter(|it| *it != asked.client_id) {
            return Err(Error::Token(format!(
                "it was issued to another client, `{}`",
                quoted(party)
            )));
        }
        let audiences = claims.get("aud").and_then(Value::as_array);
        let is_shared = audiences.is_some_and(|all| all.iter().any(|it| it != asked.client_id));
        if is_shared && text(&claims, "azp").is_none() {
            return Err(Error::Token(
                "it has further audiences, and no claim azp with console.oidc.client.id".to_owned(),
            ));
        }
        // A renewed token need not repeat the nonce.
        if text(&claims, "nonce").map_or(asked.subject.is_none(), |it| it != asked.nonce) {
            return Err(Error::Token(
                "its nonce is not that of this sign-on".to_owned(),
            ));
        }
        if asked
            .subject
            .is_some_and(|it| Some(it) != text(&claims, "sub"))
        {
            return Err(Error::Token(
                "its subject is not that of the session".to_owned(),
            ));
        }
        Ok(Self {
            rules,
            proof,
            claims,
        })
    }

    pub(crate) fn subject(&self) -> &str {
        text(&self.claims, "sub").unwrap_or_default()
    }

    /// Whether the user or the groups are missing. Okta may have them only at its UserInfo endpoint.
    ///
    /// # Errors
    /// When the groups are cut off.
    pub(crate) fn lacks_claims(&self) -> Result<bool> {
        self.profile()?;
        let mut needed = self
            .rules
            .groups_claim
            .iter()
            .chain([&self.rules.user_claim]);
        Ok(needed.any(|name| find_claim(&self.claims, name).is_none()))
    }

    /// Whether the person must not continue without the missing claims. `had_groups` is whether the session has groups so far.
    pub(crate) fn depends_on_user_info(&self, had_groups: bool) -> bool {
        let rules = self.rules;
        find_claim(&self.claims, &rules.user_claim).is_none() || rules.needs_groups || had_groups
    }

    /// Adds the claims of the UserInfo endpoint that the token lacks.
    pub(crate) fn add(&mut self, user_info: Object) -> Result<()> {
        if text(&user_info, "sub") != Some(self.subject()) {
            return Err(Error::Token(
                "the userinfo_endpoint describes another subject".to_owned(),
            ));
        }
        fill(&mut self.claims, user_info);
        Ok(())
    }

    /// Returns the user. Its login ends with the token, and at `latest_ms` at the latest.
    pub(crate) fn identity(&self, latest_ms: i64) -> Result<Identity> {
        let claim = &self.rules.user_claim;
        let name =
            text(&self.claims, claim).ok_or_else(|| explain(TokenError::Claim(claim.clone())))?;
        check_verified(&self.claims, claim).map_err(explain)?;
        let user = UserName::new(&format!("{}{name}", self.rules.user_prefix));
        let (user, mut proof) = (user.map_err(|error| explain(error.into()))?, self.proof);
        if let Proof::Token { ends_ms, .. } = &mut proof {
            *ends_ms = latest_ms.min(*ends_ms);
        }
        Ok(Identity {
            login: Login { user, proof },
            profile: self.profile()?,
        })
    }

    fn profile(&self) -> Result<Profile> {
        let profile = Profile::of_claims(&self.claims, self.rules.groups_claim.as_deref());
        profile.map_err(|error| Error::Token(error.to_string()))
    }
}

fn fill(claims: &mut Object, further: Object) {
    for (name, value) in further {
        match (claims.entry(name).or_insert(Value::Null), value) {
            (Value::Object(own), Value::Object(further)) => fill(own, further),
            (own @ Value::Null, value) => *own = value,
            _ => {}
        }
    }
}

/// The texts of [`TokenError`] name the settings for the tokens of Kafka clients.
fn explain(error: TokenError) -> Error {
    Error::Token(match error {
        TokenError::Issuer(found) => {
            format!("its issuer is {found}, which is not console.oidc.issuer")
        }
        TokenError::Audience(found) => {
            format!("its audience is {found}, which is not console.oidc.client.id")
        }
        TokenError::UnknownKey(id) => {
            format!("its key {id} is not among the keys of the identity provider")
        }
        TokenError::Expired | TokenError::TooEarly => format!("{error}; {CLOCKS}"),
        _ => error.to_string(),
    })
}
