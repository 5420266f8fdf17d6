//! The address of a bucket. The options come first, then the file with the keys, then the environment.

use crate::error::{ErrorKind, Failure};
use crate::keys::{AWS_ENDPOINT, AWS_REGION, AZURE_ACCOUNT, AZURE_ENDPOINT, GOOGLE_KEY, Keys};
use crate::location::{Credentials, Location, Provider, endpoint};

/// The region of a bucket of S3.
pub(super) fn region<'a>(location: &'a Location, keys: &'a Keys) -> &'a str {
    let region = location.options.region.as_deref();
    region.or(keys.first(AWS_REGION)).unwrap_or("us-east-1")
}

/// The storage account in Azure.
pub(super) fn account<'a>(location: &'a Location, keys: &'a Keys) -> Result<&'a str, Failure> {
    let account = location.options.account.as_deref();
    account.or(keys.first(AZURE_ACCOUNT)).ok_or_else(|| {
        Failure::new(
            ErrorKind::NoKeys,
            "the storage account is unknown: add account=NAME to dlog.remote.options",
        )
    })
}

/// The endpoint that the operator has named. `None` stands for that of the cloud.
pub(super) fn named_endpoint(location: &Location, keys: &Keys) -> Result<Option<String>, Failure> {
    if let Some(option) = &location.options.endpoint {
        return Ok(Some(option.clone()));
    }
    let of = |names: &[&'static str]| {
        let mut names = names.iter();
        names.find_map(|name| Some((*name, keys.get(name)?.to_owned())))
    };
    let found = match location.provider {
        Provider::S3 => of(AWS_ENDPOINT),
        Provider::Azure => of(AZURE_ENDPOINT),
        Provider::Gcs => {
            let is_instance = location.options.credentials == Credentials::Instance;
            let variable = of(&["GOOGLE_BASE_URL"]).filter(|_| is_instance);
            variable.or_else(|| Some(("gcs_base_url", base_url(keys.get(GOOGLE_KEY)?)?)))
        }
        Provider::Folder => None,
    };
    let checked = found.map(|(name, url)| {
        endpoint(&url).map_err(|error| {
            Failure::new(ErrorKind::NoKeys, format!("{name} is not valid: {error}"))
        })
    });
    checked.transpose()
}

/// The endpoint in the JSON file of a service account.
fn base_url(json: &str) -> Option<String> {
    let account: serde_json::Value = serde_json::from_str(json).ok()?;
    Some(account.get("gcs_base_url")?.as_str()?.to_owned())
}

/// The endpoint that gets the requests. It has no secret.
pub(crate) fn endpoint_in_use(location: &Location, keys: &Keys) -> Result<String, Failure> {
    if let Some(named) = named_endpoint(location, keys)? {
        return Ok(named);
    }
    let (bucket, region) = (&location.bucket, region(location, keys));
    Ok(match location.provider {
        Provider::S3 if location.options.is_virtual_hosted => {
            format!("https://{bucket}.s3.{region}.amazonaws.com")
        }
        Provider::S3 => format!("https://s3.{region}.amazonaws.com"),
        Provider::Gcs => "https://storage.googleapis.com".to_owned(),
        Provider::Azure => format!("https://{}.blob.core.windows.net", account(location, keys)?),
        Provider::Folder => location.url().to_owned(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn endpoint_of(url: &str, options: &str, file: &str, environment: &str) -> String {
        let keys = Keys::parse(file).with_address_of(&Keys::parse(environment));
        let found = endpoint_in_use(&Location::parse(url, options).unwrap(), &keys);
        found.unwrap_or_else(|failure| failure.detail)
    }

    #[test]
    fn options_come_before_the_file_and_the_file_before_the_environment() {
        let all = "AWS_ENDPOINT=http://c\nAWS_ENDPOINT_URL=http://b\nAWS_ENDPOINT_URL_S3=http://a/";
        let aws = |region| format!("https://s3.{region}.amazonaws.com");
        for (options, file, environment, expected) in [
            ("", "", "", &*aws("us-east-1")),
            ("", "", "AWS_REGION=env", &aws("env")),
            (
                "",
                "AWS_DEFAULT_REGION=file",
                "AWS_REGION=env",
                &aws("file"),
            ),
            ("region=option", "AWS_REGION=file", "", &aws("option")),
            ("", "", all, "http://a"),
            ("", "", "AWS_ENDPOINT=http://c", "http://c"),
            ("", "AWS_ENDPOINT=http://file", all, "http://file"),
            ("endpoint=http://option", all, all, "http://option"),
        ] {
            assert_eq!(endpoint_of("s3://b", options, file, environment), expected);
        }
    }

    #[test]
    fn each_cloud_has_its_endpoint() {
        for (url, file, environment, expected) in [
            ("gs://b", "{}", "", "https://storage.googleapis.com"),
            (
                "gs://b",
                r#"{"gcs_base_url": "https://a"}"#,
                "",
                "https://a",
            ),
            ("az://b", "", "AZURE_STORAGE_ENDPOINT=http://a", "http://a"),
            (
                "az://b",
                "",
                "AZURE_STORAGE_ACCOUNT_NAME=a",
                "https://a.blob.core.windows.net",
            ),
        ] {
            assert_eq!(endpoint_of(url, "", file, environment), expected);
        }
    }

    #[test]
    fn a_wrong_variable_is_named_without_its_value() {
        for value in ["minio:9000", "http://id:SECRET@minio"] {
            let error = endpoint_of("s3://b", "", "", &format!("AWS_ENDPOINT={value}"));
            assert!(error.starts_with("AWS_ENDPOINT is not valid"), "{error}");
            assert!(!error.contains("SECRET"), "{error}");
        }
    }
}
