//! The URL and the options of a store, as operators write them.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use crate::cloud::endpoint_in_use;
use crate::error::LocationError;
use crate::keys::Keys;

/// The operator of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provider {
    S3,
    Gcs,
    Azure,
    Folder,
}

/// The source of the keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) enum Credentials {
    /// The variables of the process.
    #[default]
    Environment,
    /// A file, which is read again while the process runs.
    File(PathBuf),
    /// The identity that the cloud gives to the machine or container.
    Instance,
}

/// The value of `dlog.remote.options`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Options {
    pub(crate) credentials: Credentials,
    pub(crate) endpoint: Option<String>,
    pub(crate) region: Option<String>,
    pub(crate) account: Option<String>,
    pub(crate) encryption: Option<String>,
    pub(crate) kms_key: Option<String>,
    pub(crate) is_virtual_hosted: bool,
}

/// The place of a store, and the way to reach it. It has no secrets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Location {
    url: String,
    pub(crate) provider: Provider,
    /// The bucket or container; empty for a folder.
    pub(crate) bucket: String,
    /// The beginning of all names in the bucket, or the path of the folder.
    pub(crate) prefix: String,
    pub(crate) options: Options,
}

fn refuse<T>(reason: impl Into<String>) -> Result<T, LocationError> {
    Err(LocationError(reason.into()))
}

const URL_FORMS: &str =
    "write s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX or file:///DIRECTORY";

impl Location {
    /// Reads a URL, and options of the form `name=value,name=value`.
    ///
    /// # Errors
    /// [`LocationError`]. It does not repeat values that may be secrets.
    pub fn parse(url: &str, options: &str) -> Result<Self, LocationError> {
        let url = url.trim();
        let (scheme, rest) = match url.split_once("://") {
            Some((scheme, rest)) => (scheme.to_ascii_lowercase(), rest),
            None if url.starts_with('/') => ("file".to_owned(), url),
            None => return refuse(format!("this is not an object storage URL: {URL_FORMS}")),
        };
        let (provider, scheme) = match scheme.as_str() {
            "s3" | "s3a" => (Provider::S3, "s3"),
            "gs" | "gcs" => (Provider::Gcs, "gs"),
            "az" | "azure" => (Provider::Azure, "az"),
            "file" => (Provider::Folder, "file"),
            "http" | "https" => {
                return refuse(format!(
                    "{URL_FORMS}, and give the address as endpoint={scheme}://HOST:PORT in dlog.remote.options"
                ));
            }
            _ => return refuse(format!("the scheme {scheme:?} is unknown: {URL_FORMS}")),
        };
        let (bucket, path) = rest.split_once('/').unwrap_or((rest, ""));
        let parts: Vec<_> = path.split('/').filter(|part| !part.is_empty()).collect();
        check_parts(provider, bucket, &parts)?;
        let path: String = parts.iter().flat_map(|part| ["/", part]).collect();
        Ok(Self {
            url: format!("{scheme}://{bucket}{path}"),
            provider,
            bucket: bucket.to_owned(),
            prefix: if provider == Provider::Folder {
                path
            } else {
                parts.join("/")
            },
            options: Options::parse(options)?,
        })
    }

    /// Checks options without a URL.
    ///
    /// # Errors
    /// As [`Location::parse`].
    pub fn check_options(options: &str) -> Result<(), LocationError> {
        Options::parse(options).map(drop)
    }

    /// The URL in one form for all its spellings, without a last `/`.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The folder of a `file://` store.
    pub fn folder(&self) -> Option<&Path> {
        (self.provider == Provider::Folder).then(|| Path::new(&self.prefix))
    }

    /// The address that gets the requests, for people. It may come from the file with the keys, so this waits for the disk.
    pub fn endpoint(&self) -> String {
        match (self.provider, &self.options.endpoint) {
            (Provider::Folder, _) => self.url.clone(),
            (_, Some(option)) => option.clone(),
            _ => Keys::load(self)
                .and_then(|keys| endpoint_in_use(self, &keys))
                .unwrap_or_else(|failure| format!("unknown, because {}", failure.detail)),
        }
    }

    /// Whether the options ask for an encryption that this kind of store does not have.
    pub fn ignores_encryption(&self) -> bool {
        let options = &self.options;
        self.provider != Provider::S3 && (options.encryption.is_some() || options.kms_key.is_some())
    }

    /// Whether the store is a folder in the same file system as `other`. Waits for the disk.
    pub fn shares_disk_with(&self, other: &Path) -> bool {
        let device = |path: &Path| {
            path.ancestors()
                .find_map(|dir| Some(dir.metadata().ok()?.dev()))
        };
        let own = self.folder().and_then(device);
        own.is_some()
            && own
                == std::path::absolute(other)
                    .ok()
                    .and_then(|other| device(&other))
    }
}

fn check_parts(provider: Provider, bucket: &str, parts: &[&str]) -> Result<(), LocationError> {
    if provider == Provider::Folder {
        return match bucket.is_empty() && !parts.is_empty() {
            true => Ok(()),
            false => refuse(
                "the directory path must be absolute: write file:///mnt/backup, with three slashes",
            ),
        };
    }
    if bucket.contains(['@', ':']) {
        return refuse(
            "the URL must contain only the bucket and a prefix: give keys in a file or in the environment, and an address as endpoint= in dlog.remote.options",
        );
    }
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-_.".contains(letter);
    if bucket.is_empty() || !bucket.chars().all(is_plain) {
        return refuse(format!(
            "the name of the bucket is missing or not valid: {URL_FORMS}"
        ));
    }
    let is_valid = |part: &&str| {
        !matches!(*part, "." | "..") && part.chars().all(|letter| is_plain(letter) || letter == '=')
    };
    match parts.iter().all(is_valid) {
        true => Ok(()),
        false => refuse(
            "the prefix may contain only letters, digits and - _ . = /; options belong in dlog.remote.options",
        ),
    }
}

