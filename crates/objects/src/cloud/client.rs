//! Builds the client of each provider.
//!
//! Without keys, `object_store` asks the metadata address of the cloud. So each builder gets only values that are named here, and
//! is refused without keys, unless the options have `credentials=instance`.

use std::sync::Arc;

use object_store::RetryConfig;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey, Checksum};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};

use super::transport::Connector;
use super::{Client, address};
use crate::error::{ErrorKind, Failure};
use crate::keys::{GOOGLE_KEY, Keys};
use crate::location::{Credentials, Location, Provider};
use crate::progress::IDLE_LIMIT;

/// Repetitions of a request by the library. Callers repeat whole steps, with longer pauses.
const RETRIES: usize = 2;

/// `sends_checksums` applies to the uploads of S3.
pub(super) fn build(
    location: &Location,
    keys: &Keys,
    sends_checksums: bool,
) -> Result<Client, Failure> {
    match location.provider {
        Provider::S3 => s3(location, keys, sends_checksums),
        Provider::Gcs => gcs(location, keys),
        Provider::Azure => azure(location, keys),
        Provider::Folder => Err(Failure::new(ErrorKind::Disk, "a directory is not a bucket")),
    }
}

fn s3(location: &Location, keys: &Keys, sends_checksums: bool) -> Result<Client, Failure> {
    let options = &location.options;
    let mut builder = match (
        keys.get("AWS_ACCESS_KEY_ID"),
        keys.get("AWS_SECRET_ACCESS_KEY"),
    ) {
        _ if options.credentials == Credentials::Instance => AmazonS3Builder::from_env(),
        (Some(id), Some(secret)) => AmazonS3Builder::new()
            .with_access_key_id(id)
            .with_secret_access_key(secret),
        _ => {
            return Err(no_keys(
                location,
                "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY",
            ));
        }
    };
    let endpoint = address::named_endpoint(location, keys)?;
    let values = [
        ("region", Some(address::region(location, keys))),
        // This name outranks all variables that `from_env` has read.
        ("aws_endpoint_url_s3", endpoint.as_deref()),
        ("token", keys.get("AWS_SESSION_TOKEN")),
        ("server_side_encryption", encryption(location, keys)),
        ("sse_kms_key_id", options.kms_key.as_deref()),
    ];
    for (name, value) in values {
        if let Some(value) = value {
            builder = builder.with_config(name.parse().map_err(unusable)?, value);
        }
    }
    if sends_checksums {
        // The signature needs the same hash, so it costs nothing.
        builder = builder.with_checksum_algorithm(Checksum::SHA256);
    }
    let connector = Connector::new(endpoint.as_deref());
    let builder = builder
        .with_bucket_name(&location.bucket)
        .with_virtual_hosted_style_request(options.is_virtual_hosted)
        // Not all stores with the interface of S3 have DeleteObjects.
        .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
        .with_client_options(connector.options())
        .with_http_connector(connector)
        .with_retry(retries());
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

/// The encryption by S3. A key alone would encrypt nothing, so it implies one.
fn encryption<'a>(location: &'a Location, keys: &'a Keys) -> Option<&'a str> {
    let options = &location.options;
    let of_instance = match options.credentials {
        Credentials::Instance => keys.get("AWS_SERVER_SIDE_ENCRYPTION"),
        _ => None,
    };
    let implied = options.kms_key.as_ref().map(|_| "aws:kms");
    options.encryption.as_deref().or(of_instance).or(implied)
}

fn gcs(location: &Location, keys: &Keys) -> Result<Client, Failure> {
    let options = &location.options;
    let mut builder = match keys.get(GOOGLE_KEY) {
        _ if options.credentials == Credentials::Instance => GoogleCloudStorageBuilder::from_env(),
        Some(json) => GoogleCloudStorageBuilder::new().with_service_account_key(json),
        None => {
            return Err(no_keys(
                location,
                "GOOGLE_APPLICATION_CREDENTIALS, the JSON file of a service account",
            ));
        }
    };
    let endpoint = address::named_endpoint(location, keys)?;
    let connector = Connector::new(endpoint.as_deref());
    if let Some(endpoint) = endpoint {
        builder = builder.with_config(GoogleConfigKey::BaseUrl, endpoint);
    }
    let builder = builder
        .with_bucket_name(&location.bucket)
        .with_client_options(connector.options())
        .with_http_connector(connector)
        .with_retry(retries());
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

fn azure(location: &Location, keys: &Keys) -> Result<Client, Failure> {
    let options = &location.options;
    let key = keys.first(&["AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY"]);
    let client =
        ["AZURE_CLIENT_ID", "AZURE_CLIENT_SECRET", "AZURE_TENANT_ID"].map(|name| keys.get(name));
    let plain = MicrosoftAzureBuilder::new();
    let mut builder = match (key, keys.get("AZURE_STORAGE_SAS_TOKEN"), client) {
        _ if options.credentials == Credentials::Instance => MicrosoftAzureBuilder::from_env(),
        (Some(key), ..) => plain.with_access_key(key),
        (_, Some(token), _) => plain.with_config("sas_token".parse().map_err(unusable)?, token),
        (.., [Some(id), Some(secret), Some(tenant)]) => {
            plain.with_client_secret_authorization(id, secret, tenant)
        }
        _ => {
            return Err(no_keys(
                location,
                "AZURE_STORAGE_ACCOUNT_KEY or AZURE_STORAGE_SAS_TOKEN",
            ));
        }
    };
    let endpoint = address::named_endpoint(location, keys)?;
    let connector = Connector::new(endpoint.as_deref());
    if let Some(endpoint) = endpoint {
        builder = builder.with_endpoint(endpoint);
    }
    let builder = builder
        .with_account(address::account(location, keys)?)
        .with_container_name(&location.bucket)
        .with_client_options(connector.options())
        .with_http_connector(connector)
        .with_retry(retries());
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

fn retries() -> RetryConfig {
    RetryConfig {
        max_retries: RETRIES,
        retry_timeout: IDLE_LIMIT,
        ..RetryConfig::default()
    }
}

fn no_keys(location: &Location, names: &str) -> Failure {
    let detail = match &location.options.credentials {
        Credentials::File(path) => format!("{} has no keys: it needs {names}", path.display()),
        _ => format!(
            "there are no keys: set {names} in the environment, or specify a credentials file as credentials=/PATH in dlog.remote.options; credentials=instance uses the identity of a machine in the cloud"
        ),
    };
    Failure::new(ErrorKind::NoKeys, detail)
}

#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
fn unusable(error: object_store::Error) -> Failure {
    Failure::new(
        ErrorKind::NoKeys,
        format!("the keys or options cannot be used: {error}"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_client_is_built_without_keys() {
        for url in ["s3://bucket", "gs://bucket", "az://container"] {
            let location = Location::parse(url, "account=a").unwrap();
            let failure = build(&location, &Keys::default(), true)
                .map(drop)
                .unwrap_err();
            assert!(
                failure.detail.starts_with("there are no keys"),
                "{failure:?}"
            );
        }
    }
}
