//! Compares the times in the console's view of a failover with those that the clients have measured.

use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::server::http_answer;

/// The console's first step may differ from the real failure by this much: a few heartbeats.
const START_TOLERANCE_MS: i64 = 500;

/// The node that is asked may apply the new leaders this much later than the one that acknowledged a write.
const APPLY_TOLERANCE_MS: i64 = 100;

/// The times of the console, in ms after the real failure.
pub(super) struct Shown {
    pub(super) began_ms: i64,
    pub(super) new_leaders_ms: i64,
}

/// Asks a node that has not failed. The failure was at `struck`, and the first client could write again after `wait`.
///
/// # Errors
/// When the console has no such failover, or its times contradict these.
pub(super) fn compare(http: SocketAddr, struck: SystemTime, wait: Duration) -> Result<Shown> {
    let answer = http_answer(http, "/api/v1/failover")?;
    let (_, body) = answer
        .split_once("\r\n\r\n")
        .context("the answer has no body")?;
    let json: Value = serde_json::from_str(body)?;
    let struck_ms = struck.duration_since(UNIX_EPOCH)?.as_millis() as i64;
    let after = |step: &str| {
        let ms: Option<i64> = json["failover"][step]
            .as_str()
            .and_then(|it| it.parse().ok());
        ms.map(|ms| ms - struck_ms)
            .with_context(|| format!("the console has no {step}: {body}"))
    };
    let (began_ms, new_leaders_ms) = (after("began_ms")?, after("new_leaders_ms")?);
    ensure!(
        began_ms.abs() <= START_TOLERANCE_MS
            && new_leaders_ms <= wait.as_millis() as i64 + APPLY_TOLERANCE_MS,
        "the console has the failure after {began_ms} ms and new leaders after {new_leaders_ms} ms, but a client wrote after {wait:?}"
    );
    Ok(Shown {
        began_ms,
        new_leaders_ms,
    })
}
