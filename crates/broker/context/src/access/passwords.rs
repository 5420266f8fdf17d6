//! Passwords that arrive as text: with PLAIN, and over gRPC and HTTP.

use std::collections::HashMap;
use std::sync::Arc;

use dlog_env::Env;
use dlog_env::task::run_blocking;
use dlog_security::plain::PasswordCheck;
use dlog_security::sasl::{Failure, Step};
use dlog_security::{Secret, UserName};
use dlog_storage::Threads;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Checks passwords. Hashing one takes some milliseconds, so the last success of each user is remembered.
pub struct Passwords {
    threads: Threads,
    /// Room to hash on half of the processors at most. The other half serves clients that are logged in.
    room: Arc<Semaphore>,
    /// Random for each process, so that the remembered hashes are of no use elsewhere.
    key: Secret,
    /// The fingerprint of the last password that was right. *A changed credential has another fingerprint.*
    known: Mutex<HashMap<UserName, Secret>>,
}

impl Passwords {
    pub fn new(process: &Env) -> Self {
        Self {
            threads: process.threads.clone(),
            room: Arc::new(Semaphore::new((process.threads.parallelism() / 2).max(1))),
            key: Secret::new(process.random.bytes::<32>().to_vec()),
            known: Mutex::default(),
        }
    }

    /// Checks a password. The result is `Done` or `Failed`.
    pub async fn check(&self, check: PasswordCheck) -> Step {
        let fingerprint = check.fingerprint(&self.key);
        if self.known.lock().get(check.user()) == Some(&fingerprint) {
            return check.accept();
        }
        let user = check.user().clone();
        let room = self.room.clone().acquire_owned().await;
        let hashing = move || {
            // The hashing goes on when the client disconnects, and keeps its room.
            let _room = room;
            check.run()
        };
        let checked = run_blocking(&self.threads, hashing).await;
        let checked = checked.unwrap_or_else(|_| {
            Step::Failed(Failure {
                answer: "Authentication failed: the server is stopping".to_owned(),
                cause: "the server is stopping".to_owned(),
            })
        });
        if matches!(checked, Step::Done { .. }) {
            self.known.lock().insert(user, fingerprint);
        }
        checked
    }
}
