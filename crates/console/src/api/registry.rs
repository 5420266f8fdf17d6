//! Passes HTTP requests to the schema registry, after the checks of their origin, login and body.

use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, HttpBody as _};
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use axum::routing::any;
use axum::{Extension, Router};
use dlog_env::transfer::{self, Transfer};
use dlog_registry::{Answer, Call, Caller, Code, Error, MAX_BODY_BYTES, Registry};
use dlog_security::http::Refusal;
use tokio::sync::{Semaphore, SemaphorePermit};

use super::audit::{ANONYMOUS, Audited};
use super::cookies::Cookie;
use super::{Api, sign_on};
use crate::health::{ConsoleState, Health};
use crate::node::Admitted;
use crate::server::Peer;

/// The path of the registry on the HTTP port.
const ROOT: &str = "/registry";

/// Its path for the page of the console. Browsers send the cookie of a session only below `/api/v1`.
const PAGE_ROOT: &str = "/api/v1/registry";

/// The types of a body. The first one is the default of answers.
const MEDIA_TYPES: [&str; 4] = [
    "application/vnd.schemaregistry.v1+json",
    "application/vnd.schemaregistry+json",
    "application/json",
    "application/octet-stream",
];

/// The most bytes of all bodies in memory.
const MAX_BUFFERED_BYTES: usize = 8 * MAX_BODY_BYTES;

/// Time limit for the pauses in a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The registry, and the memory that both ports share for bodies.
pub(crate) struct SchemaApi {
    pub(super) registry: Arc<Registry>,
    buffer_bytes: Semaphore,
}

impl SchemaApi {
    pub(crate) fn new(registry: Arc<Registry>) -> Self {
        Self {
            registry,
            buffer_bytes: Semaphore::new(MAX_BUFFERED_BYTES),
        }
    }
}

/// The port of a request.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Port {
    /// The settings and the sessions of the console apply.
    Console,
    /// As `Console`, without a challenge. A browser would show its own login dialog for one.
    Page,
    /// It serves no browser pages.
    Registry,
}

/// The routes on the HTTP port.
pub(crate) fn below_console() -> Router<Arc<ConsoleState>> {
    let handler =
        any(async |state, peer, request| respond(Port::Console, state, peer, request).await);
    Router::new()
        .route(ROOT, handler.clone())
        .route(&format!("{ROOT}/"), handler.clone())
        .route(&format!("{ROOT}/{{*path}}"), handler)
        .route(
            &format!("{PAGE_ROOT}/{{*path}}"),
            any(async |state, peer, request| respond(Port::Page, state, peer, request).await),
        )
}

/// The routes of the registry's own port.
pub(crate) fn at_root() -> Router<Arc<ConsoleState>> {
    Router::new()
        .fallback(async |state, peer, request| respond(Port::Registry, state, peer, request).await)
}

async fn respond(
    port: Port,
    State(state): State<Arc<ConsoleState>>,
    Extension(peer): Extension<Peer>,
    request: Request,
) -> Response {
    let media_type = accepted_type(request.headers());
    let Answer { status, body } = answer(port, &state, &peer, request)
        .await
        .unwrap_or_else(Answer::from);
    let status = StatusCode::from_u16(status).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = [
        (header::CONTENT_TYPE, media_type),
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    ];
    let mut response = (status, headers, body).into_response();
    if status == StatusCode::UNAUTHORIZED && port != Port::Page {
        let challenge = HeaderValue::from_static("Basic realm=\"dlog\"");
        response
            .headers_mut()
            .insert(header::WWW_AUTHENTICATE, challenge);
    }
    response
}

/// Returns the first JSON type that the client names.
fn accepted_type(headers: &HeaderMap) -> &'static str {
    let accepted = headers.get(header::ACCEPT).and_then(|it| it.to_str().ok());
    let names = accepted
        .unwrap_or_default()
        .split([',', ';'])
        .map(str::trim);
    let mut known = names.filter_map(|name| MEDIA_TYPES[..3].iter().find(|it| **it == name));
    known.next().unwrap_or(&MEDIA_TYPES[0])
}

async fn answer(
    port: Port,
    state: &ConsoleState,
    peer: &Peer,
    request: Request,
) -> Result<Answer, Error> {
    let (parts, body) = request.into_parts();
    let (Health::Ready, Some(api), Some(schemas)) =
        (state.health(), state.api(), state.schema_api())
    else {
        return Err(Code::Unavailable.error(format!(
            "This node is {}. Try another one.",
            state.health().word()
        )));
    };
    let refuse = |reason, error| {
        Audited::new(peer.host, &parts.method, &parts.uri)
            .log_refusal(&*api.node, None, "", reason);
        error
    };
    check_origin(port, state, peer, &parts).map_err(|error| refuse("no_access", error))?;
    let caller = admit(port, api, peer, &parts)
        .await
        .map_err(|error| refuse("no_login", error))?;
    let receiving = transfer::timeout(BODY_TIMEOUT, receive(body, &schemas.buffer_bytes));
    let (body, _room) = receiving
        .await
        .map_err(|_| Code::BadRequest.error("The body did not arrive in time."))??;
    if !body.is_empty() {
        check_media_type(&parts)?;
    }
    let target = parts.uri.path_and_query().map_or("", |it| it.as_str());
    let root = match port {
        Port::Console => ROOT,
        Port::Page => PAGE_ROOT,
        Port::Registry => "",
    };
    let accepts = parts.headers.get("confluent-accept-unknown-properties");
    let call = Call {
        method: parts.method.to_string(),
        target: target.strip_prefix(root).unwrap_or(target).to_owned(),
        body,
        accepts_unknown_fields: accepts
            .is_some_and(|it| it.as_bytes().eq_ignore_ascii_case(b"true")),
    };
    Ok(schemas.registry.answer(call, caller).await)
}

