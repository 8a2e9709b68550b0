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
    /// The connection's login, which applies unless each request needs credentials. If this is an
    /// error, all requests of the connection are refused with that error.
    pub login: Result<Arc<Login>, RestError>,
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

/// A response before the common headers are added.
struct Routed {
    response: Response<Body>,
    /// The request's sender, or `None` if no route has handled the request or an error followed.
    caller: Option<Caller>,
}

impl Routed {
    fn without_caller(response: Response<Body>) -> Routed {
        Routed { response, caller: None }
    }
}

impl Peer {
    /// Handles one request of the connection.
    pub async fn respond(&self, request: Request<Incoming>) -> Response<ResponseBody> {
        let Shared { browsers, logins, traffic, in_progress, .. } = &*self.gateway.shared;
        // The request is counted before the server's phase is read. So a shutdown either waits for
        // the request, or the request sees the shutdown and is refused.
        let _in_progress = InProgress::begin(in_progress);
        self.activity.state().enter(Phase::Busy);

        let (parts, body) = request.into_parts();
        let body = Body::new(RequestBody::new(body, self.activity.clone(), traffic.clone()));
        let origin = parts.headers.get(header::ORIGIN).cloned();
        let challenge_header = page::challenge_header(&parts.headers);
        let method = parts.method.clone();
        let uri = parts.uri.clone();
        let Routed { mut response, caller } = match self.route(parts, body).await {
            Ok(routed) => routed,
            Err(error) => Routed::without_caller(error.into_response()),
        };

        let status = response.status();
        traffic.count_request(status.as_u16());
        logger::debug!(peer = %self.address, %method, path = uri.path(), %status, "REST request");

        let headers = response.headers_mut();
        browsers.add_response_headers(origin, headers);
        if status == StatusCode::UNAUTHORIZED {
            for challenge in logins.challenges() {
                headers.append(&challenge_header, challenge);
            }
        }
        // The unread rest of a body would be mistaken for the next request.
        if self.activity.state().has_unread_body || self.login.is_err() {
            headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response.map(|body| ResponseBody::new(body, caller, self.activity.clone(), traffic.clone()))
    }

    /// Checks a request, and passes it to its route's handler.
    async fn route(&self, mut parts: Parts, body: Body) -> Result<Routed, RestError> {
        let Shared { browsers, logins, .. } = &*self.gateway.shared;
        protocol::check(&parts)?;
        if let Err(why) = browsers.check(&parts) {
            logins
                .warn_rate_limited(|| format!("{}: refused at the REST port: {why}", self.address));
            return Err(why);
        }

        // CORS preflights and the files of the record browser need no login.
        if let Some(response) = browser::preflight(&parts).or_else(|| page::file(&parts)) {
            return Ok(Routed::without_caller(response));
        }

        if let Some(uri) = without_final_slash(&parts.uri) {
            parts.uri = uri;
        }
        let caller = match self.admit(&parts).await {
            Ok(caller) => caller,
            Err(error) => {
                if reads_records(&parts)
                    && let Some(response) = read::error_as_event(&parts.headers, &error)
                {
                    return Ok(Routed::without_caller(response));
                }
                return Err(error);
            }
        };

        parts.extensions.insert(caller.clone());
        let routes = TowerToHyperService::new(self.router.clone());
        let Ok(response) = routes.call(Request::from_parts(parts, body)).await;
        // A long poll may return records that were written after the login had become invalid.
        if caller.reads_records {
            caller.login.check()?;
        }
        Ok(Routed { response, caller: Some(caller) })
    }

    /// Authenticates a request, and delays a write that is over its quota.
    async fn admit(&self, request: &Parts) -> Result<Caller, RestError> {
        let shared = &self.gateway.shared;
        let mut login = self.login.clone()?;
        let server_phase = *shared.server_phase.borrow();
        match server_phase {
            ServerPhase::Starting => return Err(RestError::unavailable("the server is starting")),
            ServerPhase::Stopping => return Err(RestError::unavailable("the server is stopping")),
            ServerPhase::Serving => {}
        }
        if shared.logins.are_required() {
            login = shared.logins.authenticate(&request.headers, self.address).await?;
            self.activity.state().note_login(login.clone(), !request.method.is_safe());
        }
        let identity = match &shared.to_brokers {
            Some(tls) => shared.logins.identity(&login, &request.headers, tls),
            None => None,
        };
        let caller = Caller {
            shared: shared.clone(),
            login,
            identity,
            peer: self.address,
            reads_records: reads_records(request),
        };
        if !request.method.is_safe() {
            caller.await_quota().await?;
        }
        Ok(caller)
    }
}

/// Strips a trailing slash from the path, as Confluent's proxy does. A redirect would not work,
/// because log shippers follow none.
fn without_final_slash(uri: &Uri) -> Option<Uri> {
    let path = uri.path().strip_suffix('/')?;
    if path.is_empty() {
        return None;
    }
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    format!("{path}{query}").parse().ok()
}

fn reads_records(request: &Parts) -> bool {
    request.method.is_safe() && request.uri.path().ends_with("/records")
}
