//! `dlog.admin.file`: the password of the first user, who can create all others.

use std::path::Path;
use std::sync::Arc;

use dlog_broker_cluster::{Command, CredentialChange, SecurityChange};
use dlog_broker_context::BrokerState;
use dlog_broker_node::error::{BrokerError, Result};
use dlog_broker_node::mounted_credentials;
use dlog_security::scram::{Credential, Iterations, ScramMechanism};
use dlog_security::{Principal, Secret, UserName};
use dlog_storage::disk::{self, Disk};

/// Largest file, in bytes: a name, a colon and a password.
const MAX_BYTES: u64 = 4 << 10;

/// Creates the user of the file, unless a user of `super.users` has a password already. So an operator who is locked out adds a new
/// name to `super.users`, writes it to the file, and has the server read its settings again.
///
/// # Errors
/// When the file cannot be used. It is only logged when the cluster refuses the change.
pub(crate) async fn create_first_user(state: &Arc<BrokerState>) -> Result<()> {
    let settings = state.settings().clone();
    let Some(path) = &settings.security.dlog_admin_file else {
        return Ok(());
    };
    let supers = &settings.access.super_users;
    let image = state.image();
    if supers
        .iter()
        .any(|user| image.security().users.contains(user))
    {
        return Ok(());
    }
    let wrong = |reason: String| BrokerError::Config {
        name: "dlog.admin.file",
        reason,
    };
    let (user, password) = read(&*state.env.disk, Path::new(path)).map_err(wrong)?;
    if !supers.contains(&Principal::User(user.clone())) {
        return Err(wrong(format!(
            "{path} specifies {user}, who is not in super.users: add User:{user} there"
        )));
    }
    let change = password_change(state, user.clone(), password).await;
    let change = change.map_err(|reason| wrong(format!("{path}: {reason}")))?;
    match state.cluster.submit(Command::ChangeSecurity(change)).await {
        Ok(_) => {
            tracing::info!(target: "audit", event = "first_user_created", %user, "created the initial administrator from dlog.admin.file");
        }
        Err(refused) => {
            tracing::error!(event = "first_user_missing", %user, reason = refused.message, "the user of dlog.admin.file could not be created: send SIGHUP to try again");
        }
    }
    Ok(())
}

/// The change that gives a user a password for all mechanisms.
///
/// # Errors
/// The reason why the password cannot be used.
pub(crate) async fn password_change(
    state: &Arc<BrokerState>,
    user: UserName,
    password: Secret,
) -> Result<SecurityChange, String> {
    let random = state.random.clone();
    let hashing = state.run_blocking(move || {
        let credentials = ScramMechanism::ALL.into_iter().map(|mechanism| {
            let salt = random.bytes();
            let credential = Credential::new(mechanism, &password, Iterations::MIN, salt)?;
            Ok(CredentialChange::set(user.clone(), credential, &random))
        });
        credentials.collect::<Result<Vec<_>, dlog_security::scram::CredentialError>>()
    });
    let changes = hashing.await.map_err(|error| error.to_string())?;
    let changes = changes.map_err(|error| error.to_string())?;
    Ok(SecurityChange::credentials(changes, &state.random))
}

/// Reads the user and the password from a file with one line, or from a folder.
fn read(disk: &dyn Disk, path: &Path) -> std::result::Result<(UserName, Secret), String> {
    if disk.list(path).is_ok() {
        return mounted_credentials::read(disk, path);
    }
    let shown = path.display();
    let bytes = disk::read_file(disk, path, MAX_BYTES);
    let bytes = bytes.map_err(|error| format!("cannot read {shown}: {error}"))?;
    parse(&bytes).map_err(|reason| format!("{shown} {reason}"))
}

/// The user and the password of a line `NAME:PASSWORD`. The errors continue a sentence about the file.
fn parse(bytes: &[u8]) -> std::result::Result<(UserName, Secret), String> {
    let text = std::str::from_utf8(bytes).map_err(|_| "is not UTF-8".to_owned())?;
    let text = text.trim_start_matches('\u{feff}');
    let line = text.strip_suffix('\n').unwrap_or(text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    if line.contains(['\n', '\r']) {
        return Err("has several lines; it needs one, NAME:PASSWORD".to_owned());
    }
    let (name, password) = line
        .split_once(':')
        .ok_or("has no colon; it needs one line, NAME:PASSWORD")?;
    let name = UserName::new(name.strip_prefix("User:").unwrap_or(name))
        .map_err(|error| format!("has an invalid name: {error}"))?;
    match password.is_empty() {
        true => Err("has no password after the colon".to_owned()),
        false => Ok((name, Secret::from(password))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_has_one_line_with_name_and_password() {
        for text in ["admin:a:b ", "\u{feff}admin:a:b \r\n", "admin:a:b \n"] {
            let (name, password) = parse(text.as_bytes()).unwrap();
            assert_eq!((name.as_str(), password), ("admin", Secret::from("a:b ")));
        }
        for (text, reason) in [
            ("", "has no colon"),
            ("admin", "has no colon"),
            ("admin:", "has no password"),
            (":x", "invalid name"),
            ("admin:x\nother:y\n", "several lines"),
            ("admin:x\rother:y\r", "several lines"),
        ] {
            let error = parse(text.as_bytes()).unwrap_err();
            assert!(error.contains(reason), "{error}");
        }
        assert!(parse(b"a:\xff").is_err());
    }
}