fn check_origin(port: Port, state: &ConsoleState, peer: &Peer, parts: &Parts) -> Result<(), Error> {
    match port {
        Port::Console | Port::Page => state
            .access()
            .check(peer.host, parts.version, &parts.headers)
            .map_err(|denied| {
                let help = denied.help();
                Code::Forbidden.error(format!(
                    "{denied}. {help} Applications can use the port of --registry instead."
                ))
            }),
        Port::Registry if parts.headers.contains_key(header::ORIGIN) => Err(Code::Forbidden
            .error("This port serves no web pages, and the request has the header Origin.")),
        Port::Registry if state.registry_checks_host.get().is_some() => {
            let checked = state.access().check_host(&parts.headers).map(drop);
            checked.map_err(|denied| Code::Forbidden.error(format!("{denied}. {}", denied.help())))
        }
        Port::Registry => Ok(()),
    }
}

async fn admit(port: Port, api: &Api, peer: &Peer, parts: &Parts) -> Result<Caller, Error> {
    let is_console = port != Port::Registry;
    let cookie = is_console
        .then(|| Cookie::Session.read(&parts.headers, api.node.info()))
        .flatten();
    let admitted = api
        .node
        .admit(&peer.login(&parts.headers), cookie.as_ref())
        .await;
    if is_console && sign_on::is_due(&*api.node, &parts.headers, &admitted) {
        return Err(Code::NoLogin.error(sign_on::expired().into_message()));
    }
    let admitted = admitted.map_err(|refusal| match refusal {
        Refusal::NoTls | Refusal::Forbidden => Code::Forbidden.error(refusal.to_string()),
        _ => Code::NoLogin.error(refusal.to_string()),
    })?;
    Ok(Caller {
        read_only_by: (is_console && api.is_read_only).then_some("console.read.only"),
        ..caller(&admitted, peer.host)
    })
}

/// Returns a login as the registry knows it.
pub(super) fn caller(admitted: &Admitted, host: IpAddr) -> Caller {
    let principal = admitted.config.act_for.as_ref().map(|it| it.principal());
    Caller {
        principal: principal.unwrap_or(ANONYMOUS).to_owned(),
        host,
        rights: admitted.rights.clone(),
        read_only_by: None,
    }
}

/// Receives a body. It takes its share of `room` as it arrives, so that a client which only announces bytes takes none.
async fn receive(
    mut body: Body,
    room: &Semaphore,
) -> Result<(Vec<u8>, Option<SemaphorePermit<'_>>), Error> {
    if body.size_hint().lower() > MAX_BODY_BYTES as u64 {
        return Err(Error::body_too_large());
    }
    let mut transfer = Transfer::default();
    let (mut bytes, mut taken) = (Vec::new(), None::<SemaphorePermit<'_>>);
    while let Some(frame) =
        std::future::poll_fn(|context| Pin::new(&mut body).poll_frame(context)).await
    {
        let frame = frame
            .map_err(|error| Code::BadRequest.error(format!("Cannot receive the body: {error}")))?;
        let Ok(data) = frame.into_data() else {
            continue;
        };
        if bytes.len() + data.len() > MAX_BODY_BYTES {
            return Err(Error::body_too_large());
        }
        let more = room.try_acquire_many(data.len() as u32);
        let more = more.map_err(|_| {
            Code::Unavailable.error("This node receives too many large requests. Try again.")
        })?;
        match &mut taken {
            Some(taken) => taken.merge(more),
            None => taken = Some(more),
        }
        transfer.report(data.len());
        bytes.extend_from_slice(&data);
    }
    Ok((bytes, taken))
}

/// Browsers send the other types without asking the server first.
fn check_media_type(parts: &Parts) -> Result<(), Error> {
    let Some(given) = parts.headers.get(header::CONTENT_TYPE) else {
        return Ok(());
    };
    let name = given
        .to_str()
        .unwrap_or_default()
        .split(';')
        .next()
        .unwrap_or_default();
    match MEDIA_TYPES
        .iter()
        .any(|known| known.eq_ignore_ascii_case(name.trim()))
    {
        true => Ok(()),
        false => Err(Code::WrongMediaType
            .error("HTTP 415 Unsupported Media Type. Send Content-Type: application/json.")),
    }
}
