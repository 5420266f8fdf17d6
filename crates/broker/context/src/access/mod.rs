//! The permissions of callers: what handlers ask before they answer.
//!
//! A handler calls [`Context::may`](crate::context::Context::may) for one resource, or [`Context::rights`](crate::context::Context::rights) for several. Both record denials, which `denials`
//! keeps for operators. *The rules themselves are in [`dlog_security::decide`]; no handler reads ACLs.*
//!
//! * `rights`: the answers for one request. `denied`: the denials of all nodes.
//! * `audit`: logs changes with their callers. `commit_lines`: bounds the lines for commits.
//! * `changes`: changes of users, ACLs, the access mode and quotas.
//! * `passwords`: those that arrive as text. `ports`: the clients of the gRPC and HTTP ports. `port_clients`: how these ports
//!   reach the cluster.
//! * `tokens`: those of an identity provider. `profiles`: the groups of sessions.
//! * `quotas`: the amounts that clients have left. `charges`: counts the bytes and the time of requests. `mutations`: counts
//!   created and deleted partitions.

mod audit;
mod changes;
mod charges;
pub(crate) mod commit_lines;
pub(crate) mod denials;
mod denied;
mod mutations;
pub(crate) mod passwords;
mod port_clients;
mod ports;
pub mod profiles;
pub mod quotas;
mod rights;
pub mod tokens;

pub use commit_lines::CommitLines;
pub use denials::{Denial, Denials, DeniedRequests, Times};
pub use denied::local_deny_rules;
pub use denied::still_denied;
pub use denied::{denied_requests, deny_rules};
pub use mutations::Mutations;
pub use passwords::Passwords;
pub use port_clients::PortClients;
pub use ports::{PortLogins, PortRights};
pub use quotas::{Quotas, Traffic};
pub use rights::Rights;
pub use tokens::Tokens;
