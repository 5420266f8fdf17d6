//! A client without a password learns nothing about the cluster on any port, and makes no thread of the server panic.
//!
//! The low four bits of the first byte choose one of [`Server::ports`]. The high four bits say how the rest of the input reaches a
//! port with TLS: 0 as it is, 1 inside TLS, 2 inside TLS with the certificate of a client that has no rights.
#![no_main]

mod client;
mod server;

// These are private modules of `dlog`, so that the target checks the code that connects the ports to the logins.
#[path = "../../../crates/cli/commands/src/commands/cluster/authority.rs"]
#[expect(dead_code, reason = "the target renews no certificates")]
mod authority;
#[path = "../../../crates/cli/commands/src/commands/serve/grpc.rs"]
mod grpc;
#[path = "../../../crates/cli/commands/src/commands/serve/http.rs"]
mod http;

use std::sync::LazyLock;

use dlog_fuzz::contains;
use libfuzzer_sys::fuzz_target;
use server::Server;

/// The part of `dlog`'s configuration that [`grpc`] and [`http`] use.
mod config {
    #[derive(Clone, Copy, Debug)]
    pub struct PortAddress {
        pub address: std::net::SocketAddr,
        pub has_tls: bool,
        pub may_use_other_port: bool,
    }
}

/// The advice that [`grpc`] and [`http`] add to an error.
fn another_address(_: &std::io::Error, _: &str) -> &'static str {
    ""
}

static SERVER: LazyLock<Server> = LazyLock::new(|| Server::start().expect("the server starts"));

// The panic hook of `libfuzzer_sys` aborts the process, also for a panic in a task of the server.
fuzz_target!(init: { LazyLock::force(&SERVER); }, |data: &[u8]| {
    if let Some((&choice, request)) = data.split_first() {
        check(usize::from(choice), request);
    }
});

fn check(choice: usize, request: &[u8]) {
    let port = &SERVER.ports[(choice & 0xF) % SERVER.ports.len()];
    let tls = [
        None,
        Some(&SERVER.clients.anonymous),
        Some(&SERVER.clients.certified),
    ][(choice >> 4) % 3];
    let answer = client::exchange(port, tls.filter(|_| port.has_tls), request);
    for secret in &SERVER.secrets {
        // libFuzzer copies compared values into inputs, and an error may quote its request.
        let is_leaked = contains(&answer, secret) && !contains(request, secret);
        assert!(
            !is_leaked,
            "{port:?} reveals {secret}: {}",
            answer.escape_ascii()
        );
    }
}
