//! `~` and `$HOME` at the beginning of paths that no shell has expanded: in the configuration file, in variables, and behind the `=` of
//! a flag.

use std::path::{Path, PathBuf};

use clap::builder::{PathBufValueParser, TypedValueParser};

/// Prefixes of a path that stand for the user's home folder.
const HOME: [&str; 3] = ["~", "$HOME", "${HOME}"];

/// The path, with the home folder in place of `~` or `$HOME`.
///
/// # Errors
/// When this user has no home folder, or the path begins with `~` and another user's name.
pub fn expand(path: &Path) -> Result<PathBuf, String> {
    let home = directories::BaseDirs::new().map(|folders| folders.home_dir().to_owned());
    expand_in(path, home.as_deref())
}

fn expand_in(path: &Path, home: Option<&Path>) -> Result<PathBuf, String> {
    let mut parts = path.components();
    let first = parts.next().and_then(|part| part.as_os_str().to_str());
    match first {
        Some(first) if HOME.contains(&first) => {
            let home = home.ok_or_else(|| {
                format!(
                    "this user has no home directory to put in place of {first}: write the whole path"
                )
            })?;
            Ok(home.join(parts.as_path()))
        }
        // A file may have such a name.
        Some(first) if first.starts_with('~') && !Path::new(first).exists() => Err(format!(
            "only ~ alone is expanded: write the whole path, or ./{first} for a file of that name"
        )),
        _ => Ok(path.to_owned()),
    }
}

/// The folder that earlier releases used for such a path, if it is not empty: they took `~` as a name.
pub fn used_literally(path: &Path) -> Option<PathBuf> {
    let first = path.components().next()?.as_os_str().to_str()?;
    let mut entries = match HOME.contains(&first) {
        true => std::fs::read_dir(path).ok()?,
        false => return None,
    };
    let has_data = entries.next().is_some();
    has_data.then(|| std::path::absolute(path).unwrap_or_else(|_| path.to_owned()))
}

/// Reads the path of a flag, for clap.
pub fn parser() -> impl TypedValueParser<Value = PathBuf> {
    PathBufValueParser::new().try_map(|path| expand(&path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_home_folder_is_expanded_at_the_beginning() {
        let home = Some(Path::new("/home/me"));
        let expanded = |path: &str| expand_in(Path::new(path), home);
        for (path, expected) in [
            ("~", "/home/me"),
            ("~/data", "/home/me/data"),
            ("~//data/", "/home/me/data/"),
            ("$HOME/data", "/home/me/data"),
            ("${HOME}/data", "/home/me/data"),
            ("./~/data", "./~/data"),
            ("data/~", "data/~"),
            ("/~/data", "/~/data"),
            ("a~", "a~"),
            ("$HOMER", "$HOMER"),
        ] {
            assert_eq!(expanded(path).as_deref(), Ok(Path::new(expected)), "{path}");
        }
        expanded("~no-such-user/data").unwrap_err();
        expand_in(Path::new("~/data"), None).unwrap_err();
    }
}
