//! Who may see what at the HTTP port. Health checks are open to all.

use std::io::{self, Read};
use std::net::IpAddr;
use std::path::Path;

use axum::http::{HeaderMap, header};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::digest::{SHA256, digest};

use crate::internals::text;
use crate::units::u64_of;

/// Holds the token itself. It is no setting, so that nothing that shows settings can show it.
pub const TOKEN_VARIABLE: &str = "URINGLOG_HTTP_TOKEN";
const TOKEN_BYTES_MAX: usize = 4096;

/// A secret of visible ASCII. Neither `Debug` nor `Display`.
#[derive(Clone)]
pub struct Token(String);

/// Why there is no token where one was named.
#[derive(Debug, thiserror::Error)]
#[error("the HTTP token in {origin}: {fault}")]
pub struct TokenError {
    origin: String,
    fault: String,
}

/// The lock of the port.
#[derive(Clone)]
pub enum Lock {
    /// Everything for who has the token, nothing for others.
    Token(Token),
    /// Everything for this host; metrics without names for others.
    Loopback,
    /// Everything for everybody.
    Public,
}

/// What a request may see.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Access {
    Nothing,
    /// Metrics that name no topic or group.
    Totals,
    Everything,
}

impl Token {
    /// From the file if one is named, else from [`TOKEN_VARIABLE`] if that is set.
    ///
    /// # Errors
    /// [`TokenError`], also for an empty one: whoever names a token doesn't want an open port.
    pub fn find(file: Option<&Path>) -> Result<Option<Token>, TokenError> {
        let (origin, bytes) = match (file, std::env::var_os(TOKEN_VARIABLE)) {
            (Some(file), _) => (file.display().to_string(), read(file)),
            (None, Some(value)) => (TOKEN_VARIABLE.to_owned(), Ok(value.into_encoded_bytes())),
            (None, None) => return Ok(None),
        };
        let token = bytes.map_err(|it| it.to_string()).and_then(|bytes| Token::parse(&bytes));
        token.map(Some).map_err(|fault| TokenError { origin, fault })
    }

    /// The value of a request's `Authorization`.
    pub fn authorization(&self) -> String {
        format!("Bearer {}", self.0)
    }

    fn parse(bytes: &[u8]) -> Result<Token, String> {
        if TOKEN_BYTES_MAX < bytes.len() {
            return Err(format!("it is longer than {TOKEN_BYTES_MAX} bytes"));
        }
        let fault = match text::of(bytes).map(str::trim) {
            None => "it is not text in UTF-8",
            Some("") => "it is empty",
            Some(token) if token.contains('\n') => "it has several lines",
            Some(token) if token.bytes().all(|it| it.is_ascii_graphic()) => {
                return Ok(Token(token.to_owned()));
            }
            Some(_) => "it has blanks, or characters that are not ASCII",
        };
        Err(format!("{fault}; make one with: openssl rand -hex 32"))
    }

    /// By digests, so that the time taken says nothing about the token.
    fn is(&self, offered: &[u8]) -> bool {
        sha256(offered.trim_ascii()) == sha256(&self.0)
    }
}

impl Lock {
    pub(super) fn access(&self, peer: IpAddr, headers: &HeaderMap) -> Access {
        match self {
            Lock::Token(token) if offered(headers).is_some_and(|it| token.is(&it)) => {
                Access::Everything
            }
            Lock::Token(_) => Access::Nothing,
            Lock::Loopback if !is_local(peer, headers) => Access::Totals,
            Lock::Loopback | Lock::Public => Access::Everything,
        }
    }
}

fn read(file: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    std::fs::File::open(file)?.take(u64_of(TOKEN_BYTES_MAX + 1)).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// A bearer token, or the password that a browser has asked for, with any user's name.
fn offered(headers: &HeaderMap) -> Option<Vec<u8>> {
    let (scheme, rest) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    match scheme.to_ascii_lowercase().as_str() {
        "bearer" => Some(rest.into()),
        "basic" => {
            let pair = STANDARD.decode(rest.trim()).ok()?;
            pair.splitn(2, |it| *it == b':').nth(1).map(Vec::from)
        }
        _ => None,
    }
}

/// A proxy on this host speaks for others. So does a browser here that shows a site whose name has
/// been pointed at 127.0.0.1 (DNS rebinding); its `Host` gives it away.
fn is_local(peer: IpAddr, headers: &HeaderMap) -> bool {
    let forwarded = ["forwarded", "x-forwarded-for", "x-real-ip"];
    peer.to_canonical().is_loopback()
        && !forwarded.iter().any(|name| headers.contains_key(*name))
        && headers.get(header::HOST).is_none_or(|host| host.to_str().is_ok_and(is_own_name))
}

/// The name or address in a `Host`, without port, brackets and last dot.
pub fn name_of_host(host: &str) -> &str {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split(']').next(),
        None => host.split(':').next(),
    };
    name.unwrap_or_default().trim_end_matches('.')
}

/// Whether a `Host` is one that no other site can have.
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
            assert!(Token::parse(saved.as_bytes()).is_ok_and(|it| it.is(b"s3cret")), "{saved:?}");
        }
        for (saved, cause) in [
            (&b" \r\n"[..], "empty"),
            (b"# note\ns3cret", "several lines"),
            (b"Bearer s3cret", "blanks"),
            (b"\xff\xfes\0", "UTF-8"),
            (&[b'a'; TOKEN_BYTES_MAX + 1], "longer"),
        ] {
            assert!(Token::parse(saved).is_err_and(|it| it.contains(cause)), "{cause}");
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
