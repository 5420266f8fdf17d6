//! Checks the login of a call before its message is read, so that strangers cannot make the server hold large messages.

use std::sync::Arc;

use tonic::body::Body;
use tonic::codegen::{BoxFuture, Context, Poll, Service, http};
use tonic::server::NamedService;
use tonic::{Request, Status};

use crate::backend::{Backend, Caller};

/// A service whose calls need a login, if the cluster has logins.
#[derive(Clone)]
pub struct WithLogin<S> {
    backend: Backend,
    service: S,
}

impl<S> WithLogin<S> {
    pub fn new(backend: &Backend, service: S) -> Self {
        Self {
            backend: backend.clone(),
            service,
        }
    }
}

impl<S: NamedService> NamedService for WithLogin<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<http::Request<Body>> for WithLogin<S>
where
    S: Service<http::Request<Body>, Response = http::Response<Body>> + Clone + Send + 'static,
    S::Future: Send,
{
    type Response = S::Response;
    type Error = S::Error;
    type Future = BoxFuture<S::Response, S::Error>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        // Generated services are always ready, and so are their clones.
        let Self {
            backend,
            mut service,
        } = self.clone();
        Box::pin(async move {
            let (mut head, body) = request.into_parts();
            match backend.admit(&head).await {
                Ok(caller) => head.extensions.insert(Arc::new(caller)),
                Err(refused) => return Ok(refused.into_http()),
            };
            service.call(http::Request::from_parts(head, body)).await
        })
    }
}

/// The caller and the message of a call.
///
/// # Errors
/// If the call has not passed [`WithLogin`].
pub fn admitted<T>(request: Request<T>) -> Result<(Arc<Caller>, T), Status> {
    let (_, mut extensions, message) = request.into_parts();
    let caller = extensions
        .remove()
        .ok_or_else(|| Status::internal("the credentials were not checked"))?;
    Ok((caller, message))
}
