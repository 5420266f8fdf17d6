//! Builds the client of each provider.
//!
//! Without keys, `object_store` asks the metadata address of the cloud. So each builder gets only values that are named here, and
//! is refused without keys, unless the options have `credentials=instance`.

use std::sync::Arc;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use object_store::azure::MicrosoftAzureBuilder;
use object_store::gcp::{GoogleCloudStorageBuilder, GoogleConfigKey};
use object_store::{Certificate, ClientOptions, RetryConfig};

use super::Client;
use crate::error::{ErrorKind, Failure};
use crate::keys::{GOOGLE_KEY, Keys};
use crate::location::{Credentials, Location, Provider};
use crate::store::REQUEST_TIMEOUT;

/// Repetitions of a request by the library. Callers repeat whole steps, with longer pauses.
const RETRIES: usize = 2;

#[expect(
    deprecated,
    reason = "ring, as for the ports of the server: the other provider builds 617 files of C"
)]
pub(super) fn build(location: &Location, keys: &Keys) -> Result<Client, Failure> {
    // This fails if a provider is installed already, which is as good.
    let _ = rustls::crypto::ring::default_provider().install_default();
    match location.provider {
        Provider::S3 => s3(location, keys),
        Provider::Gcs => gcs(location, keys),
        Provider::Azure => azure(location, keys),
        Provider::Folder => Err(Failure::new(ErrorKind::Disk, "a folder is no bucket")),
    }
}

fn s3(location: &Location, keys: &Keys) -> Result<Client, Failure> {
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
    let region = options.region.as_deref().or(keys.get("AWS_REGION"));
    let endpoint = options.endpoint.as_deref().or(keys.get("AWS_ENDPOINT_URL"));
    let values = [
        ("region", region.or(keys.get("AWS_DEFAULT_REGION"))),
        ("endpoint", endpoint),
        ("token", keys.get("AWS_SESSION_TOKEN")),
        ("server_side_encryption", options.encryption.as_deref()),
        ("sse_kms_key_id", options.kms_key.as_deref()),
    ];
    for (name, value) in values {
        if let Some(value) = value {
            builder = builder.with_config(name.parse().map_err(unusable)?, value);
        }
    }
    let builder = builder
        .with_bucket_name(&location.bucket)
        .with_virtual_hosted_style_request(options.is_virtual_hosted)
        // Not all stores with the interface of S3 have DeleteObjects.
        .with_config(AmazonS3ConfigKey::DisableBulkDelete, "true")
        .with_client_options(client_options(endpoint))
        .with_retry(retries());
    Ok(Arc::new(builder.build().map_err(unusable)?))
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
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_config(GoogleConfigKey::BaseUrl, endpoint);
    }
    let builder = builder
        .with_bucket_name(&location.bucket)
        .with_client_options(client_options(options.endpoint.as_deref()))
        .with_retry(retries());
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

fn azure(location: &Location, keys: &Keys) -> Result<Client, Failure> {
    let options = &location.options;
    let either = |one, other| keys.get(one).or(keys.get(other));
    let key = either("AZURE_STORAGE_ACCOUNT_KEY", "AZURE_STORAGE_KEY");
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
    let account = options.account.as_deref().or(either(
        "AZURE_STORAGE_ACCOUNT_NAME",
        "AZURE_STORAGE_ACCOUNT",
    ));
    let account = account.ok_or_else(|| {
        Failure::new(
            ErrorKind::NoKeys,
            "the storage account is unknown: add account=NAME to dlog.remote.options",
        )
    })?;
    if let Some(endpoint) = &options.endpoint {
        builder = builder.with_endpoint(endpoint.clone());
    }
    let builder = builder
        .with_account(account)
        .with_container_name(&location.bucket)
        .with_client_options(client_options(options.endpoint.as_deref()))
        .with_retry(retries());
    Ok(Arc::new(builder.build().map_err(unusable)?))
}

/// The time limit of the library ignores the size of a request. [`Store`](crate::Store) has one that does not.
fn client_options(endpoint: Option<&str>) -> ClientOptions {
    let options = ClientOptions::new()
        .with_timeout_disabled()
        .with_allow_http(endpoint.is_some_and(|url| url.starts_with("http://")));
    if !rustls_native_certs::load_native_certs().certs.is_empty() {
        return options;
    }
    // Small containers have no certificate authorities, and no client can be built without one.
    let built_in = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
    built_in
        .filter_map(|authority| Certificate::from_der(authority).ok())
        .fold(options, ClientOptions::with_root_certificate)
        .with_no_system_certificates(true)
}

fn retries() -> RetryConfig {
    RetryConfig {
        max_retries: RETRIES,
        retry_timeout: REQUEST_TIMEOUT,
        ..RetryConfig::default()
    }
}

fn no_keys(location: &Location, names: &str) -> Failure {
    let detail = match &location.options.credentials {
        Credentials::File(path) => format!("{} has no keys: it needs {names}", path.display()),
        _ => format!(
            "there are no keys: set {names} in the environment, or name a file with keys as credentials=/PATH in dlog.remote.options; credentials=instance uses the identity of a machine in the cloud"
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
            let failure = build(&location, &Keys::default()).map(drop).unwrap_err();
            assert!(
                failure.detail.starts_with("there are no keys"),
                "{failure:?}"
            );
        }
    }
}
