//! A server with a REST port, and an HTTP client that sends exactly what it is given.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, TcpStream};

use super::process::{Broker, Launch};
use super::wait;

/// Starts the server with a REST port, and returns that port too.
pub fn start(launch: Launch) -> (Broker, u16) {
    let broker = launch.with(&["--rest", "127.0.0.1:0"]).start();
    let port = port_of(&broker);
    (broker, port)
}

/// The port that a server has announced.
pub fn port_of(broker: &Broker) -> u16 {
    wait::for_some("the REST port is announced", || {
        let output = broker.output();
        let (_, rest) = output.split_once("records over HTTP at ")?;
        let (address, _) = rest.split_once("//")?.1.split_once('/')?;
        address.rsplit(':').next()?.parse().ok()
    })
}

/// One request on a connection of its own.
pub fn call(
    port: u16,
    method: &str,
    path: &str,
    headers: &[(&str, &str)],
    body: &[u8],
) -> RestResponse {
    Http::open(port).call(method, path, headers, body)
}

/// A GET without further headers.
pub fn get(port: u16, path: &str) -> RestResponse {
    call(port, "GET", path, &[], b"")
}

/// A POST of this `Content-Type`.
pub fn post(port: u16, path: &str, kind: &str, body: impl AsRef<[u8]>) -> RestResponse {
    call(port, "POST", path, &[("Content-Type", kind)], body.as_ref())
}

/// A response.
#[derive(Debug)]
pub struct RestResponse {
    pub status: u16,
    /// With names in lower case.
    pub headers: Vec<(String, String)>,
    pub body: Vec<u8>,
}

impl RestResponse {
    /// The first header of this name.
    pub fn header(&self, name: &str) -> Option<&str> {
        self.headers
            .iter()
            .find(|header| header.0.eq_ignore_ascii_case(name))
            .map(|header| header.1.as_str())
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_else(|_| panic!("no JSON: {}", self.text()))
    }
}

/// A connection that is kept alive.
pub struct Http(BufReader<TcpStream>);

impl Http {
    pub fn open(port: u16) -> Http {
        Http::over(TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("the port listens"))
    }

    pub fn over(stream: TcpStream) -> Http {
        stream.set_read_timeout(Some(wait::PATIENCE)).expect("not zero");
        stream.set_nodelay(true).expect("it is TCP");
        Http(BufReader::new(stream))
    }

    /// Sends a request and reads all of its response.
    pub fn call(
        &mut self,
        method: &str,
        path: &str,
        headers: &[(&str, &str)],
        body: &[u8],
    ) -> RestResponse {
        self.request(method, path, headers, body);
        if method == "HEAD" { self.head() } else { self.response() }
    }

    /// Sends a request. `Host` and `Content-Length` are added unless the headers say otherwise.
    pub fn request(&mut self, method: &str, path: &str, headers: &[(&str, &str)], body: &[u8]) {
        let has = |name: &str| headers.iter().any(|header| header.0.eq_ignore_ascii_case(name));
        let mut head = format!("{method} {path} HTTP/1.1\r\n");
        if !has("host") {
            head.push_str("Host: localhost\r\n");
        }
        if !has("content-length") && !has("transfer-encoding") {
            head.push_str(&format!("Content-Length: {}\r\n", body.len()));
        }
        head.extend(headers.iter().map(|(name, value)| format!("{name}: {value}\r\n")));
        self.send(&[head.as_bytes(), b"\r\n", body].concat());
    }

    /// Sends bytes as they are.
    pub fn send(&mut self, bytes: &[u8]) {
        self.0.get_mut().write_all(bytes).expect("the server takes the request");
    }

    /// Waits for the next response; `false` at the regular end of the connection.
    pub fn has_response(&mut self) -> std::io::Result<bool> {
        self.0.fill_buf().map(|bytes| !bytes.is_empty())
    }

    /// The next response with its whole body.
    pub fn response(&mut self) -> RestResponse {
        let mut response = self.head();
        if let Some(length) = response.header("content-length") {
            response.body = vec![0; length.parse().expect("a number")];
            self.0.read_exact(&mut response.body).expect("the whole body");
        } else if response.header("transfer-encoding").is_some() {
            while let Some(chunk) = self.chunk() {
                response.body.extend(chunk);
            }
        }
        response
    }

    /// The status and headers of the next response.
    pub fn head(&mut self) -> RestResponse {
        let line = self.line();
        let status = line.split(' ').nth(1).and_then(|code| code.parse().ok());
        let status = status.unwrap_or_else(|| panic!("no status line: {line:?}"));
        let header = || {
            let line = self.line();
            let (name, value) = line.split_once(':')?;
            Some((name.to_ascii_lowercase(), value.trim().to_owned()))
        };
        RestResponse { status, headers: std::iter::from_fn(header).collect(), body: Vec::new() }
    }

    /// The next chunk of a stream; `None` at its regular end.
    pub fn chunk(&mut self) -> Option<Vec<u8>> {
        let length = usize::from_str_radix(&self.line(), 16).expect("the stream is not cut short");
        let mut chunk = vec![0; length];
        self.0.read_exact(&mut chunk).expect("the whole chunk");
        self.line();
        (length != 0).then_some(chunk)
    }

    /// All that comes until the server closes the connection.
    pub fn rest(&mut self) -> Vec<u8> {
        let mut bytes = Vec::new();
        if let Err(error) = self.0.read_to_end(&mut bytes) {
            assert_eq!(error.kind(), std::io::ErrorKind::ConnectionReset);
        }
        bytes
    }

    fn line(&mut self) -> String {
        let mut line = String::new();
        self.0.read_line(&mut line).expect("the server answers");
        line.trim_end().to_owned()
    }
}
