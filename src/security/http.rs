//! Asking an OAuth provider: one blocking request at a time, rarely.

use std::io::{self, Read, Write};
use std::net::{TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use axum::http::Uri;
use base64::prelude::{BASE64_STANDARD, Engine};
use httparse::Status;
use rustls::{ClientConfig, ClientConnection, StreamOwned};

use super::read_file;
use super::tls::{TlsSettings, explain};

const WAIT_MAX: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Where keys or tokens come from.
pub enum Endpoint {
    /// `file:`.
    File(PathBuf),
    /// `http:`, or with TLS `https:`.
    Http(Uri, Option<Arc<ClientConfig>>),
}

impl Endpoint {
    /// Nothing is asked yet.
    ///
    /// # Errors
    /// It is no such URL, or the trust store can't be read.
    pub fn new(url: &str, tls: &TlsSettings) -> Result<Endpoint, String> {
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Endpoint::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        let uri: Uri = url.parse().unwrap_or_default();
        match uri.scheme_str() {
            _ if uri.authority().is_some_and(|it| it.as_str().contains('@')) => {
                Err("a user and password in the URL are not sent".to_owned())
            }
            Some("http") => Ok(Endpoint::Http(uri, None)),
            Some("https") => {
                Ok(Endpoint::Http(uri, Some(tls.client().map_err(|it| it.to_string())?)))
            }
            _ => Err("write an https://, http:// or file: URL".to_owned()),
        }
    }

    /// What stands there, without a byte order mark. With `USER:PASSWORD` and a form it is a POST.
    ///
    /// # Errors
    /// The place, and what went wrong.
    pub fn fetch(&self, post: Option<(&str, &str)>) -> Result<String, String> {
        let bytes = match self {
            Endpoint::File(path) => read_file(path)?,
            Endpoint::Http(uri, tls) => ask(uri, tls.clone(), &request(uri, post))
                .map_err(|error| format!("{uri}: {}", explain(&error)))?,
        };
        Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned())
    }
}

fn request(uri: &Uri, post: Option<(&str, &str)>) -> String {
    let query = uri.query().map_or(String::new(), |it| format!("?{it}"));
    let head = format!(
        "{}{query} HTTP/1.1\r\nHost: {}\r\nUser-Agent: uringlog\r\nConnection: close\r\n",
        uri.path(),
        uri.authority().map_or("", |it| it.as_str())
    );
    let Some((login, form)) = post else { return format!("GET {head}\r\n") };
    format!(
        "POST {head}Authorization: Basic {}\r\nContent-Length: {}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\n\r\n{form}",
        BASE64_STANDARD.encode(login),
        form.len()
    )
}

fn ask(uri: &Uri, tls: Option<Arc<ClientConfig>>, request: &str) -> io::Result<Vec<u8>> {
    let host = uri.host().unwrap_or_default().trim_matches(['[', ']']);
    let port = uri.port_u16().unwrap_or(if tls.is_some() { 443 } else { 80 });
    let mut stream = Err(io::Error::other("the host has no address"));
    for address in (host, port).to_socket_addrs()? {
        stream = stream.or_else(|_| TcpStream::connect_timeout(&address, WAIT_MAX));
    }
    let stream = stream?;
    stream.set_read_timeout(Some(WAIT_MAX))?;
    stream.set_write_timeout(Some(WAIT_MAX))?;
    let Some(tls) = tls else { return exchange(stream, request) };
    let name = host.to_owned().try_into().map_err(io::Error::other)?;
    let session = ClientConnection::new(tls, name).map_err(io::Error::other)?;
    exchange(StreamOwned::new(session, stream), request)
}

fn exchange(mut stream: impl Read + Write, request: &str) -> io::Result<Vec<u8>> {
    let started = Instant::now();
    stream.write_all(request.as_bytes())?;
    let (mut answer, mut piece) = (Vec::new(), [0; 16 << 10]);
    while started.elapsed() < WAIT_MAX && answer.len() < ANSWER_BYTES_MAX {
        let count = match stream.read(&mut piece) {
            Ok(count) => count,
            Err(error) => match error.kind() {
                // Many servers end TLS without a word; JSON that is cut off doesn't parse.
                io::ErrorKind::UnexpectedEof => 0,
                io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted => continue,
                _ => return Err(error),
            },
        };
        answer.extend_from_slice(&piece[..count]);
        match body(&answer, count == 0)? {
            Some(body) => return Ok(body),
            None if count == 0 => return Err(io::Error::other("the answer is cut off")),
            None => {}
        }
    }
    Err(io::Error::other(format!("no answer within {WAIT_MAX:?} and {ANSWER_BYTES_MAX} bytes")))
}

/// The body of an answer; `None` as long as it isn't whole.
pub fn body(answer: &[u8], has_ended: bool) -> io::Result<Option<Vec<u8>>> {
    let mut headers = [httparse::EMPTY_HEADER; 128];
    let mut head = httparse::Response::new(&mut headers);
    let Status::Complete(at) = head.parse(answer).map_err(io::Error::other)? else {
        return Ok(None);
    };
    if let Some(code) = head.code.filter(|code| *code != 200) {
        let hint = if code / 100 == 3 { "; redirects are not followed" } else { "" };
        return Err(io::Error::other(format!("HTTP status {code}{hint}")));
    }
    let header = |name| head.headers.iter().find(|it| it.name.eq_ignore_ascii_case(name));
    let length =
        header("content-length").and_then(|it| str::from_utf8(it.value).ok()?.parse().ok());
    let rest = &answer[at..];
    Ok(match (header("transfer-encoding"), length) {
        (Some(_), _) => unchunked(rest),
        (None, Some(length)) => rest.get(..length).map(<[u8]>::to_vec),
        (None, None) => has_ended.then(|| rest.to_vec()),
    })
}

fn unchunked(mut rest: &[u8]) -> Option<Vec<u8>> {
    let mut body = Vec::new();
    while let Status::Complete((at, size)) = httparse::parse_chunk_size(rest).ok()? {
        if size == 0 {
            return Some(body);
        }
        let (chunk, behind) = rest[at..].split_at_checked(size.try_into().ok()?)?;
        body.extend_from_slice(chunk);
        rest = behind.strip_prefix(b"\r\n")?;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_is_given_when_it_is_whole() {
        for rest in [
            "Content-Length: 3\r\n\r\nabc",
            "Transfer-Encoding: chunked\r\n\r\n1\r\na\r\n2\r\nbc\r\n0\r\n",
        ] {
            let answer = format!("HTTP/1.1 200 OK\r\n{rest}").into_bytes();
            let read = |end| body(&answer[..end], true).expect("valid");
            assert!((0..answer.len()).all(|end| read(end).is_none()));
            assert_eq!(read(answer.len()), Some(b"abc".to_vec()));
        }
        assert!(body(b"HTTP/1.1 404 No\r\n\r\n", true).is_err());
    }
}
