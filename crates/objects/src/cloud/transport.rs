//! HTTP below `object_store`, with three additions:
//!
//! - Uploads and lists note their progress.
//! - Each request is repeated when its connection breaks. Writes are conditional, so a repetition overwrites nothing.
//! - The answer to a list must be a list. The library reads any other page as a list without objects.

use std::convert::Infallible;
use std::sync::OnceLock;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use futures_util::{FutureExt, StreamExt, stream};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
    ReqwestConnector,
};
use object_store::{Certificate, ClientOptions};

use crate::progress::{Progress, note_listed};

/// An upload notes its progress after this many bytes.
const CHUNK_BYTES: usize = 64 << 10;

/// The same limit as that of the library for other requests.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// The query that marks a list, and the root element of its answer: of S3 and GCS, and of Azure.
const LISTS: [(&str, &str); 2] = [
    ("list-type=2", "ListBucket"),
    ("comp=list", "EnumerationResults"),
];

/// The extension of a request that uploads an object.
#[derive(Clone)]
pub(super) struct Upload {
    pub(super) bytes: Bytes,
    pub(super) progress: Progress,
}

/// Creates the HTTP clients for one endpoint.
#[derive(Clone, Copy, Debug)]
pub(super) struct Connector {
    allows_http: bool,
    /// Small containers have no certificate authorities, and no client can be built without one.
    uses_built_in_authorities: bool,
}

impl Connector {
    /// Waits for the disk.
    #[expect(
        deprecated,
        reason = "ring, as for the ports of the server: the other provider builds 617 files of C"
    )]
    pub(super) fn new(endpoint: Option<&str>) -> Self {
        // This fails if a provider is installed already, which is as good.
        let _ = rustls::crypto::ring::default_provider().install_default();
        Self {
            allows_http: endpoint.is_some_and(|url| url.starts_with("http://")),
            uses_built_in_authorities: rustls_native_certs::load_native_certs().certs.is_empty(),
        }
    }

    /// The options of the library's clients. Its time limit is off, because it ignores progress.
    pub(super) fn options(self) -> ClientOptions {
        let options = ClientOptions::new()
            .with_timeout_disabled()
            .with_allow_http(self.allows_http);
        if !self.uses_built_in_authorities {
            return options;
        }
        let built_in = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
        built_in
            .filter_map(|authority| Certificate::from_der(authority).ok())
            .fold(options, ClientOptions::with_root_certificate)
            .with_no_system_certificates(true)
    }

    /// A client with the same options. That of the library takes no body that notes its progress.
    fn for_uploads(self) -> reqwest::Result<reqwest::Client> {
        let builder = reqwest::Client::builder()
            .user_agent(concat!("dlog/", env!("CARGO_PKG_VERSION")))
            .connect_timeout(CONNECT_TIMEOUT)
            .http1_only()
            .https_only(!self.allows_http);
        if !self.uses_built_in_authorities {
            return builder.build();
        }
        let built_in = webpki_root_certs::TLS_SERVER_ROOT_CERTS.iter();
        let built_in = built_in.filter_map(|one| reqwest::Certificate::from_der(one).ok());
        builder.tls_certs_only(built_in).build()
    }
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Transport {
            connector: *self,
            library: ReqwestConnector::default().connect(options)?,
            uploads: OnceLock::new(),
        }))
    }
}

#[derive(Debug)]
struct Transport {
    connector: Connector,
    library: HttpClient,
    /// The first upload builds it.
    uploads: OnceLock<reqwest::Client>,
}

#[derive(Debug, thiserror::Error)]
#[error("the response is not a valid object listing")]
struct NoList;

impl HttpService for Transport {
    fn call<'own, 'call>(
        &'own self,
        mut request: HttpRequest,
    ) -> BoxFuture<'call, Result<HttpResponse, HttpError>>
    where
        'own: 'call,
    {
        async move {
            match request.extensions_mut().remove::<Upload>() {
                Some(upload) => (self.upload(&request, upload).await)
                    .map_err(|error| HttpError::new(HttpErrorKind::Request, error.without_url())),
                None => self.send(request).await,
            }
        }
        .boxed()
    }
}

impl Transport {
    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let query = request.uri().query().unwrap_or_default();
        let list = LISTS
            .iter()
            .find(|(mark, _)| query.split('&').any(|pair| pair == *mark));
        // The library repeats a request after an error of this kind, whatever its method.
        let repeatable = |error| HttpError::new(HttpErrorKind::Request, error);
        let response = self.library.execute(request).await.map_err(repeatable)?;
        let Some((_, root)) = list.filter(|_| response.status().is_success()) else {
            return Ok(response);
        };
        let (head, body) = response.into_parts();
        let (mut chunks, mut body) = (body.bytes_stream(), Vec::new());
        while let Some(chunk) = chunks.next().await {
            body.extend_from_slice(&chunk.map_err(repeatable)?);
            note_listed();
        }
        if !String::from_utf8_lossy(&body).contains(root) {
            return Err(HttpError::new(HttpErrorKind::Decode, NoList));
        }
        Ok(HttpResponse::from_parts(head, body.into()))
    }

    async fn upload(&self, request: &HttpRequest, upload: Upload) -> reqwest::Result<HttpResponse> {
        let client = match self.uploads.get() {
            Some(client) => client,
            None => {
                let client = self.connector.for_uploads()?;
                self.uploads.get_or_init(|| client)
            }
        };
        let Upload { bytes, progress } = upload;
        let chunks = (0..bytes.len()).step_by(CHUNK_BYTES).map(move |start| {
            progress.note();
            Ok::<_, Infallible>(bytes.slice(start..bytes.len().min(start + CHUNK_BYTES)))
        });
        let answer = client
            .request(request.method().clone(), request.uri().to_string())
            .headers(request.headers().clone())
            .body(reqwest::Body::wrap_stream(stream::iter(chunks)))
            .send()
            .await?;
        let (status, headers) = (answer.status(), answer.headers().clone());
        let mut response = HttpResponse::new(answer.bytes().await?.into());
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        Ok(response)
    }
}
