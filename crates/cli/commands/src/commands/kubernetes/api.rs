//! Reads and writes single objects in the API of Kubernetes, as JSON.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use dlog_broker_cluster::bracketed;
use dlog_env::https::client_builder;
use reqwest::header::CONTENT_TYPE;
use reqwest::{Client, Method, StatusCode, Url};
use serde_json::{Value, json};

/// The folder at which Kubernetes mounts the service account of a pod.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// Time limit of one request.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Attempts of a request that gets no answer, or 429 or 5xx. A managed API server is briefly away during its own upgrades.
const ATTEMPTS: u32 = 10;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// A kind of object, by its place in URLs.
#[derive(Clone, Copy)]
pub struct Kind {
    group: &'static str,
    plural: &'static str,
    is_namespaced: bool,
}

const fn namespaced(group: &'static str, plural: &'static str) -> Kind {
    Kind {
        group,
        plural,
        is_namespaced: true,
    }
}

pub const SECRETS: Kind = namespaced("api/v1", "secrets");
pub const PODS: Kind = namespaced("api/v1", "pods");
pub const CLAIMS: Kind = namespaced("api/v1", "persistentvolumeclaims");
pub const STATEFUL_SETS: Kind = namespaced("apis/apps/v1", "statefulsets");
pub const NODES: Kind = Kind {
    group: "api/v1",
    plural: "nodes",
    is_namespaced: false,
};

/// The API server, and the namespace of this pod.
pub struct Api {
    client: Client,
    server: Url,
    namespace: String,
}

impl Api {
    /// Finds the API server as Kubernetes describes it to each pod.
    ///
    /// # Errors
    /// Outside a pod, or without a mounted service account.
    pub fn of_pod() -> Result<Self> {
        let variable = |name| {
            std::env::var(name)
                .map_err(|_| anyhow!("{name} is not set: this command runs in a pod of Kubernetes"))
        };
        let host = variable("KUBERNETES_SERVICE_HOST")?;
        let port = variable("KUBERNETES_SERVICE_PORT")?;
        let server = Url::parse(&format!("https://{}:{port}", bracketed(&host)));
        let namespace = account_file("namespace")?;
        let client = client_builder(Some(&Path::new(ACCOUNT).join("ca.crt")))?;
        Ok(Self {
            client: client.no_proxy().timeout(TIMEOUT).build()?,
            server: server.context("the address of the API server is not valid")?,
            namespace,
        })
    }

    /// Reads an object; `None` if it does not exist.
    pub async fn get(&self, kind: Kind, name: &str) -> Result<Option<Value>> {
        let (status, answer) = self.send(Method::GET, kind, Some(name), None).await?;
        match status {
            StatusCode::NOT_FOUND => Ok(None),
            _ => accepted(status, answer).map(Some),
        }
    }

    /// Creates an object, unless one with its name exists. Returns whether it did.
    pub async fn create(&self, kind: Kind, object: &Value) -> Result<bool> {
        let (status, answer) = self.send(Method::POST, kind, None, Some(object)).await?;
        match status {
            StatusCode::CONFLICT => Ok(false),
            _ => accepted(status, answer).map(|_| true),
        }
    }

    /// Replaces an object. The server refuses that if the object has changed since it was read.
    pub async fn replace(&self, kind: Kind, name: &str, object: &Value) -> Result<()> {
        let (status, answer) = self
            .send(Method::PUT, kind, Some(name), Some(object))
            .await?;
        accepted(status, answer).map(drop)
    }

    /// Sets an annotation of an object. `None` removes it.
    pub async fn annotate(
        &self,
        kind: Kind,
        name: &str,
        annotation: &str,
        value: Option<&str>,
    ) -> Result<()> {
        let patch = json!({ "metadata": { "annotations": { annotation: value } } });
        let (status, answer) = self
            .send(Method::PATCH, kind, Some(name), Some(&patch))
            .await?;
        accepted(status, answer).map(drop)
    }

    /// Deletes an object, if it exists. With `uid`, a newer object of the same name stays.
    pub async fn delete(&self, kind: Kind, name: &str, uid: Option<&str>) -> Result<()> {
        let options = uid.map(|uid| json!({ "preconditions": { "uid": uid } }));
        let (status, answer) = self
            .send(Method::DELETE, kind, Some(name), options.as_ref())
            .await?;
        match status {
            StatusCode::NOT_FOUND => Ok(()),
            StatusCode::CONFLICT if uid.is_some() => Ok(()),
            _ => accepted(status, answer).map(drop),
        }
    }

    fn url(&self, kind: Kind, name: Option<&str>) -> Url {
        let mut url = self.server.clone();
        // A URL with https always has a path.
        if let Ok(mut path) = url.path_segments_mut() {
            path.clear().extend(kind.group.split('/'));
            if kind.is_namespaced {
                path.extend(["namespaces", &self.namespace]);
            }
            path.push(kind.plural).extend(name);
        }
        url
    }

    async fn send(
        &self,
        method: Method,
        kind: Kind,
        name: Option<&str>,
        object: Option<&Value>,
    ) -> Result<(StatusCode, Value)> {
        let is_temporary = |status: &StatusCode| {
            status.is_server_error() || *status == StatusCode::TOO_MANY_REQUESTS
        };
        let url = self.url(kind, name);
        for _ in 1..ATTEMPTS {
            match self.send_once(&method, &url, object).await {
                Ok((status, answer)) if !is_temporary(&status) => return Ok((status, answer)),
                _ => tokio::time::sleep(RETRY_PAUSE).await,
            }
        }
        let last = self.send_once(&method, &url, object).await;
        last.context("the Kubernetes API does not respond")
    }

    async fn send_once(
        &self,
        method: &Method,
        url: &Url,
        object: Option<&Value>,
    ) -> Result<(StatusCode, Value)> {
        // Kubernetes replaces the token within an hour, and the removal of a node can take longer.
        let request = self.client.request(method.clone(), url.clone());
        let mut request = request.bearer_auth(account_file("token")?);
        if let Some(object) = object {
            let content_type = if method == Method::PATCH {
                "application/merge-patch+json"
            } else {
                "application/json"
            };
            request = request
                .header(CONTENT_TYPE, content_type)
                .body(object.to_string());
        }
        let response = request.send().await?;
        let status = response.status();
        let answer = match serde_json::from_slice(&response.bytes().await?) {
            // A proxy may describe an error in another format.
            Err(_) if !status.is_success() => Value::Null,
            answer => answer?,
        };
        Ok((status, answer))
    }
}

fn account_file(name: &str) -> Result<String> {
    let path = Path::new(ACCOUNT).join(name);
    let text =
        fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
    Ok(text.trim().to_owned())
}

fn accepted(status: StatusCode, answer: Value) -> Result<Value> {
    if !status.is_success() {
        let message = answer["message"].as_str().unwrap_or_default();
        bail!("the Kubernetes API returned {status}: {message}");
    }
    Ok(answer)
}
