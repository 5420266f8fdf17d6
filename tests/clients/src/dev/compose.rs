//! Runs the Compose files of `tests/dev/compose`, and that of the manual. Each has the service `kafka`, whose port 9092 is
//! published, and gets the topic `orders` with three partitions.

use std::fs;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::image::IMAGE;
use crate::containers::engine::Engine;
use crate::process::must;
use crate::retry;

/// The options of kcat for the user of `bitnami.yaml`.
const LOGIN: &str = "-X security.protocol=SASL_PLAINTEXT -X sasl.mechanism=PLAIN -X sasl.username=shop -X sasl.password=for-tests";

pub fn run(engine: &Engine, root: &Path) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let of_manual = folder.path().join("manual.yaml");
    fs::write(&of_manual, super::example(root, "yaml", "KAFKA_LISTENERS")?)?;
    let own = |name: &str| root.join("tests/dev/compose").join(name);
    for (file, login) in [
        (own("apache.yaml"), ""),
        (own("confluent.yaml"), ""),
        (own("bitnami.yaml"), LOGIN),
        (of_manual, ""),
    ] {
        let compose = |words: &str| {
            let mut docker = engine.docker();
            docker
                .env("IMAGE", IMAGE)
                .args(["compose", "--file"])
                .arg(&file);
            must(docker.args(words.split(' ')))
        };
        let tried = try_file(&compose, login).with_context(|| compose("logs").unwrap_or_default());
        compose("down --volumes")?;
        tried.with_context(|| file.display().to_string())?;
        println!("  {}: works", file.display());
    }
    Ok(())
}

fn try_file(compose: &dyn Fn(&str) -> Result<String>, login: &str) -> Result<()> {
    let kcat = |words: &str| {
        let script = format!("echo placed | timeout 20 kcat -b localhost:9092 {login} {words}");
        must(Command::new("sh").args(["-c", &script]))
    };
    compose("up --detach kafka")?;
    compose("run --rm --no-TTY setup")?;
    kcat("-P -t orders -p 2")?;
    if login.is_empty() {
        check_web_ports()?;
    }
    // A new container finds the record in the volume.
    compose("kill kafka")?;
    compose("up --detach --force-recreate --wait kafka")?;
    let read = retry("the record", || kcat("-C -t orders -p 2 -e -q"))?;
    ensure!(read == "placed", "the topic has {read:?}");
    Ok(())
}

/// Console and registry answer through their published ports, and refuse foreign web pages.
fn check_web_ports() -> Result<()> {
    for (port, path) in [(9644, "/api/v1/session"), (8081, "/subjects")] {
        for (headers, status) in [
            ("host: localhost", "200"),
            ("host: example.com", "403"),
            ("host: localhost\r\norigin: https://example.com", "403"),
        ] {
            let mut stream = TcpStream::connect(("127.0.0.1", port))?;
            write!(
                stream,
                "GET {path} HTTP/1.1\r\n{headers}\r\nconnection: close\r\n\r\n"
            )?;
            let mut answer = String::new();
            stream.read_to_string(&mut answer)?;
            let is_expected = answer.starts_with(&format!("HTTP/1.1 {status}"));
            ensure!(is_expected, "port {port} answers {headers:?} with {answer}");
        }
    }
    Ok(())
}
