//! Reads credentials from a directory with the files `username` and `password`, as Kubernetes mounts a secret of the type
//! `basic-auth`.

use std::path::Path;

use dlog_security::{Secret, UserName};
use dlog_storage::disk::{self, Disk};

/// Name of the file with the user's name.
pub const USERNAME: &str = "username";
/// Name of the file with the password.
pub const PASSWORD: &str = "password";

/// Largest file, in bytes.
const MAX_BYTES: u64 = 4 << 10;

/// Reads the login. The password is the whole file, including line breaks, because other readers of the secret take it so.
///
/// # Errors
/// The file with the reason why it cannot be used.
pub fn read(disk: &dyn Disk, folder: &Path) -> Result<(UserName, Secret), String> {
    let text = |name: &str| {
        let path = folder.join(name);
        let shown = path.display();
        let bytes = disk::read_file(disk, &path, MAX_BYTES);
        let bytes = bytes.map_err(|error| format!("cannot read {shown}: {error}"))?;
        match String::from_utf8(bytes) {
            Ok(text) if text.is_empty() => Err(format!("{shown} is empty")),
            Ok(text) => Ok(text),
            Err(_) => Err(format!("{shown} is not UTF-8")),
        }
    };
    let name = text(USERNAME)?;
    let user = UserName::new(name.trim_start_matches('\u{feff}').trim());
    let user = user.map_err(|error| format!("{}: {error}", folder.join(USERNAME).display()))?;
    Ok((user, Secret::from(&*text(PASSWORD)?)))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use dlog_env::Env;

    use super::*;

    #[test]
    fn the_password_arrives_unchanged() {
        let folder = tempfile::tempdir().unwrap();
        let read = || read(&*Env::real().disk, folder.path());
        assert!(read().unwrap_err().contains("cannot read"));
        fs::write(folder.path().join(USERNAME), "admin\r\n").unwrap();
        fs::write(folder.path().join(PASSWORD), "").unwrap();
        assert!(read().unwrap_err().ends_with("password is empty"));
        let password = " a\"b'$c,:\nd\n";
        fs::write(folder.path().join(PASSWORD), password).unwrap();
        let (user, found) = read().unwrap();
        assert_eq!((user.as_str(), found), ("admin", Secret::from(password)));
    }
}
