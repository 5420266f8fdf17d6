//! The keys of a store, from a file or from the environment.
//!
//! A file has lines of the form `NAME=value`, with the names of the environment. Files of shells, of systemd and
//! `~/.aws/credentials` have this form. The JSON file of a Google service account is accepted, too.

use std::collections::BTreeMap;
use std::path::Path;

use dlog_disk::{RealDisk, read_file};

use crate::error::{ErrorKind, Failure};
use crate::location::{Credentials, Location, Provider};

/// Largest file with keys.
const MAX_FILE_BYTES: u64 = 1 << 20;

/// The name under which a JSON file is kept.
pub(crate) const GOOGLE_KEY: &str = "GOOGLE_SERVICE_ACCOUNT_KEY";

/// The variables with the region of S3. In each such list, the first that has a value counts.
pub(crate) const AWS_REGION: &[&str] = &["AWS_REGION", "AWS_DEFAULT_REGION"];
/// The variables with the endpoint of S3.
pub(crate) const AWS_ENDPOINT: &[&str] =
    &["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
/// The variables with the storage account in Azure.
pub(crate) const AZURE_ACCOUNT: &[&str] = &["AZURE_STORAGE_ACCOUNT_NAME", "AZURE_STORAGE_ACCOUNT"];
/// The variable with the endpoint of Azure. `AZURE_ENDPOINT` often names another service, and counts only with `instance`.
pub(crate) const AZURE_ENDPOINT: &[&str] = &["AZURE_STORAGE_ENDPOINT"];

/// Values by their names in capitals.
#[derive(Clone, Default, PartialEq, Eq)]
pub(crate) struct Keys(BTreeMap<String, String>);

impl Keys {
    /// Reads the current keys. Waits for the disk.
    pub(crate) fn load(location: &Location) -> Result<Self, Failure> {
        let credentials = &location.options.credentials;
        let mut keys = match credentials {
            Credentials::File(path) => Self::parse(&read(path)?),
            Credentials::Environment | Credentials::Instance => Self::of_environment(),
        };
        keys.check(credentials)?;
        if let Credentials::File(_) = credentials {
            keys = keys.with_address_of(&Self::of_environment());
            keys.check(&Credentials::Environment)?;
        }
        if location.provider == Provider::Gcs
            && keys.get(GOOGLE_KEY).is_none()
            && let Some(path) = keys.get("GOOGLE_APPLICATION_CREDENTIALS")
        {
            let json = read(Path::new(path))?;
            keys.0.insert(GOOGLE_KEY.to_owned(), json);
        }
        Ok(keys)
    }

    /// Adds the parts of the store's address that are missing here. Keys never come from two sources.
    pub(crate) fn with_address_of(mut self, environment: &Self) -> Self {
        for names in [AWS_REGION, AWS_ENDPOINT, AZURE_ACCOUNT, AZURE_ENDPOINT] {
            if self.first(names).is_none() {
                let values = names.iter().filter_map(|name| {
                    Some(((*name).to_owned(), environment.get(name)?.to_owned()))
                });
                self.0.extend(values);
            }
        }
        self
    }

    /// The library panics at a value that cannot be a header.
    fn check(&self, credentials: &Credentials) -> Result<(), Failure> {
        let mut values = self
            .0
            .iter()
            .filter(|(name, _)| name.starts_with("AWS_") || name.starts_with("AZURE_"));
        let Some((name, _)) = values.find(|(_, value)| value.contains(char::is_control)) else {
            return Ok(());
        };
        let place = match credentials {
            Credentials::File(path) => path.display().to_string(),
            Credentials::Environment | Credentials::Instance => "the environment".to_owned(),
        };
        let detail = format!(
            "{} in {place} has a control character: remove it",
            name.escape_debug()
        );
        Err(Failure::new(ErrorKind::NoKeys, detail))
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0
            .get(name)
            .map(String::as_str)
            .filter(|value| !value.is_empty())
    }

    /// The value of the first name that has one.
    pub(crate) fn first(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.get(name))
    }

    fn of_environment() -> Self {
        let all = std::env::vars_os().filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.to_str()?.trim().to_owned()))
        });
        let is_of_store = |name: &str| {
            ["AWS_", "AZURE_", "GOOGLE_"]
                .iter()
                .any(|start| name.starts_with(start))
        };
        Self(all.filter(|(name, _)| is_of_store(name)).collect())
    }

    /// Of a file with several profiles, only `[default]` counts.
    pub(crate) fn parse(text: &str) -> Self {
        let text = text.trim_start_matches('\u{feff}').trim();
        if text.starts_with('{') {
            return Self([(GOOGLE_KEY.to_owned(), text.to_owned())].into());
        }
        let lines = text.lines().map(str::trim);
        let has_profiles = lines.clone().filter(|line| line.starts_with('[')).count() > 1;
        let (mut keys, mut counts) = (Self::default(), true);
        for line in lines.filter(|line| !line.starts_with(['#', ';'])) {
            if line.starts_with('[') {
                counts = !has_profiles || line == "[default]";
            } else if let Some((name, value)) = line.split_once('=').filter(|_| counts) {
                let name = name.trim_start_matches("export ").trim();
                let value = value.trim().trim_matches(['"', '\'']);
                keys.0.insert(name.to_ascii_uppercase(), value.to_owned());
            }
        }
        keys
    }
}

fn read(path: &Path) -> Result<String, Failure> {
    let failed = |reason: &str| {
        let detail = format!("the keys in {} cannot be read: {reason}", path.display());
        Failure::new(ErrorKind::NoKeys, detail)
    };
    let bytes =
        read_file(&RealDisk, path, MAX_FILE_BYTES).map_err(|error| failed(&error.to_string()))?;
    let text = String::from_utf8(bytes)
        .ok()
        .filter(|text| !text.contains('\0'));
    text.ok_or_else(|| failed("save the file as UTF-8"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_control_character_is_refused_with_its_place() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "AWS_ACCESS_KEY_ID=a\u{1}b\n").unwrap();
        let options = format!("credentials={}", file.path().display());
        let failure = Keys::load(&Location::parse("s3://bucket", &options).unwrap())
            .err()
            .unwrap();
        let place = format!("AWS_ACCESS_KEY_ID in {}", file.path().display());
        assert!(failure.detail.starts_with(&place), "{failure:?}");
    }

    #[test]
    fn a_file_takes_no_keys_from_the_environment() {
        let environment = Keys::parse("AWS_SESSION_TOKEN=other\nAWS_REGION=here");
        let keys = Keys::parse("AWS_ACCESS_KEY_ID=own").with_address_of(&environment);
        assert!(keys == Keys::parse("AWS_ACCESS_KEY_ID=own\nAWS_REGION=here"));
    }

    #[test]
    fn files_of_shells_and_of_aws_are_read() {
        for text in [
            "AWS_ACCESS_KEY_ID=id=1",
            "\u{feff}# keys\r\nexport AWS_ACCESS_KEY_ID=\"id=1\"\r\n",
            "[backup]\naws_access_key_id = id=1\n",
            "[a]\naws_access_key_id = a\n[default]\naws_access_key_id = id=1\n[b]\naws_access_key_id = b\n",
        ] {
            assert_eq!(
                Keys::parse(text).get("AWS_ACCESS_KEY_ID"),
                Some("id=1"),
                "{text}"
            );
        }
        assert_eq!(
            Keys::parse(" {\"a\": \"b=c\"}\n").get(GOOGLE_KEY),
            Some("{\"a\": \"b=c\"}")
        );
    }
}
