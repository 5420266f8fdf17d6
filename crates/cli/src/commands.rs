//! One module per command.

pub mod acl;
pub mod backup;
pub mod bench;
pub mod client;
pub mod cluster;
pub mod config;
pub mod connection;
pub mod consume;
pub mod demo;
pub mod doctor;
pub mod group;
pub mod health;
pub mod kubernetes;
pub mod log;
pub mod mirror;
pub mod password;
pub mod produce;
pub mod quota;
pub mod recover;
pub mod remote;
pub mod schema;
pub mod serve;
pub mod topic;
pub mod transaction;
pub mod user;
