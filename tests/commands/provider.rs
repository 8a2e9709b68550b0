//! A stand-in for an OAuth provider, and what the HTTP client makes of its responses.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};

use flate2::Compression;
use flate2::write::GzEncoder;
use uringlog::security::http::{Endpoint, HttpFailure, Post};
use uringlog::security::tls::TlsSettings;

pub struct Provider {
    pub url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Provider {
    /// Gives these answers in their order, and the last one from then on.
    pub fn start(responses: Vec<Vec<u8>>) -> Provider {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let url = format!("http://{}/a/b", listener.local_addr().expect("it is bound"));
        let requests = Arc::<Mutex<Vec<String>>>::default();
        let seen = requests.clone();
        std::thread::spawn(move || {
            for (number, stream) in listener.incoming().flatten().enumerate() {
                let request = request(BufReader::new(&stream));
                seen.lock().expect("no panic").push(request);
                // The client hangs up on a response that is too long.
                drop((&stream).write_all(&responses[number.min(responses.len() - 1)]));
            }
        });
        Provider { url, requests }
    }

    pub fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("no panic").clone()
    }

    fn fetch(&self, post: Option<&Post>) -> Result<String, HttpFailure> {
        Endpoint::new(&self.url, &TlsSettings::read(|_| None)).expect("a URL").fetch(post)
    }
}

/// `head` is the status, and any further lines. The end of the connection ends the body.
pub fn response(head: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    [format!("HTTP/1.1 {head}\r\n\r\n").as_bytes(), body.as_ref()].concat()
}

fn request(mut stream: impl BufRead) -> String {
    let mut text = String::new();
    while stream.read_line(&mut text).expect("a request") > "\r\n".len() {}
    let length = text.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.take(length.unwrap_or(0)).read_to_string(&mut text).expect("a body");
    text
}

fn gzipped(body: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(body).expect("it is in memory");
    response("200 OK\r\nContent-Encoding: gzip", encoder.finish().expect("it is in memory"))
}

fn redirect(status: u16, location: &str) -> Vec<u8> {
    response(&format!("{status} Moved\r\nLocation: {location}"), "")
}

#[test]
fn a_body_is_read_in_every_framing() {
    let interim = [response("100 Continue", ""), response("103 Early Hints\r\nLink: </a>", "")];
    for whole in [
        response("200 OK", "\u{feff}abc"),
        response("201 Created\r\nContent-Length: 3", "abc"),
        response("200 OK\r\nTransfer-Encoding: chunked", "1\r\na\r\n2\r\nbc\r\n0\r\n\r\n"),
        [interim.concat(), response("200 OK", "abc")].concat(),
        gzipped(b"abc"),
    ] {
        assert_eq!(Provider::start(vec![whole]).fetch(None).expect("a body"), "abc");
    }
}

#[test]
fn an_answer_that_is_unsound_or_beyond_a_limit_is_refused() {
    let long = vec![b' '; (1 << 20) + 1];
    for (whole, words) in [
        (response("200 OK", &long), "more than 1048576 bytes"),
        (gzipped(&long), "more than 1048576 bytes"),
        (response("200 OK\r\nContent-Length: 4", "abc"), "cut off"),
        (response("404 Not Found", "abc"), "HTTP status 404"),
        (redirect(302, "/a/b"), "more than 5 times"),
        (redirect(302, "https://127.0.0.1:1/"), "another scheme"),
    ] {
        let why = Provider::start(vec![whole]).fetch(None).expect_err(words).why;
        assert!(why.contains(words), "{why}");
    }
}

#[test]
fn credentials_follow_a_redirect_only_within_their_server() {
    let post = Post { login: "a:b".to_owned(), form: "c=d".to_owned() };
    let moves = vec![redirect(307, "c?d"), redirect(308, "/e"), response("200 OK", "abc")];
    let provider = Provider::start(moves);
    assert_eq!(provider.fetch(Some(&post)).expect("a body"), "abc");
    for (request, path) in provider.requests().iter().zip(["/a/b", "/a/c?d", "/e"]) {
        assert!(request.starts_with(&format!("POST {path} ")), "{request}");
        assert!(request.contains("Basic YTpi") && request.ends_with("c=d"), "{request}");
    }
    let other = Provider::start(vec![response("200 OK", "abc")]);
    for location in [other.url.as_str(), other.url.trim_start_matches("http:")] {
        let provider = Provider::start(vec![redirect(307, location)]);
        let why = provider.fetch(Some(&post)).expect_err("it is not followed").why;
        assert!(why.contains("another server"), "{why}");
        assert_eq!(provider.fetch(None).expect("a body"), "abc");
    }
    assert!(other.requests().iter().all(|request| request.starts_with("GET ")));
}
