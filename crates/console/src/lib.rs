//! The HTTP port: the web console, metrics for Prometheus, and health for service managers and load balancers.
//!
//! | path | answer |
//! |---|---|
//! | `/` | the console, whose source is in `web/` |
//! | `/api/v1` | the REST API of the console; `/api/v1/openapi.json` describes it |
//! | `/registry` | the schema registry, which can also have a port of its own |
//! | `/help` | names the other paths |
//! | `/metrics` | metrics of the node and its process, OpenMetrics text 1.0, with at most 1,000 partitions |
//! | `/metrics/partitions` | metrics of the partitions, topics and groups that `/metrics` leaves out |
//! | `/health/live` | 200 as long as the process serves HTTP |
//! | `/health/ready` | 200 if the server serves clients and the metadata quorum has a majority, otherwise 503 |
//! | `/cluster/safe-to-stop?node=N` | 200 if node N can be stopped, otherwise 409 with the reasons |
//!
//! On a cluster whose ACLs count, the API needs a login and has the rights of its user. Metrics need a login with the right DESCRIBE
//! on the cluster. The files of the page and the paths below `/health` need none.
//!
//! Invariants: the port opens before the logs, so that a long recovery can be watched. Clients cannot use more resources than
//! [`Limits`] allows. No GET request changes the cluster. Records are read and changes are made as a Kafka client, so ACLs and
//! quotas apply. Health and metrics need no worker of the server: see [`ConsolePort::bind_apart`].

mod access;
mod api;
mod blocking;
mod health;
mod idle;
mod node;
mod page;
mod port_thread;
mod process;
mod routes;
mod server;
mod system;

pub use access::{Access, Reach};
pub use dlog_security::Rights;
pub use health::{
    CatchUp, CheckLogin, ConsoleState, HasLostMajority, Health, ReasonsToKeep, StartProgress,
};
pub use node::{Admitted, Answer, Node, NodeChange, NodeInfo, SignOnNode};
pub use server::{Console, ConsoleError, ConsolePort, Limits};
