//! Access control for the HTTP port. Health checks are open to all.

use std::io::{self, Read};
use std::net::IpAddr;
use std::path::Path;

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

use crate::internals::text;
use crate::units::u64_of;

/// The environment variable that holds the token itself. The token is not a setting, so that
/// nothing that shows settings can reveal it.
pub const TOKEN_VARIABLE: &str = "URINGLOG_HTTP_TOKEN";
const TOKEN_BYTES_MAX: usize = 4096;

/// A secret of visible ASCII characters. It deliberately implements neither `Debug` nor `Display`.
#[derive(Clone)]
pub struct Token(String);

/// The token's file or variable was given, but holds no usable token.
#[derive(Debug, thiserror::Error)]
#[error("the HTTP token in {origin}: {fault}")]
pub struct TokenError {
    /// The file's path, or the variable's name.
    origin: String,
    fault: TokenFault,
}

const ADVICE: &str = "make one with: openssl rand -hex 32";

#[derive(Debug, thiserror::Error)]
enum TokenFault {
    #[error("{0}")]
    Unreadable(io::Error),
    #[error("it is longer than {TOKEN_BYTES_MAX} bytes")]
    TooLong,
    #[error("it is not text in UTF-8; {ADVICE}")]
    NotUtf8,
    #[error("it is empty; {ADVICE}")]
    Empty,
    #[error("it has several lines; {ADVICE}")]
    SeveralLines,
    #[error("it has blanks, or characters that are not ASCII; {ADVICE}")]
    NotVisibleAscii,
}

/// The rule that decides who may see what at the port.
#[derive(Clone)]
pub enum Lock {
    /// A request with the token sees everything, and others see nothing.
    Token(Token),
    /// A request from this host sees everything, and others see only metrics without names.
    Loopback,
    /// Every request sees everything.
    Public,
}

/// The data that a request may see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    Nothing,
    /// Metrics that name no topic or group.
    Totals,
    Everything,
}

impl Token {
    /// Reads the token from `file` if that is given, and otherwise from [`TOKEN_VARIABLE`] if that
    /// is set.
    ///
    /// # Errors
    /// [`TokenError`], also for an empty token: whoever names a token doesn't want an open port.
    pub fn find(file: Option<&Path>) -> Result<Option<Token>, TokenError> {
        let (origin, bytes) = match (file, std::env::var_os(TOKEN_VARIABLE)) {
            (Some(file), _) => (file.display().to_string(), read(file)),
            (None, Some(value)) => (TOKEN_VARIABLE.to_owned(), Ok(value.into_encoded_bytes())),
            (None, None) => return Ok(None),
        };
        let token = bytes.map_err(TokenFault::Unreadable).and_then(|bytes| Token::parse(&bytes));
        token.map(Some).map_err(|fault| TokenError { origin, fault })
    }

    /// The value for a request's `Authorization` header.
    pub fn authorization(&self) -> String {
        format!("Bearer {}", self.0)
    }

    fn parse(bytes: &[u8]) -> Result<Token, TokenFault> {
        if TOKEN_BYTES_MAX < bytes.len() {
            return Err(TokenFault::TooLong);
        }
        let token = text::of(bytes).ok_or(TokenFault::NotUtf8)?.trim();
        if token.is_empty() {
            return Err(TokenFault::Empty);
        }
        if token.contains('\n') {
            return Err(TokenFault::SeveralLines);
        }
        if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(TokenFault::NotVisibleAscii);
        }
        Ok(Token(token.to_owned()))
    }

    /// Compares digests, so that the time taken says nothing about the token.
    fn matches(&self, offered: &[u8]) -> bool {
        sha256(offered.trim_ascii()) == sha256(&self.0)
    }
}

impl Lock {
    pub(super) fn access(&self, peer: IpAddr, headers: &HeaderMap) -> Access {
        match self {
            Lock::Token(token) => match offered_token(headers) {
                Some(offered) if token.matches(&offered) => Access::Everything,
                _ => Access::Nothing,
            },
            Lock::Loopback if !is_local(peer, headers) => Access::Totals,
            Lock::Loopback | Lock::Public => Access::Everything,
        }
    }
}

