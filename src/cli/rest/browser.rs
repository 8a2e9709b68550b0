//! Protects the port against cross-site requests from web pages that the operator visits.
//!
//! A browser sends a page's requests to any address, loopback too, and adds the passwords and
//! certificates that it knows. Three headers reveal such a request. `Origin` comes with every write
//! and every read that a script can see. `Sec-Fetch-Site` comes with the other requests. `Host` has
//! the page's own name if that name has been pointed at this server (DNS rebinding).

use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};

use super::error::RestError;
use crate::monitor::lock::{is_own_name, name_of_host};
use crate::security::quoted;

const ANY: &str = "*";

/// Headers that forbid a browser to run, embed or cache a response, since records are untrusted.
const RULES: [(&str, &str); 5] = [
    ("content-security-policy", "default-src 'none'; connect-src 'self'; frame-ancestors 'none'"),
    ("x-content-type-options", "nosniff"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
    ("vary", "Origin"),
];

/// The allowed values of the `Host` and `Origin` headers.
pub(super) struct Browsers {
    pub hosts: Vec<String>,
    pub origins: Vec<String>,
    /// The port's own scheme: `http` or `https`.
    pub scheme: &'static str,
}

impl Browsers {
    /// Refuses a request that a page of another site may have sent.
    pub fn check(&self, request: &Parts) -> Result<(), RestError> {
        let headers = &request.headers;
        let target = request.uri.authority().map(|it| it.as_str());
        if let Some(host) = texts(headers, "host").chain(target).find(|it| !self.knows(it)) {
            return Err(RestError::forbidden(format!(
                "the Host {} is no name of this server; add it to uringlog.rest.hosts",
                quoted(name_of_host(host))
            )));
        }
        let own = texts(headers, "host").next().map(|host| format!("{}://{host}", self.scheme));
        let is_own = |origin: &str| own.as_ref().is_some_and(|it| it.eq_ignore_ascii_case(origin));
        let is_foreign = |it: &&str| !is_own(it) && !self.lists(it) && !self.lists(ANY);
        if let Some(origin) = texts(headers, "origin").find(is_foreign) {
            return Err(RestError::forbidden(format!(
                "pages of the Origin {} may not use this port; see uringlog.rest.origins",
                quoted(origin)
            )));
        }
        let is_of_other_site =
            texts(headers, "sec-fetch-site").any(|it| !["none", "same-origin"].contains(&it));
        if is_of_other_site && !headers.contains_key(header::ORIGIN) && !self.lists(ANY) {
            return Err(RestError::forbidden(
                "pages of other sites may use this port only by CORS, and only those in \
                 uringlog.rest.origins",
            ));
        }
        Ok(())
    }

    /// Adds the security and CORS headers to the response to a request from `origin`.
    pub fn mark(&self, origin: Option<HeaderValue>, headers: &mut HeaderMap) {
        for (name, value) in RULES {
            let value = HeaderValue::from_static(value);
            if name == "vary" {
                headers.append(name, value);
            } else {
                headers.entry(name).or_insert(value);
            }
        }
        let mut set = |name, value| headers.insert(name, HeaderValue::from_static(value));
        let allowed = match origin {
            Some(origin) if origin.to_str().is_ok_and(|it| it != ANY && self.lists(it)) => {
                set(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, "true");
                origin
            }
            // Not every site may use the password that the browser has kept.
            Some(_) if self.lists(ANY) => HeaderValue::from_static(ANY),
            Some(_) | None => return,
        };
        set(header::ACCESS_CONTROL_EXPOSE_HEADERS, "Retry-After, WWW-Authenticate");
        // Otherwise the page would see a `no-cors` write fail, although its records are stored.
        headers.insert("cross-origin-resource-policy", HeaderValue::from_static("cross-origin"));
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed);
    }

    fn knows(&self, host: &str) -> bool {
        let name = name_of_host(host);
        let is_named = |it: &String| it == ANY || name_of_host(it).eq_ignore_ascii_case(name);
        // Browsers resolve the names below localhost themselves (RFC 6761).
        is_own_name(host) || name.ends_with(".localhost") || self.hosts.iter().any(is_named)
    }

    fn lists(&self, origin: &str) -> bool {
        self.origins.iter().any(|it| it.eq_ignore_ascii_case(origin))
    }
}

/// Returns the response if the request is a CORS preflight, which carries no credentials.
pub(super) fn preflight(request: &Parts) -> Option<Response> {
    let asked = &request.headers;
    let is_one = request.method == Method::OPTIONS
        && asked.contains_key(header::ORIGIN)
        && asked.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    if !is_one {
        return None;
    }
    let usual = "Authorization, Content-Type, Content-Encoding, Last-Event-ID";
    let headers = asked.get(header::ACCESS_CONTROL_REQUEST_HEADERS).and_then(|it| it.to_str().ok());
    let allowed = [
        ("access-control-allow-methods", "GET, HEAD, POST, PUT"),
        ("access-control-allow-headers", headers.unwrap_or(usual)),
        ("access-control-allow-private-network", "true"),
        ("access-control-max-age", "600"),
    ];
    Some((StatusCode::NO_CONTENT, allowed).into_response())
}

/// The values of a header. One that is not ASCII becomes `?`, which matches nothing.
fn texts<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    headers.get_all(name).into_iter().map(|it| it.to_str().unwrap_or("?"))
}
