//! An HTTP server that gives prepared responses in order, and records the requests.

use std::collections::VecDeque;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex, MutexGuard};

use rustls::{ServerConfig, ServerConnection, StreamOwned};

use super::{Bucket, KEYS, open};

/// With this header, the mock responds and closes without reading the request's body.
pub const CLOSE: &str = "connection: close\r\n";

pub struct Mock {
    pub url: String,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
pub struct State {
    responses: VecDeque<String>,
    pub requests: Vec<String>,
    pub connections: usize,
}

pub fn response(status: u16, headers: &str, body: &str) -> String {
    format!("HTTP/1.1 {status} X\r\n{headers}content-length: {}\r\n\r\n{body}", body.len())
}

pub fn ok(body: &str) -> String {
    response(200, "", body)
}

pub fn error(status: u16, headers: &str, code: &str, message: &str) -> String {
    let fields = format!("<Code>{code}</Code><Message>{message}</Message>");
    response(status, headers, &format!(" \n<?xml version=\"1.0\"?><Error>{fields}</Error>"))
}

impl Mock {
    pub fn start(tls: Option<Arc<ServerConfig>>) -> Mock {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let scheme = if tls.is_some() { "https" } else { "http" };
        let url = format!("{scheme}://{}", listener.local_addr().expect("it is bound"));
        let mock = Mock { url, state: Arc::default() };
        let state = mock.state.clone();
        std::thread::spawn(move || {
            for socket in listener.incoming().flatten() {
                socket.set_nodelay(true).expect("a TCP socket");
                let state = state.clone();
                let tls = tls.clone();
                std::thread::spawn(move || match tls.map(ServerConnection::new) {
                    Some(session) => serve(StreamOwned::new(session.ok()?, socket), &state),
                    None => serve(socket, &state),
                });
            }
        });
        mock
    }

    /// Sets the next responses, and forgets the requests so far. An empty response is a hang.
    pub fn script(&self, responses: &[String]) {
        *self.state() = State { responses: responses.to_vec().into(), ..State::default() };
    }

    /// A client with two attempts, unless `variables` say otherwise.
    pub fn bucket(&self, variables: &[(&str, &str)]) -> Bucket {
        let own = [("AWS_ENDPOINT_URL", self.url.as_str()), ("AWS_MAX_ATTEMPTS", "2")];
        open("s3://logs/a b+é", &[&KEYS[..], &own, variables].concat()).expect("valid settings")
    }

    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no thread panicked")
    }

    /// Checks the number of requests, and a part of each.
    #[track_caller]
    pub fn check_requests(&self, parts: &[&str]) {
        let requests = &self.state().requests;
        assert_eq!(requests.len(), parts.len(), "{requests:?}");
        for (request, part) in requests.iter().zip(parts) {
            assert!(request.contains(part), "{part}: {request}");
        }
    }
}

fn serve(stream: impl Read + Write, state: &Mutex<State>) -> Option<()> {
    state.lock().ok()?.connections += 1;
    let mut stream = BufReader::new(stream);
    loop {
        let mut request = String::new();
        while !request.ends_with("\r\n\r\n") {
            let bytes_read = stream.read_line(&mut request).ok()?;
            if bytes_read == 0 {
                return None;
            }
        }
        let response = state.lock().ok()?.responses.pop_front().unwrap_or_else(|| CLOSE.to_owned());
        if !response.contains(CLOSE) {
            let header = request.lines().find_map(|line| line.strip_prefix("content-length: "));
            let body_bytes = header.and_then(|value| value.parse().ok()).unwrap_or(0);
            stream.by_ref().take(body_bytes).read_to_string(&mut request).ok()?;
        }
        state.lock().ok()?.requests.push(request);
        stream.get_mut().write_all(response.as_bytes()).ok()?;
        if response.contains(CLOSE) {
            return None;
        }
    }
}
