//! The checks that run before a request is routed, and the headers that every response gets.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::Router;
use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Request, Response, StatusCode, Uri, header};
use axum::response::IntoResponse;
use hyper::body::Incoming;
use hyper::service::Service;
use hyper_util::service::TowerToHyperService;

use super::activity::{Activity, Phase};
use super::bodies::{RequestBody, ResponseBody};
use super::caller::Caller;
use super::error::RestError;
use super::gateway::{Gateway, ServerPhase, Shared};
use super::login::Login;
use super::{browser, page, protocol, read};

use crate::logger;

/// The state of an HTTP connection that its requests need.
pub(super) struct Peer {
    pub gateway: Gateway,
    pub router: Router,
    pub address: SocketAddr,
    pub activity: Activity,
    /// The connection's login, used unless requests need credentials; or the error with which all
    /// its requests are refused.
    pub identity: Result<Arc<Login>, RestError>,
}

/// A guard that counts one request as in progress.
struct InProgress<'a>(&'a AtomicUsize);

impl InProgress<'_> {
    fn begin(count: &AtomicUsize) -> InProgress<'_> {
        count.fetch_add(1, Ordering::SeqCst);
        InProgress(count)
    }
}

impl Drop for InProgress<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Peer {
    pub async fn respond(&self, request: Request<Incoming>) -> Response<ResponseBody> {
        let Shared { browsers, logins, traffic, in_progress, .. } = &*self.gateway.shared;
        // Before the stage is read, so that a stop either sees the request or has refused it.
        let _in_progress = InProgress::begin(in_progress);
        self.activity.state().enter(Phase::Busy);
        let (parts, body) = request.into_parts();
        let body = Body::new(RequestBody::new(body, self.activity.clone(), traffic.clone()));
        let origin = parts.headers.get(header::ORIGIN).cloned();
        let challenge_header = page::challenge_header(&parts.headers);
        let method = parts.method.clone();
        let uri = parts.uri.clone();
        let (mut response, caller) =
            self.route(parts, body).await.unwrap_or_else(|error| (error.into_response(), None));
        let status = response.status();
        let headers = response.headers_mut();
        traffic.count_request(status.as_u16());
        logger::debug!(peer = %self.address, %method, path = uri.path(), %status, "REST request");
        browsers.mark(origin, headers);
        if status == StatusCode::UNAUTHORIZED {
            for challenge in logins.challenges() {
                headers.append(&challenge_header, challenge);
            }
        }
        // The rest of a body would be taken for the next request.
        if self.activity.state().has_unread_body || self.identity.is_err() {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response.map(|body| ResponseBody::new(body, caller, self.activity.clone(), traffic.clone()))
    }

    async fn route(
        &self,
        mut parts: Parts,
        body: Body,
    ) -> Result<(Response<Body>, Option<Caller>), RestError> {
        let Shared { broker, browsers, logins, .. } = &*self.gateway.shared;
        protocol::check(&parts)?;
        browsers.check(&parts).inspect_err(|why| {
            logins.complain(|| format!("{}: refused at the REST port: {why}", self.address));
        })?;
        if let Some(response) = browser::preflight(&parts).or_else(|| page::file(&parts)) {
            return Ok((response, None));
        }
        if let Some(uri) = without_final_slash(&parts.uri) {
            parts.uri = uri;
        }
        let caller = match self.admit(&parts).await {
            Ok(caller) => caller,
            Err(error) => {
                let event = read::put_off(&parts.headers, &error).filter(|_| fetches(&parts));
                return event.map(|it| (it, None)).ok_or(error);
            }
        };
        parts.extensions.insert(caller.clone());
        let routes = TowerToHyperService::new(self.router.clone());
        let Ok(response) = routes.call(Request::from_parts(parts, body)).await;
        // A long poll may bring records from after the end of its login.
        if caller.fetches {
            caller.login.check(broker)?;
        }
        Ok((response, Some(caller)))
    }

    async fn admit(&self, request: &Parts) -> Result<Caller, RestError> {
        let shared = &self.gateway.shared;
        let mut login = self.identity.clone()?;
        let stage = *shared.stage.borrow();
        match stage {
            ServerPhase::Starting => return Err(RestError::unavailable("the server is starting")),
            ServerPhase::Stopping => return Err(RestError::unavailable("the server is stopping")),
            ServerPhase::Serving => {}
        }
        if shared.logins.are_demanded() {
            login = shared.logins.prove(&request.headers, self.address).await?;
        }
        let fetches = fetches(request);
        let to_brokers = shared.to_brokers.as_ref();
        let identity =
            to_brokers.and_then(|it| shared.logins.identity(&login, &request.headers, it));
        let caller =
            Caller { shared: shared.clone(), login, identity, peer: self.address, fetches };
        if !request.method.is_safe() {
            caller.await_quota().await?;
        }
        Ok(caller)
    }
}

/// Strips a trailing slash from the path, as Confluent's proxy does. A redirect would not work,
/// because log shippers follow none.
fn without_final_slash(uri: &Uri) -> Option<Uri> {
    let path = uri.path().strip_suffix('/').filter(|it| !it.is_empty())?;
    let query = uri.query().map(|it| format!("?{it}")).unwrap_or_default();
    format!("{path}{query}").parse().ok()
}

fn fetches(request: &Parts) -> bool {
    request.method.is_safe() && request.uri.path().ends_with("/records")
}