/// Reads one byte more than a token may have, so that a longer file is noticed.
fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(u64_of(TOKEN_BYTES_MAX + 1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// The request's bearer token, or the password of its basic authentication. The user's name is
/// ignored.
fn offered_token(headers: &HeaderMap) -> Option<Vec<u8>> {
    let authorization = headers.get(header::AUTHORIZATION)?.to_str().ok()?;
    let (scheme, credentials) = authorization.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(credentials.into()),
        "basic" => {
            let user_and_password = STANDARD.decode(credentials.trim()).ok()?;
            let colon = user_and_password.iter().position(|&byte| byte == b':')?;
            Some(user_and_password[colon + 1..].to_vec())
        }
        _ => None,
    }
}

/// Whether a request originates on this host. A loopback address is not enough, because a proxy on
/// this host forwards the requests of others. So does a browser on this host that shows a site
/// whose name has been pointed at 127.0.0.1 (DNS rebinding). The `Host` header reveals that case.
fn is_local(peer: IpAddr, headers: &HeaderMap) -> bool {
    let proxy_headers = ["forwarded", "x-forwarded-for", "x-real-ip"];
    peer.to_canonical().is_loopback()
        && !proxy_headers.iter().any(|name| headers.contains_key(*name))
        && headers.get(header::HOST).is_none_or(|host| host.to_str().is_ok_and(is_own_name))
}

/// The name or address in a `Host` header, without the port, brackets and a trailing dot.
pub fn name_of_host(host: &str) -> &str {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    name.unwrap_or_default().trim_end_matches('.')
}

/// Whether a `Host` header has a name that no other site can have: an IP address, `localhost`, or
/// this host's name.
pub fn is_own_name(host: &str) -> bool {
    let name = name_of_host(host);
    name.parse::<IpAddr>().is_ok()
        || name.eq_ignore_ascii_case("localhost")
        || name.as_bytes().eq_ignore_ascii_case(rustix::system::uname().nodename().to_bytes())
}

fn sha256(text: impl AsRef<[u8]>) -> [u8; 32] {
    digest(&SHA256, text.as_ref()).as_ref().try_into().expect("its length")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn access(lock: &Lock, peer: &str, name: &'static str, value: &str) -> Access {
        let mut headers = HeaderMap::new();
        headers.insert(name, value.parse().expect("a header"));
        lock.access(peer.parse().expect("an address"), &headers)
    }

    #[test]
    fn a_token_is_read_as_editors_save_it_or_refused_with_the_cause() {
        for saved in ["s3cret", "s3cret\n", "\u{feff}s3cret\r\n", "\n s3cret \n\n"] {
            assert!(
                Token::parse(saved.as_bytes()).is_ok_and(|token| token.matches(b"s3cret")),
                "{saved:?}"
            );
        }
        for (saved, cause) in [
            (&b" \r\n"[..], "empty"),
            (b"# note\ns3cret", "several lines"),
            (b"Bearer s3cret", "blanks"),
            (b"\xff\xfes\0", "UTF-8"),
            (&[b'a'; TOKEN_BYTES_MAX + 1], "longer"),
        ] {
            assert!(
                Token::parse(saved).is_err_and(|fault| fault.to_string().contains(cause)),
                "{cause}"
            );
        }
    }

    #[test]
    fn only_the_whole_token_opens_even_on_loopback() {
        let lock = Lock::Token(Token("a:b".to_owned()));
        let basic = |pair| format!("Basic {}", STANDARD.encode(pair));
        for right in ["Bearer a:b", "bearer  a:b", &basic("me:a:b"), &basic(":a:b")] {
            assert_eq!(access(&lock, "192.0.2.1", "authorization", right), Access::Everything);
        }
        for wrong in ["", "a:b", "Bearer ", "Bearer a:", "Bearer a:bc", "Basic !", &basic("a:b")] {
            assert_eq!(access(&lock, "127.0.0.1", "authorization", wrong), Access::Nothing);
        }
    }

    #[test]
    fn without_a_token_names_are_for_this_host() {
        for (peer, name, value, expected) in [
            ("127.0.0.1", "host", "LocalHost:9644", Access::Everything),
            ("::ffff:127.0.0.1", "host", "127.0.0.1", Access::Everything),
            ("::1", "host", "[::1]:9644", Access::Everything),
            ("192.0.2.1", "host", "localhost", Access::Totals),
            ("127.0.0.1", "host", "localhost.example.org:9644", Access::Totals),
            ("127.0.0.1", "x-forwarded-for", "192.0.2.1", Access::Totals),
        ] {
            assert_eq!(access(&Lock::Loopback, peer, name, value), expected, "{peer} {value}");
            assert_eq!(access(&Lock::Public, peer, name, value), Access::Everything);
        }
    }
}
