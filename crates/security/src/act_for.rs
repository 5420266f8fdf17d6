//! Requests that a node sends for a client of its gRPC or HTTP port.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::principal::{Caller, Principal, PrincipalError};
use crate::profile::{Identity, Profile};
use crate::scram::ScramMechanism;
use crate::users::{Login, Proof};

/// The key of the API. Kafka's are far below.
pub const KEY: i16 = 10_001;

/// The first frame of a connection between nodes that carries requests of a client. Afterwards the connection has the rights of
/// that client. No text stands for a node, so a node cannot act for another one.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ActFor {
    principal: String,
    host: IpAddr,
    /// The credential that the client logged in with: the mechanism and the number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    credential: Option<(ScramMechanism, u64)>,
    /// Earlier releases ignore it. The cluster has no ACLs for groups while one of them runs.
    #[serde(default, skip_serializing_if = "Profile::is_empty")]
    profile: Profile,
    /// When the token of the client ends, in Unix ms. The node that the client is connected to ends its calls then.
    #[serde(skip)]
    pub token_ends_ms: Option<i64>,
}

impl ActFor {
    /// Requests for a client at an address; `None` for one without a login.
    #[must_use]
    pub fn new(login: Option<&Login>, host: IpAddr) -> Self {
        let principal = match login {
            Some(login) => Principal::User(login.user.clone()),
            None => Principal::Anonymous,
        };
        Self {
            principal: principal.to_string(),
            host,
            profile: Profile::default(),
            credential: login.and_then(|login| match login.proof {
                Proof::Password { mechanism, number } => Some((mechanism, number)),
                Proof::Token { .. } | Proof::Certificate => None,
            }),
            token_ends_ms: login.and_then(|login| match login.proof {
                Proof::Token { ends_ms, .. } => Some(ends_ms),
                Proof::Password { .. } | Proof::Certificate => None,
            }),
        }
    }

    /// Requests for a client that has logged in.
    #[must_use]
    pub fn of(identity: Identity, host: IpAddr) -> Self {
        Self {
            profile: identity.profile,
            ..Self::new(Some(&identity.login), host)
        }
    }

    /// The groups and the person.
    #[must_use]
    pub fn profile(&self) -> &Profile {
        &self.profile
    }

    /// The principal, such as `User:billing`.
    #[must_use]
    pub fn principal(&self) -> &str {
        &self.principal
    }

    /// The client, with its login.
    ///
    /// # Errors
    /// When the principal is not a user.
    pub fn caller(&self) -> Result<(Caller, Option<Login>), PrincipalError> {
        let principal: Principal = self.principal.parse()?;
        let login = match (&principal, self.credential) {
            (Principal::User(user), Some((mechanism, number))) => Some(Login {
                user: user.clone(),
                proof: Proof::Password { mechanism, number },
            }),
            _ => None,
        };
        Ok((
            Caller::new(principal, self.host).with_profile(self.profile.clone()),
            login,
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::principal::UserName;

    #[test]
    fn a_client_is_read_back_and_a_node_is_refused() {
        let login = Login {
            user: UserName::new("billing").unwrap(),
            proof: Proof::Password {
                mechanism: ScramMechanism::Sha256,
                number: u64::MAX,
            },
        };
        let host = "10.0.0.5".parse().unwrap();
        for login in [None, Some(login)] {
            let sent = serde_json::to_string(&ActFor::new(login.as_ref(), host)).unwrap();
            let (caller, found) = serde_json::from_str::<ActFor>(&sent)
                .unwrap()
                .caller()
                .unwrap();
            assert_eq!((caller.host(), &found), (host, &login));
        }
        for principal in ["Node", "", "User:", "User:*"] {
            let sent = format!(r#"{{"principal":"{principal}","host":"10.0.0.5"}}"#);
            let sent: ActFor = serde_json::from_str(&sent).unwrap();
            assert!(sent.caller().is_err(), "{principal}");
        }
    }
}
