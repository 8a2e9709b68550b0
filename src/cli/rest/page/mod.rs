//! Serves the record browser, a web page that reads records through the port's public routes.
//!
//! The page's files hold no data and need no login, because a browser can send a token only after
//! the page has asked for one. The scripts are not JavaScript modules: a browser requests modules
//! with an `Origin` header, which the port would reject behind a proxy that terminates TLS.

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderName, Method, header};
use axum::response::{IntoResponse, Response};

const HTML: &str = "text/html; charset=utf-8";
const CSS: &str = "text/css; charset=utf-8";
const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Only the page's own files may run, and Trusted Types forbid them to parse a string as markup.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; \
    connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; \
    frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'";

/// Returns the response if the request is for one of the page's files.
pub(super) fn file(request: &Parts) -> Option<Response> {
    if request.method != Method::GET && request.method != Method::HEAD {
        return None;
    }
    let (kind, text) = match request.uri.path() {
        "/" if prefers_html(&request.headers) => (HTML, include_str!("index.html")),
        "/page/status.css" => (CSS, crate::monitor::http::PAGE_CSS),
        "/page/records.css" => (CSS, include_str!("records.css")),
        "/page/text.js" => (SCRIPT, include_str!("text.js")),
        "/page/input.js" => (SCRIPT, include_str!("input.js")),
        "/page/port.js" => (SCRIPT, include_str!("port.js")),
        "/page/topic.js" => (SCRIPT, include_str!("topic.js")),
        "/page/search.js" => (SCRIPT, include_str!("search.js")),
        "/page/scan.js" => (SCRIPT, include_str!("scan.js")),
        "/page/listing.js" => (SCRIPT, include_str!("listing.js")),
        "/page/follow.js" => (SCRIPT, include_str!("follow.js")),
        "/page/table.js" => (SCRIPT, include_str!("table.js")),
        "/page/details.js" => (SCRIPT, include_str!("details.js")),
        "/page/login.js" => (SCRIPT, include_str!("login.js")),
        "/page/main.js" => (SCRIPT, include_str!("main.js")),
        _ => return None,
    };
    let headers = [
        ("content-type", kind),
        ("content-security-policy", POLICY),
        ("referrer-policy", "no-referrer"),
        ("vary", "Accept"),
    ];
    Some((headers, text).into_response())
}

/// Returns the header that carries the challenges of a 401. The page's own requests get a private
/// header, because `WWW-Authenticate` would open the browser's dialog on top of the login form.
pub(super) fn challenge_header(request: &HeaderMap) -> HeaderName {
    if request.get("x-requested-with").is_some_and(|sender| sender == "uringlog-page") {
        HeaderName::from_static("uringlog-authenticate")
    } else {
        header::WWW_AUTHENTICATE
    }
}

/// Whether the request comes from a browser, which names HTML first in `Accept`. Java's
/// `HttpURLConnection` does so too, but then lists image types.
fn prefers_html(request: &HeaderMap) -> bool {
    let accept = request.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    let mut types = accept.unwrap_or_default().split(',').map(str::trim);
    types.next() == Some("text/html") && types.next() != Some("image/gif")
}
