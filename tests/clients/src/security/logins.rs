//! All libraries log in with PLAIN, and Java and librdkafka with a certificate.
//!
//! Only the expected user has rights to a client's topic, so a record that returns proves the identity.

use std::path::Path;

use anyhow::{Context, Result};

use super::node::Node;
use super::programs::{Library, Programs, SCRAM, login};
use super::steady::{Load, Steady};
use crate::tls;

const USER: &str = "plain";
/// The subject of the certificates from [`tls::issue`].
const SUBJECT: &str = "CN=rcgen self signed cert";

pub(super) fn run(programs: &Programs, folder: &Path) -> Result<()> {
    let mechanisms = format!("PLAIN,{SCRAM},SCRAM-SHA-512");
    let node = Node::start(
        &programs.dlog,
        folder,
        &[("sasl.enabled.mechanisms", &mechanisms)],
    )?;
    node.admin.add_user(USER)?;
    let plain = login(&node.secured, USER, "PLAIN");

    let identity = folder.join("client");
    tls::issue(&node.secured.dir, &identity, &["client"])?;
    let mut certificate = plain.clone();
    certificate.push(("COMPAT_CERTIFICATE", identity.display().to_string()));
    let ssl = node
        .certificate_listener()
        .context("the ready line has one listener")?;

    let mut clients = Vec::new();
    for (kind, libraries, user, login, address) in [
        (
            "plain",
            &Library::CURRENT[..],
            USER,
            &plain,
            &*node.admin.bootstrap,
        ),
        (
            "certificate",
            &[Library::Java, Library::Librdkafka],
            SUBJECT,
            &certificate,
            ssl,
        ),
    ] {
        for &library in libraries {
            let topic = format!("{}-{kind}", library.name());
            node.admit(user, &topic)?;
            let program = programs.command(library, login);
            clients.push(Steady::start(
                program,
                address,
                &topic,
                Load::LIGHT,
                folder,
            )?);
        }
    }
    for client in clients {
        client.until_round_trip()?;
        println!("{}: writes and reads", client.topic);
    }
    node.server.stop()
}
