//! Clients go on while their logins expire every ten seconds: with tokens, across a key rotation, and with SCRAM.
//!
//! Each client has its own server, so the server's counts of logins and connections show how the client renews its logins.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};
use std::{fs, thread};

use anyhow::{Context, Result, ensure};

use super::issuer::{AUDIENCE, ISSUER, Issuer, LIFETIME, USER};
use super::node::Node;
use super::programs::{Library, Programs, SCRAM, login};
use super::steady::{Load, Steady};
use crate::process::must;
use crate::{retry, server};

const OAUTHBEARER: &str = "OAUTHBEARER";
const CASES: [(Library, &str); 5] = [
    (Library::Java, OAUTHBEARER),
    (Library::Librdkafka, OAUTHBEARER),
    (Library::Java, SCRAM),
    (Library::Librdkafka, SCRAM),
    (Library::OldProtocol, SCRAM),
];
/// Records are rare, so that logins end during waiting fetches.
const RARE: Load = Load {
    interval_ms: 3_000,
    ..Load::LIGHT
};

pub(super) fn run(programs: &Programs, folder: &Path, duration: Duration) -> Result<()> {
    let issuer = Issuer::start()?;
    let jwks = folder.join("keys.json");
    issuer.publish(&[0], &jwks)?;
    let cases = CASES
        .iter()
        .map(|&case| Case::start(programs, folder, case, &issuer, &jwks));
    let cases = cases.collect::<Result<Vec<_>>>()?;
    let begun = Instant::now();
    let publish = |keys: &[usize], version| {
        issuer.publish(keys, &jwks)?;
        cases
            .iter()
            .try_for_each(|case| case.until_keys_read(version))
    };
    publish(&[0, 1], 2)?;
    issuer.sign_with(1);
    // The tokens of the old key expire.
    thread::sleep(LIFETIME);
    publish(&[1], 3)?;
    println!("the key is replaced after {} s", begun.elapsed().as_secs());
    thread::sleep(duration.saturating_sub(begun.elapsed()));
    let verdicts: Vec<_> = cases.into_iter().map(|case| case.judge(duration)).collect();
    verdicts.into_iter().collect()
}

/// A client with its server.
struct Case {
    client: Steady,
    node: Node,
    library: Library,
    /// The counts after the client's first record.
    at_start: Counts,
}

impl Case {
    fn start(
        programs: &Programs,
        folder: &Path,
        (library, mechanism): (Library, &str),
        issuer: &Issuer,
        jwks: &Path,
    ) -> Result<Self> {
        let name = format!("{}-{mechanism}", library.name()).to_lowercase();
        let folder = folder.join(&name);
        fs::create_dir(&folder)?;
        // Only the token limits a login with OAUTHBEARER.
        let limit_ms = if mechanism == OAUTHBEARER {
            0
        } else {
            LIFETIME.as_millis()
        };
        let settings = [
            (
                "sasl.enabled.mechanisms",
                "OAUTHBEARER,SCRAM-SHA-256,SCRAM-SHA-512",
            ),
            (
                "sasl.oauthbearer.jwks.endpoint.url",
                &format!("file://{}", jwks.display()),
            ),
            ("sasl.oauthbearer.expected.issuer", ISSUER),
            ("sasl.oauthbearer.expected.audience", AUDIENCE),
            ("sasl.oauthbearer.clock.skew.seconds", "0"),
            ("connections.max.reauth.ms", &limit_ms.to_string()),
        ];
        let node = Node::start(&programs.dlog, &folder, &settings)?;
        if mechanism != OAUTHBEARER {
            node.admin.add_user(USER)?;
        }
        node.admit(USER, &name)?;
        let mut program = programs.command(library, &login(&node.secured, USER, mechanism));
        program
            .env("COMPAT_ISSUER", issuer.url())
            .env("no_proxy", "127.0.0.1");
        let client = Steady::start(program, &node.admin.bootstrap, &name, RARE, &folder)?;
        client.until_round_trip()?;
        Ok(Self {
            at_start: Counts::of(&node)?,
            client,
            node,
            library,
        })
    }

    /// Waits until the server has read this many versions of the JWKS file.
    fn until_keys_read(&self, versions: usize) -> Result<()> {
        retry("the new keys", || {
            let read = self.node.server.log()?.matches("token_keys_read").count();
            ensure!(read >= versions, "the server has read {read} files");
            Ok(())
        })
    }

    fn judge(self, duration: Duration) -> Result<()> {
        let name = self.client.topic.clone();
        self.client.until_round_trip()?;
        let counts = Counts::of(&self.node)?;
        let logins = counts.logins - self.at_start.logins;
        let connections = counts.connections - self.at_start.connections;
        let all = self.client.stop()?;
        println!(
            "{name}: {} records, slowest write {} ms; {logins} logins, {connections} new connections",
            all.acked.len(),
            all.max_latency_ms()
        );
        ensure!(
            counts.failures == 0.0,
            "{name}: {} logins failed",
            counts.failures
        );
        ensure!(
            self.node.admin.numbers(&name)?.iter().eq(&all.acked),
            "{name}: the stored records are not the acknowledged ones"
        );
        let (renewals, kind) = match self.library {
            Library::OldProtocol => (connections, "new connections"),
            _ => (logins - connections, "logins on open connections"),
        };
        ensure!(
            renewals >= duration.div_duration_f64(LIFETIME),
            "{name}: only {renewals} {kind}"
        );
        self.node.server.stop()
    }
}

/// Counters of a server.
struct Counts {
    logins: f64,
    failures: f64,
    connections: f64,
}

impl Counts {
    fn of(node: &Node) -> Result<Self> {
        let http = node.server.http.context("the server has no HTTP port")?;
        let login = format!("{}:{}", node.secured.user, node.secured.password);
        let url = format!("http://{http}/metrics");
        let text =
            must(Command::new("curl").args(["-sSf", "--noproxy", "*", "--user", &login, &url]))?;
        Ok(Self {
            logins: server::value_in(&text, "dlog_logins_total")?,
            failures: server::value_in(&text, "dlog_login_failures_total")?,
            connections: server::value_in(&text, "dlog_connections_opened_total")?,
        })
    }
}
