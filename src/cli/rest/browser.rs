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

/// The wildcard in the lists of hosts and origins.
const ANY: &str = "*";

/// Headers that forbid a browser to run, embed or cache a response, since records are untrusted.
const SECURITY_HEADERS: [(&str, &str); 5] = [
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
        let host_in_uri = request.uri.authority().map(|authority| authority.as_str());
        let mut hosts = header_values(headers, "host").chain(host_in_uri);
        if let Some(host) = hosts.find(|host| !self.allows_host(host)) {
            return Err(RestError::forbidden(format!(
                "the Host {} is no name of this server; add it to uringlog.rest.hosts",
                quoted(name_of_host(host))
            )));
        }
        let host = header_values(headers, "host").next();
        let own_origin = host.map(|host| format!("{}://{host}", self.scheme));
        let allows_any_origin = || self.lists_origin(ANY);
        let is_allowed = |origin: &str| {
            let is_own = own_origin.as_ref().is_some_and(|own| own.eq_ignore_ascii_case(origin));
            is_own || self.lists_origin(origin) || allows_any_origin()
        };
        if let Some(origin) = header_values(headers, "origin").find(|origin| !is_allowed(origin)) {
            return Err(RestError::forbidden(format!(
                "pages of the Origin {} may not use this port; see uringlog.rest.origins",
                quoted(origin)
            )));
        }
        let is_cross_site = header_values(headers, "sec-fetch-site")
            .any(|site| !matches!(site, "none" | "same-origin"));
        if is_cross_site && !headers.contains_key(header::ORIGIN) && !allows_any_origin() {
            return Err(RestError::forbidden(
                "pages of other sites may use this port only by CORS, and only those in \
                 uringlog.rest.origins",
            ));
        }
        Ok(())
    }

    /// Adds the security and CORS headers to the response to a request from `origin`.
    pub fn add_response_headers(&self, origin: Option<HeaderValue>, headers: &mut HeaderMap) {
        for (name, value) in SECURITY_HEADERS {
            let value = HeaderValue::from_static(value);
            if name == "vary" {
                headers.append(name, value);
            } else {
                headers.entry(name).or_insert(value);
            }
        }
        let Some(origin) = origin else { return };
        let is_listed = origin.to_str().is_ok_and(|text| text != ANY && self.lists_origin(text));
        let allowed_origin = if is_listed {
            let enabled = HeaderValue::from_static("true");
            headers.insert(header::ACCESS_CONTROL_ALLOW_CREDENTIALS, enabled);
            origin
        } else if self.lists_origin(ANY) {
            // The wildcard allows no credentials, so that an arbitrary site can't use a password
            // that the browser has stored.
            HeaderValue::from_static(ANY)
        } else {
            return;
        };
        let exposed_headers = HeaderValue::from_static("Retry-After, WWW-Authenticate");
        headers.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed_headers);
        // Otherwise the page would see a `no-cors` write fail, although its records are stored.
        headers.insert("cross-origin-resource-policy", HeaderValue::from_static("cross-origin"));
        headers.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, allowed_origin);
    }

    fn allows_host(&self, host: &str) -> bool {
        let name = name_of_host(host);
        let is_match =
            |listed: &String| listed == ANY || name_of_host(listed).eq_ignore_ascii_case(name);
        // Browsers resolve the names below localhost themselves (RFC 6761).
        is_own_name(host) || name.ends_with(".localhost") || self.hosts.iter().any(is_match)
    }

    fn lists_origin(&self, origin: &str) -> bool {
        self.origins.iter().any(|listed| listed.eq_ignore_ascii_case(origin))
    }
}

/// Returns the response if the request is a CORS preflight, which carries no credentials.
pub(super) fn preflight(request: &Parts) -> Option<Response> {
    let headers = &request.headers;
    let is_preflight = request.method == Method::OPTIONS
        && headers.contains_key(header::ORIGIN)
        && headers.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
    if !is_preflight {
        return None;
    }

    let allowed_headers = headers
        .get(header::ACCESS_CONTROL_REQUEST_HEADERS)
        .and_then(|requested| requested.to_str().ok())
        .unwrap_or("Authorization, Content-Type, Content-Encoding, Last-Event-ID");
    let response_headers = [
        ("access-control-allow-methods", "GET, HEAD, POST, PUT"),
        ("access-control-allow-headers", allowed_headers),
        ("access-control-allow-private-network", "true"),
        ("access-control-max-age", "600"),
    ];
    Some((StatusCode::NO_CONTENT, response_headers).into_response())
}

/// Returns the values of a header. A value that is not ASCII becomes `?`, which matches nothing.
fn header_values<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    headers.get_all(name).into_iter().map(|value| value.to_str().unwrap_or("?"))
}
