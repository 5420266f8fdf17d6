//! Logins and permissions as pure functions and state machines, without sockets, clocks and disks.
//!
//! | question | go to |
//! |---|---|
//! | which frames may a connection send | [`login::LoginState`] |
//! | is the password right | [`sasl::SaslServer`], with the credentials in [`Users`] |
//! | which user has this certificate | [`certificate::CertificateRules`] |
//! | is the token valid | [`oauth::verify`] |
//! | which groups has its user | [`Profile`] |
//! | who sends a request to the gRPC or HTTP port | [`http::HttpLogin`] |
//! | is the cookie of the console valid | [`session::Sessions`] |
//! | may the caller do this | [`decide`], with the ACLs in [`acl::Acls`] and [`AccessSettings`] |
//! | how does a client log in | [`scram::ScramClient`], [`plain::PlainMessage`] |
//!
//! # Invariants
//! - An unknown user and a wrong password get the same answers after the same steps.
//! - A DENY wins over each ALLOW. Only nodes and super users need no ACL.
//! - Secrets are compared in constant time, and `Debug` hides them.
//! - Time and randomness are arguments, so that a simulation can repeat each run.

#![cfg_attr(not(test), warn(clippy::disallowed_methods))]

pub mod acl;
pub mod act_for;
pub mod address_limits;
pub mod bucket;
pub mod certificate;
pub mod dead_letter_topics;
mod decide;
pub mod http;
pub mod login;
pub mod oauth;
pub mod plain;
mod principal;
pub mod profile;
pub mod quota;
mod rights;
pub mod sasl;
pub mod scram;
mod secret;
pub mod session;
mod settings;
pub mod url;
mod users;

pub use decide::{AllowRule, Decision, DenyRule, authorized_operations, decide, decide_any_topic};
pub use principal::{
    Caller, MAX_USER_NAME_BYTES, Principal, PrincipalError, UserName, UserNameError,
};
pub use profile::{GroupName, Identity, Profile};
pub use rights::Rights;
pub use secret::Secret;
pub use settings::{AccessMode, AccessSettings, SuperUsers, SuperUsersError, UnknownMode};
pub use users::{Login, Proof, UserCredential, Users};
