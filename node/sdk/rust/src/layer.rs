//! A `tower` layer that serves only requests with a valid token.

use std::{
    mem,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
};

use http::Response;
use tower::{Layer, Service};

use crate::{Refusal, Request, Verifier};

/// Refuses requests without a valid token. Handlers find the [`Access`](crate::Access) in the
/// request's extensions.
#[derive(Clone, Debug)]
pub struct RequireLayer {
    verifier: Verifier,
    scopes: Arc<[String]>,
}

/// The service of a [`RequireLayer`].
#[derive(Clone, Debug)]
pub struct RequireService<S> {
    inner: S,
    layer: RequireLayer,
}

/// The certificate of the client's TLS connection, in DER. If a request has this extension, the
/// layer accepts tokens that are bound to the certificate.
#[derive(Clone, Debug)]
pub struct ClientCertificate(pub Arc<[u8]>);

impl Verifier {
    /// Returns a layer that refuses requests whose token is not valid or lacks one of the scopes.
    #[must_use]
    pub fn require(&self, scopes: &[&str]) -> RequireLayer {
        let scopes = scopes.iter().map(|&scope| scope.to_owned()).collect();
        RequireLayer { verifier: self.clone(), scopes }
    }
}

impl<S> Layer<S> for RequireLayer {
    type Service = RequireService<S>;

    fn layer(&self, inner: S) -> Self::Service {
        RequireService { inner, layer: self.clone() }
    }
}

impl<S, B, R> Service<http::Request<B>> for RequireService<S>
where
    S: Service<http::Request<B>, Response = Response<R>, Future: Send> + Clone + Send + 'static,
    B: Send + 'static,
    R: Default + 'static,
{
    type Response = Response<R>;
    type Error = S::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Response<R>, S::Error>> + Send>>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.inner.poll_ready(cx)
    }

    fn call(&mut self, mut request: http::Request<B>) -> Self::Future {
        // Only the service that was polled is ready, not its clone.
        let next = self.inner.clone();
        let mut inner = mem::replace(&mut self.inner, next);
        let RequireLayer { verifier, scopes } = self.layer.clone();
        Box::pin(async move {
            let scopes: Vec<&str> = scopes.iter().map(String::as_str).collect();
            let certificate = request.extensions().get::<ClientCertificate>().cloned();
            let presented = Request {
                method: request.method(),
                uri: request.uri(),
                headers: request.headers(),
                certificate: certificate.as_ref().map(|certificate| &*certificate.0),
            };
            let verified = verifier.verify(&presented, &scopes).await;
            match verified {
                Ok(access) => {
                    request.extensions_mut().insert(access);
                    inner.call(request).await
                }
                Err(refused) => Ok(answer(&refused)),
            }
        })
    }
}

fn answer<R: Default>(refused: &Refusal) -> Response<R> {
    let mut response = Response::new(R::default());
    *response.status_mut() = refused.status();
    *response.headers_mut() = refused.headers();
    response
}
