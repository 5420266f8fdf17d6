//! Starts a real Prometheus, and queries it.

use std::fmt::Write as _;
use std::io::{Read, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::process::{Guarded, free_port, is_installed, must};
use crate::wait_for;

/// The rules with their tests.
const RULES: &str = "deploy/prometheus";

/// Prometheus with its tool.
pub(crate) struct Programs {
    prometheus: PathBuf,
    promtool: PathBuf,
}

impl Programs {
    /// Finds the programs on this machine, or unpacks Debian's package into the target folder. `None` where neither is available.
    pub(crate) fn find(root: &Path) -> Result<Option<Self>> {
        if is_installed("prometheus", "--version") && is_installed("promtool", "--version") {
            return Ok(Some(Self {
                prometheus: "prometheus".into(),
                promtool: "promtool".into(),
            }));
        }
        let folder = root.join("target/compat/prometheus");
        let unpacked = Self {
            prometheus: folder.join("usr/bin/prometheus"),
            promtool: folder.join("usr/bin/promtool"),
        };
        let _lock = crate::lock::acquire(crate::lock::APT)?;
        if !unpacked.promtool.exists() {
            std::fs::create_dir_all(&folder)?;
            let script = "apt-get download -q prometheus && dpkg -x prometheus_*.deb . && rm prometheus_*.deb";
            let fetched = Command::new("sh")
                .args(["-c", script])
                .current_dir(&folder)
                .output();
            if !fetched.is_ok_and(|output| output.status.success()) {
                return Ok(None);
            }
        }
        Ok(Some(unpacked))
    }

    /// Runs the tests of the alert rules, and checks the example.
    pub(super) fn test_rules(&self, root: &Path) -> Result<()> {
        let run = |arguments: &[&str]| {
            let mut promtool = Command::new(&self.promtool);
            must(promtool.args(arguments).current_dir(root.join(RULES)))
        };
        println!("{}", run(&["check", "config", "prometheus.yaml"])?);
        println!("{}", run(&["test", "rules", "alerts.test.yaml"])?);
        Ok(())
    }
}

/// Divides all times in the rules by 60, so that ten minutes become ten seconds. The rest is unchanged.
fn quicken(rules: &str) -> String {
    let mut quick = String::with_capacity(rules.len());
    let mut rest = rules;
    while let Some(at) = ["for: ", "["]
        .iter()
        .filter_map(|begin| Some(rest.find(begin)? + begin.len()))
        .min()
    {
        let (before, after) = rest.split_at(at);
        quick.push_str(before);
        let digits = after.len() - after.trim_start_matches(|c: char| c.is_ascii_digit()).len();
        let minutes = after[..digits].parse::<u64>().ok();
        let unit = after[digits..].chars().next();
        // A rate needs a few scrapes.
        let least = if before.ends_with('[') { 5 } else { 1 };
        let seconds = match (minutes, unit) {
            (Some(minutes), Some('m')) => minutes.max(least),
            (Some(hours), Some('h')) => hours * 60,
            _ => {
                rest = after;
                continue;
            }
        };
        let _ = write!(quick, "{seconds}s");
        rest = &after[digits + 1..];
    }
    quick + rest
}

/// A running Prometheus.
pub(crate) struct Prometheus {
    port: u16,
    _child: Guarded,
}

/// An alert that is pending or firing.
#[derive(Debug)]
pub(super) struct Alert {
    pub(super) name: String,
    pub(super) is_firing: bool,
}

impl Prometheus {
    /// Starts Prometheus with the shortened rules. It scrapes these targets every second.
    pub(super) fn start(
        root: &Path,
        programs: &Programs,
        folder: &Path,
        targets: &[String],
    ) -> Result<Self> {
        let rules = std::fs::read_to_string(root.join(RULES).join("alerts.yaml"))?;
        std::fs::write(folder.join("alerts.yaml"), quicken(&rules))?;
        let job = |name: &str, path: &str| {
            serde_json::json!({
                "job_name": name, "metrics_path": path, "static_configs": [{ "targets": targets }],
            })
        };
        // JSON is YAML.
        let config = serde_json::json!({
            "global": { "scrape_interval": "1s", "scrape_timeout": "1s", "evaluation_interval": "1s" },
            "rule_files": ["alerts.yaml"],
            "scrape_configs": [job("dlog", "/metrics"), job("dlog-partitions", "/metrics/partitions")],
        });
        Self::with_config(programs, folder, &config)
    }

    /// Starts Prometheus with this configuration.
    pub(crate) fn with_config(programs: &Programs, folder: &Path, config: &Value) -> Result<Self> {
        let file = folder.join("prometheus.yaml");
        std::fs::write(&file, config.to_string())?;
        let port = free_port()?;
        let log = std::fs::File::create(folder.join("prometheus.log"))?;
        let child = Command::new(&programs.prometheus)
            .arg(format!("--config.file={}", file.display()))
            .arg(format!(
                "--storage.tsdb.path={}",
                folder.join("tsdb").display()
            ))
            .arg(format!("--web.listen-address=127.0.0.1:{port}"))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .context("cannot start prometheus")?;
        let prometheus = Self {
            port,
            _child: Guarded(child),
        };
        wait_for("Prometheus", || prometheus.query("up").ok())?;
        Ok(prometheus)
    }

    /// The series that a query gives now.
    ///
    /// # Errors
    /// When Prometheus does not understand it.
    pub(crate) fn query(&self, expression: &str) -> Result<Vec<Value>> {
        let answer = self.get(&format!("/api/v1/query?query={}", escaped(expression)))?;
        let series = answer["data"]["result"].as_array();
        Ok(series.context("a result")?.clone())
    }

    /// The alerts that are pending or firing.
    pub(super) fn alerts(&self) -> Result<Vec<Alert>> {
        let answer = self.get("/api/v1/alerts")?;
        let alerts = answer["data"]["alerts"].as_array().context("alerts")?;
        let alert = |alert: &Value| Alert {
            name: alert["labels"]["alertname"]
                .as_str()
                .unwrap_or_default()
                .to_owned(),
            is_firing: alert["state"] == "firing",
        };
        Ok(alerts.iter().map(alert).collect())
    }

    /// The error of a job's last scrape; empty if there was none.
    pub(crate) fn last_error(&self, job: &str) -> Result<String> {
        let answer = self.get("/api/v1/targets")?;
        let targets = answer["data"]["activeTargets"]
            .as_array()
            .context("targets")?;
        let target = targets.iter().find(|target| target["scrapePool"] == job);
        let error = target.and_then(|target| target["lastError"].as_str());
        Ok(error.context("the job has no target")?.to_owned())
    }

    fn get(&self, path: &str) -> Result<Value> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.set_read_timeout(Some(crate::CONDITION_TIMEOUT))?;
        // Version 1.0: the answer comes in one piece, and the connection ends behind it.
        write!(stream, "GET {path} HTTP/1.0\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (_, body) = answer.split_once("\r\n\r\n").context("an HTTP answer")?;
        let body: Value = serde_json::from_str(body).with_context(|| answer.clone())?;
        if body["status"] != "success" {
            bail!("{}", body["error"]);
        }
        Ok(body)
    }
}

/// Escapes text for the query of a URL.
fn escaped(text: &str) -> String {
    text.bytes().fold(String::new(), |mut escaped, byte| {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => escaped.push(char::from(byte)),
            _ => drop(write!(escaped, "%{byte:02X}")),
        }
        escaped
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_times_are_quickened() {
        let rules =
            "expr: rate(a{b=~\"x[5]\"}[5m]) > 300 and deriv(b[1h]) # 10m\nfor: 10m\nfor: 1m\n";
        let quick =
            "expr: rate(a{b=~\"x[5]\"}[5s]) > 300 and deriv(b[60s]) # 10m\nfor: 10s\nfor: 1s\n";
        assert_eq!(quicken(rules), quick);
        assert_eq!(quicken("increase(a[2m]) > 0"), "increase(a[5s]) > 0");
    }

    #[test]
    fn queries_fit_into_a_url() {
        assert_eq!(escaped("a{b=\"ü\"}"), "a%7Bb%3D%22%C3%BC%22%7D");
    }
}
