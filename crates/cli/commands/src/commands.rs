//! One module per command.

pub mod acl;
pub mod backup;
pub mod client;
pub mod cluster;
pub mod config;
pub mod demo;
pub mod dev;
pub mod doctor;
pub mod group;
pub mod health;
pub mod kafka_tools;
pub mod kubernetes;
pub mod log;
pub mod login;
pub mod mirror;
pub mod password;
pub mod quota;
pub mod recover;
pub mod remote;
pub mod schema;
pub mod serve;
pub mod topic;
pub mod transaction;
pub mod user;
pub mod whoami;
