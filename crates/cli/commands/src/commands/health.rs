//! `dlog health`: whether the server on this machine serves clients, according to its HTTP port.
//!
//! For the health checks of containers and services, whose images have no other program that speaks HTTP. It finds the port
//! in the server's own settings, so that a check needs no arguments.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::Args;
use dlog_broker_context::connection::from_here;
use dlog_env::Net;
use dlog_env::tls::{AUTHORITIES, TlsClient, TrustedRoots};
use dlog_metadata::configs::StaticConfigs;
use dlog_metadata::configs::broker::BrokerValues;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;

use super::serve::ServeArgs;
use crate::config::resolve::port_or_off;

/// Timeout for each step: connect, and wait for the answer.
const STEP_TIMEOUT: Duration = Duration::from_secs(5);
/// Most bytes that are read of the answer, which has a few lines.
const MAX_ANSWER_BYTES: u64 = 4096;

/// Options of `dlog health`.
#[derive(Args, Debug)]
#[command(
    after_help = "Exit codes: 0 the server is serving clients; 1 it is not serving or does not respond."
)]
pub struct HealthArgs {
    /// Address of the server's HTTP port. By default it comes from the environment and the configuration file, as for `dlog
    /// serve`.
    #[arg(long, value_name = "address")]
    http: Option<String>,
    /// The server's configuration file, if it was started with one.
    #[arg(long, value_name = "path", conflicts_with = "http")]
    config: Option<PathBuf>,
    /// Also require that each replica has been in sync since the start of the server. Then the next node can be restarted.
    #[arg(long)]
    in_sync: bool,
}

/// Runs `dlog health`.
///
/// # Errors
/// When nothing answers.
pub fn run(arguments: &HealthArgs) -> Result<ExitCode> {
    let server = || {
        let resolved = ServeArgs::with_config(arguments.config.clone()).resolve();
        resolved.map(|resolved| resolved.server)
    };
    let configured = match &arguments.http {
        Some(address) => port_or_off(address).map_err(|reason| anyhow!("--http: {reason}"))?,
        None => server().map_err(|error| anyhow!("{error}"))?.http,
    };
    let port = configured.context("the HTTP port is off: start the server with --http")?;
    let address = from_here(port.address);
    let (scheme, net) = match port.has_tls {
        true => {
            // Only the folder of the certificates is needed, so a file that cannot be read does not matter.
            let settings = server().map(|server| server.broker.settings);
            ("https", Net::Tls(tls(&settings.unwrap_or_default())?))
        }
        false => ("http", Net::Tcp),
    };
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let path = if arguments.in_sync {
        "/health/in-sync"
    } else {
        "/health/ready"
    };
    let answer = runtime.block_on(ask(&net, address, path));
    let answer = answer.with_context(|| format!("no response from {scheme}://{address}"))?;
    let (is_ready, word) =
        read(&answer).with_context(|| format!("the server at {scheme}://{address} is not dlog"))?;
    println!("{word}");
    Ok(ExitCode::from(u8::from(!is_ready)))
}

/// Trusts the authority in the server's own settings, or else those of the system. The certificate need not have the address of
/// this machine for itself.
fn tls(settings: &StaticConfigs) -> Result<TlsClient> {
    let dir = BrokerValues::given(settings).security.tls_dir;
    let authority = dir.map(|dir| Path::new(&dir).join(AUTHORITIES));
    let trusted = match authority.filter(|path| path.exists()) {
        Some(path) => TrustedRoots::File(path),
        None => TrustedRoots::System,
    };
    Ok(TlsClient::new(&trusted, None, false)?)
}

async fn ask(net: &Net, address: SocketAddr, path: &str) -> std::io::Result<String> {
    let (read, mut write) = timeout(STEP_TIMEOUT, net.connect(&address.to_string())).await??;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\n\r\n");
    write.write_all(request.as_bytes()).await?;
    write.flush().await?;
    let mut answer = Vec::new();
    let mut read = read.take(MAX_ANSWER_BYTES);
    timeout(STEP_TIMEOUT, read.read_to_end(&mut answer)).await??;
    Ok(String::from_utf8_lossy(&answer).into_owned())
}

/// Whether clients are served, and the state in the server's words.
fn read(answer: &str) -> Option<(bool, &str)> {
    let (head, body) = answer.split_once("\r\n\r\n")?;
    let status = head.strip_prefix("HTTP/1.1 ")?;
    Some((status.starts_with("200"), body.trim_end()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_200_is_ready() {
        let answer =
            |status: &str, body: &str| format!("HTTP/1.1 {status}\r\nx: y\r\n\r\n{body}\n");
        assert_eq!(read(&answer("200 OK", "ready")), Some((true, "ready")));
        let starting = answer("503 Service Unavailable", "starting");
        assert_eq!(read(&starting), Some((false, "starting")));
        assert_eq!(read("SSH-2.0-OpenSSH_9.2\r\n"), None);
    }
}