impl Options {
    fn parse(text: &str) -> Result<Self, LocationError> {
        let mut options = Self::default();
        for option in text.split(',').map(str::trim).filter(|one| !one.is_empty()) {
            let pair = option
                .split_once('=')
                .map(|(name, value)| (name.trim(), value.trim()));
            let Some((name, value)) = pair.filter(|(_, value)| !value.is_empty()) else {
                return refuse("each option has the form name=value, and commas separate them");
            };
            options.set(&name.to_ascii_lowercase().replace(['-', '.'], "_"), value)?;
        }
        Ok(options)
    }

    fn set(&mut self, name: &str, value: &str) -> Result<(), LocationError> {
        if value.contains(char::is_whitespace) && name != "credentials" {
            return refuse("commas separate the options, not spaces");
        }
        match (name, value) {
            ("credentials", "instance") => self.credentials = Credentials::Instance,
            ("credentials", path) if path.starts_with('/') => {
                self.credentials = Credentials::File(path.into());
            }
            ("credentials", _) => {
                return refuse(
                    "credentials must be the absolute path of a file with keys, or `instance`",
                );
            }
            ("endpoint", url) => self.endpoint = Some(endpoint(url)?),
            ("region", _) => self.region = Some(value.to_owned()),
            ("account", _) => self.account = Some(value.to_owned()),
            ("encryption", "AES256" | "aws:kms" | "aws:kms:dsse") => {
                self.encryption = Some(value.to_owned());
            }
            ("encryption", _) => {
                return refuse("encryption must be AES256, aws:kms or aws:kms:dsse");
            }
            ("kms_key", _) => self.kms_key = Some(value.to_owned()),
            ("virtual_hosted", "true" | "false") => self.is_virtual_hosted = value == "true",
            ("virtual_hosted", _) => return refuse("virtual_hosted must be true or false"),
            _ if ["key", "secret", "token", "password"]
                .iter()
                .any(|word| name.contains(word)) =>
            {
                return refuse(
                    "keys are not accepted as options, because clients can read settings: put them into a file, and set credentials=/PATH",
                );
            }
            _ => {
                return refuse(format!(
                    "the option {name:?} is unknown; valid options are credentials, endpoint, region, account, encryption, kms_key and virtual_hosted"
                ));
            }
        }
        Ok(())
    }
}

/// Checks an endpoint, and returns it without a last `/`.
pub(crate) fn endpoint(url: &str) -> Result<String, LocationError> {
    let parsed = reqwest::Url::parse(url).ok();
    let Some(parsed) = parsed.filter(|url| matches!(url.scheme(), "http" | "https")) else {
        return refuse("endpoint has the form https://HOST:PORT, or http://HOST:PORT without TLS");
    };
    if !parsed.username().is_empty() || parsed.password().is_some() || parsed.query().is_some() {
        return refuse(
            "endpoint must contain only the address: put keys into a file, and set credentials=/PATH",
        );
    }
    Ok(parsed.as_str().trim_end_matches('/').to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spellings_of_a_url_have_one_form() {
        for (written, url, prefix) in [
            (" S3://bucket/a//b/ ", "s3://bucket/a/b", "a/b"),
            ("s3a://bucket", "s3://bucket", ""),
            ("gcs://bucket/", "gs://bucket", ""),
            ("/mnt/my backup/", "file:///mnt/my backup", "/mnt/my backup"),
            ("file:///mnt/b", "file:///mnt/b", "/mnt/b"),
        ] {
            let location = Location::parse(written, "").unwrap();
            assert_eq!((location.url(), &*location.prefix), (url, prefix));
        }
    }

    #[test]
    fn errors_name_the_cause_and_no_secret() {
        for (url, options, cause) in [
            ("bucket", "", "not an object storage URL"),
            ("https://host/bucket", "", "endpoint="),
            ("file://backup", "", "three slashes"),
            ("s3://id:SECRET@bucket", "", "only the bucket"),
            ("s3://", "", "missing"),
            ("s3://bucket/../x", "", "prefix"),
            ("s3://bucket/x?sig=SECRET", "", "prefix"),
            ("s3://bucket", "SECRET", "name=value"),
            (
                "s3://bucket",
                "aws_secret_access_key=SECRET",
                "keys are not accepted as options",
            ),
            ("s3://bucket", "endpoint=localhost:9000", "https://HOST"),
            (
                "s3://bucket",
                "endpoint=http://id:SECRET@host",
                "only the address",
            ),
            ("s3://bucket", "region=a endpoint=http://host", "commas"),
            ("s3://bucket", "regoin=a", "unknown"),
        ] {
            let error = Location::parse(url, options).unwrap_err().to_string();
            assert!(
                error.contains(cause) && !error.contains("SECRET"),
                "{error}"
            );
        }
    }

    #[test]
    fn only_s3_has_the_options_for_encryption() {
        let ignores = |url, options| Location::parse(url, options).unwrap().ignores_encryption();
        assert!(ignores("gs://b", "kms_key=k") && ignores("/folder", "encryption=AES256"));
        assert!(!ignores("s3://b", "kms_key=k") && !ignores("gs://b", ""));
    }

    #[test]
    fn a_missing_folder_is_on_the_disk_of_its_parent() {
        let dir = tempfile::tempdir().unwrap();
        let location = Location::parse(dir.path().join("a/b").to_str().unwrap(), "").unwrap();
        assert!(location.shares_disk_with(dir.path()));
        assert!(!location.shares_disk_with(Path::new("/proc")));
    }
}
