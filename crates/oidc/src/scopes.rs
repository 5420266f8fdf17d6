//! The scopes that a sign-on requests, and the further visits to the provider that may follow it. Pure.
//!
//! Providers differ in what they require for a refresh token, and asking for more than that does harm: Keycloak turns
//! `offline_access` into a token that outlives the person's session, and Entra refuses `prompt=consent` to people who may not
//! consent. So a sign-on asks for more only after it has received no refresh token.

use serde::{Deserialize, Serialize};

pub(crate) const GROUPS: &str = "groups";
pub(crate) const OFFLINE_ACCESS: &str = "offline_access";

/// What a visit requests in addition to the configured scopes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extras {
    pub groups: bool,
    pub offline_access: bool,
    /// Whether it sends `prompt=consent` (OpenID Connect Core, 11).
    pub consent: bool,
}

impl Extras {
    /// The parameter `scope`.
    pub(crate) fn scope(self, configured: &[String]) -> String {
        let mut scopes = vec!["openid"];
        let added = [(GROUPS, self.groups), (OFFLINE_ACCESS, self.offline_access)];
        let added = added.into_iter().filter(|(_, is_added)| *is_added);
        let configured = configured.iter().flat_map(|it| it.split_whitespace());
        for scope in configured.chain(added.map(|(name, _)| name)) {
            if !scopes.contains(&scope) {
                scopes.push(scope);
            }
        }
        scopes.join(" ")
    }

    /// The next request after the error `invalid_scope`. `groups` is dropped last, because a DENY may depend on it.
    pub(crate) fn after_invalid_scope(self) -> Option<Self> {
        (self.groups || self.offline_access).then_some(Self {
            groups: self.groups && self.offline_access,
            ..Self::default()
        })
    }

    /// The next request after a response without a refresh token. `may_add` is whether `offline_access` may be added.
    pub(crate) fn after_no_refresh_token(
        self,
        configured: &[String],
        may_add: bool,
    ) -> Option<Self> {
        let mut next = self;
        let scope = self.scope(configured);
        if scope.split(' ').any(|it| it == OFFLINE_ACCESS) {
            next.consent = true;
        } else {
            next.offline_access = may_add;
        }
        (next != self).then_some(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The scope and the prompt of each request after the first one.
    fn further(
        first: Extras,
        configured: &[String],
        next: impl Fn(Extras) -> Option<Extras>,
    ) -> Vec<(String, bool)> {
        let all = std::iter::successors(Some(first), |it| next(*it)).skip(1);
        all.map(|it| (it.scope(configured), it.consent)).collect()
    }

    #[test]
    fn consent_is_the_last_resort_for_a_refresh_token() {
        let offline = |consent| ("openid email offline_access".to_owned(), consent);
        for (configured, may_add, expected) in [
            ("email", true, vec![offline(false), offline(true)]),
            ("email", false, vec![]),
            ("email openid offline_access", false, vec![offline(true)]),
        ] {
            let configured = [configured.to_owned()];
            let next = |it: Extras| it.after_no_refresh_token(&configured, may_add);
            assert_eq!(further(Extras::default(), &configured, next), expected);
        }
    }

    #[test]
    fn groups_are_the_last_scope_to_be_dropped() {
        let first = Extras {
            groups: true,
            offline_access: true,
            consent: false,
        };
        assert_eq!(
            further(first, &[], Extras::after_invalid_scope),
            ["openid groups", "openid"].map(|it| (it.to_owned(), false))
        );
    }
}
