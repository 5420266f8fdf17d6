//! Downloads of small documents over HTTPS. A simulation has none.
//!
//! *A download comes from the named URL only: redirects are refused.* The variables `HTTPS_PROXY` and `NO_PROXY` apply.

use std::error::Error;
use std::path::Path;
use std::time::Duration;

use reqwest::redirect::Policy;
use reqwest::{Certificate, Client, ClientBuilder, Response, StatusCode, Url};

use crate::tls::{CertificateError, is_usable_authority, read_authorities, system_authorities};
use crate::transfer::{self, Transfer};

/// The reason why a download failed.
#[derive(Debug, thiserror::Error)]
pub enum DownloadError {
    /// The text is no URL for a download.
    #[error("it is not a URL such as https://HOST/PATH, without user and password")]
    Url,
    /// The file with the authorities cannot be used.
    #[error(transparent)]
    Authorities(#[from] CertificateError),
    /// There was no connection, or no whole answer in time. The text has all causes.
    #[error("{0}")]
    Request(String),
    /// The server answered with another status than 200.
    #[error("the server responded with {0}")]
    Status(StatusCode),
    /// The document has more than this number of bytes.
    #[error("the response contains more than {0} bytes")]
    TooLarge(u64),
}

impl From<reqwest::Error> for DownloadError {
    fn from(error: reqwest::Error) -> Self {
        let error = error.without_url();
        let causes = std::iter::successors(Some(&error as &dyn Error), |&it| it.source());
        let causes: Vec<_> = causes.map(ToString::to_string).collect();
        Self::Request(causes.join(": "))
    }
}

/// Prepares a client that follows no redirects. The certificate of a server must come from an authority in the PEM file
/// `authorities`, or else from one of the operating system. This call reads files.
///
/// # Errors
/// When the authorities cannot be used.
#[expect(
    deprecated,
    reason = "ring, as for the ports of the server: the other provider builds 617 files of C"
)]
pub fn client_builder(authorities: Option<&Path>) -> Result<ClientBuilder, DownloadError> {
    let mut trusted = match authorities {
        Some(path) => read_authorities(path)?,
        None => system_authorities(),
    };
    trusted.retain(is_usable_authority);
    let trusted = trusted.iter().map(|one| Certificate::from_der(one));
    // This fails if a provider is installed already, which is as good.
    let _ = rustls::crypto::ring::default_provider().install_default();
    Ok(Client::builder()
        .tls_certs_only(trusted.collect::<Result<Vec<_>, _>>()?)
        .redirect(Policy::none())
        .user_agent(concat!("dlog/", env!("CARGO_PKG_VERSION"))))
}

/// A download that has not begun.
#[derive(Debug)]
pub struct Download {
    client: Client,
    url: Url,
}

impl Download {
    /// Prepares a download, with the authorities of [`client_builder`]. This call reads files.
    ///
    /// # Errors
    /// When the URL or the authorities cannot be used.
    pub fn new(url: &str, authorities: Option<&Path>) -> Result<Self, DownloadError> {
        let url = Url::parse(url).map_err(|_| DownloadError::Url)?;
        if url.scheme() != "https" || !url.username().is_empty() || url.password().is_some() {
            return Err(DownloadError::Url);
        }
        let client = client_builder(authorities)?.build()?;
        Ok(Self { client, url })
    }

    /// Downloads the document. The time in which it arrives does not count for the limit.
    ///
    /// # Errors
    /// [`DownloadError`].
    pub async fn run(self, max_bytes: u64, time_limit: Duration) -> Result<Vec<u8>, DownloadError> {
        let downloaded = transfer::timeout(time_limit, self.receive(max_bytes)).await;
        downloaded.map_err(|_| DownloadError::Request(format!("timed out after {time_limit:?}")))?
    }

    async fn receive(self, max_bytes: u64) -> Result<Vec<u8>, DownloadError> {
        let response = self.client.get(self.url).send().await?;
        if response.status() != StatusCode::OK {
            return Err(DownloadError::Status(response.status()));
        }
        read_body(response, max_bytes).await
    }
}

/// Receives the body of a response.
///
/// # Errors
/// When the connection breaks, or the body has more than `max_bytes`.
pub async fn read_body(mut response: Response, max_bytes: u64) -> Result<Vec<u8>, DownloadError> {
    let (mut document, mut transfer) = (Vec::new(), Transfer::default());
    while let Some(chunk) = response.chunk().await? {
        if (document.len() + chunk.len()) as u64 > max_bytes {
            return Err(DownloadError::TooLarge(max_bytes));
        }
        transfer.report(chunk.len());
        document.extend_from_slice(&chunk);
    }
    Ok(document)
}
