//! Determines a body's format from `?format=`, from `Content-Type`, or else from its content.

use axum::http::HeaderMap;
use axum::http::header::{CONTENT_TYPE, USER_AGENT};
use serde::de::IgnoredAny;

use super::embedded::Embedded;
use super::encoding::Encoding;
use crate::ingest::Format;
use crate::rest::error::RestError;
use crate::security::quoted;

const FORMATS: &str = "ndjson, json, lines, csv, tsv or binary";
pub const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The way in which a body holds its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// A file of this format.
    Plain(Format),
    /// CSV with tabs.
    Tabs,
    /// The `records` of Confluent's v2 or v1.
    V2 { embedded: Embedded, may_be_empty: bool },
    /// The record objects of Confluent's v3.
    V3,
}

/// The format and charset that a request declares for its body.
#[derive(Clone, Debug)]
pub struct Media {
    declared: Declared,
    /// The declared charset, if it agrees with UTF-8 only for ASCII.
    charset: Option<String>,
}

#[derive(Clone, Copy, Debug)]
enum Declared {
    Layout(Layout),
    Nothing,
    /// `application/x-www-form-urlencoded`, which curl and others send by default for any body.
    Form {
        is_curl: bool,
    },
}

impl Media {
    /// Reads the media type of a request to `/topics`. The parameter `format` overrides the header.
    pub fn of(headers: &HeaderMap, format: Option<&str>) -> Result<Media, RestError> {
        let (essence, charset) = content_type(headers);
        let declared = match (format, essence.as_str()) {
            (Some(format), _) => Declared::Layout(by_name(format)?),
            (None, "" | "*/*") => Declared::Nothing,
            (None, "application/x-www-form-urlencoded") => {
                let agent = headers.get(USER_AGENT);
                Declared::Form {
                    is_curl: agent.is_none_or(|it| it.as_bytes().starts_with(b"curl")),
                }
            }
            (None, essence) => Declared::Layout(by_type(essence)?),
        };
        Media::with_charset(declared, charset)
    }

    /// Reads the media type of a request to `/v3`, which accepts only JSON.
    pub fn of_v3(headers: &HeaderMap) -> Result<Media, RestError> {
        let (essence, charset) = content_type(headers);
        let is_json = matches!(by_type(&essence), Ok(Layout::Plain(Format::Json | Format::Ndjson)));
        if !is_json && !matches!(essence.as_str(), "" | "application/x-www-form-urlencoded") {
            return Err(RestError::unsupported(format!(
                "v3 takes Content-Type application/json, not {}",
                quoted(&essence)
            )));
        }
        Media::with_charset(Declared::Layout(Layout::V3), charset)
    }

    fn with_charset(declared: Declared, charset: Option<String>) -> Result<Media, RestError> {
        let is_binary = matches!(declared, Declared::Layout(Layout::Plain(Format::Binary)));
        let charset = charset.filter(|it| {
            !is_binary && !matches!(it.as_str(), "" | "utf-8" | "utf8" | "us-ascii" | "ascii")
        });
        match charset.as_deref() {
            // Java's HTTP clients name it by default.
            None | Some("iso-8859-1" | "latin1" | "windows-1252") => {
                Ok(Media { declared, charset })
            }
            Some(charset) => Err(wrong_charset(charset)),
        }
    }

    /// Whether a record may be much larger than its part of the body, as a CSV row is once it has
    /// the column names.
    pub fn may_expand(&self) -> bool {
        matches!(self.declared, Declared::Layout(Layout::Plain(Format::Csv) | Layout::Tabs))
    }

    /// Determines the layout of a decompressed body.
    pub fn layout(&self, body: &[u8]) -> Result<Layout, RestError> {
        if let Declared::Layout(layout @ Layout::Plain(Format::Binary)) = self.declared {
            return Ok(layout);
        }
        if let Some(name) = Encoding::recognize(body).map(Encoding::name) {
            return Err(RestError::bad_request(format!(
                "line 1: the body is compressed with {name}; say so by Content-Encoding: {name}, \
                 or store it as one value by ?format=binary"
            )));
        }
        if let Some(charset) = self.charset.as_deref().filter(|_| !body.is_ascii()) {
            return Err(wrong_charset(charset));
        }
        match self.declared {
            Declared::Layout(layout) => Ok(layout),
            _ if body.is_empty() => Ok(Layout::Plain(Format::Lines)),
            _ if looks_like_json(body) => Ok(Layout::Plain(Format::Json)),
            Declared::Nothing if is_text(body) => Ok(Layout::Plain(Format::Lines)),
            Declared::Nothing => Err(RestError::unsupported(format!(
                "the body has no Content-Type and is not text; set one, or add ?format= with \
                 {FORMATS}"
            ))),
            Declared::Form { is_curl: false } if is_form(body) => Ok(Layout::Plain(Format::Binary)),
            // `curl -d @FILE` removes line breaks, so text would become one record unnoticed.
            Declared::Form { .. } => Err(RestError::unsupported(format!(
                "the body is not JSON, and its Content-Type is curl's default, \
                 application/x-www-form-urlencoded; add -H 'Content-Type: text/plain', or ?format= \
                 with {FORMATS}, and send a file by --data-binary, since -d removes line breaks"
            ))),
        }
    }
}

/// Splits `Content-Type` into the media type and the charset, both in lower case.
fn content_type(headers: &HeaderMap) -> (String, Option<String>) {
    let value = headers.get(CONTENT_TYPE).map_or(&[][..], |it| it.as_bytes());
    let text = String::from_utf8_lossy(value).to_ascii_lowercase();
    let mut parts = text.split(';');
    let essence = parts.next().unwrap_or_default().trim().to_owned();
    let charset = parts.filter_map(|it| it.split_once('=')).find(|it| it.0.trim() == "charset");
    (essence, charset.map(|(_, name)| name.trim().trim_matches('"').to_owned()))
}

fn by_name(format: &str) -> Result<Layout, RestError> {
    Ok(match format.to_ascii_lowercase().as_str() {
        "ndjson" | "jsonl" | "jsonlines" | "json-lines" | "json_lines" => {
            Layout::Plain(Format::Ndjson)
        }
        "json" => Layout::Plain(Format::Json),
        "lines" | "line" | "text" | "txt" | "plain" => Layout::Plain(Format::Lines),
        "csv" => Layout::Plain(Format::Csv),
        "tsv" => Layout::Tabs,
        "binary" | "raw" | "bytes" => Layout::Plain(Format::Binary),
        _ => {
            let format = quoted(format);
            return Err(RestError::bad_request(format!("format is {FORMATS}, not {format}")));
        }
    })
}

fn by_type(essence: &str) -> Result<Layout, RestError> {
    if let Some(kind) = essence.strip_prefix("application/vnd.kafka") {
        return by_confluent_type(kind);
    }
    let (top, subtype) = essence.split_once('/').unwrap_or_default();
    Ok(match (top, subtype.trim_start_matches("x-")) {
        (
            "application" | "text",
            "ndjson" | "jsonl" | "jsonlines" | "json-lines" | "ldjson" | "stream+json",
        ) => Layout::Plain(Format::Ndjson),
        ("application" | "text", "json") => Layout::Plain(Format::Json),
        ("application", other) if other.ends_with("+json") => Layout::Plain(Format::Json),
        ("text", "plain" | "log") => Layout::Plain(Format::Lines),
        ("application" | "text", "csv") => Layout::Plain(Format::Csv),
        ("text", "tab-separated-values" | "tsv") => Layout::Tabs,
        ("application", "octet-stream") => Layout::Plain(Format::Binary),
        _ => {
            let remedy = match (top, subtype.trim_start_matches("x-")) {
                ("multipart", _) => "send the file itself, with curl by --data-binary @FILE",
                (_, "msgpack" | "vnd.msgpack") => "send JSON, with Fluent Bit by Format json_lines",
                (_, "gzip" | "zstd") => "name the compression in Content-Encoding",
                _ => "add ?format=binary to store the body as one value",
            };
            return Err(RestError::unsupported(format!(
                "Content-Type {} is not supported: {remedy}. The types are application/x-ndjson, \
                 application/json, text/plain, text/csv and application/octet-stream",
                quoted(essence)
            )));
        }
    })
}

/// Returns the layout for a Confluent media type. `kind` is the part after `application/vnd.kafka`.
fn by_confluent_type(kind: &str) -> Result<Layout, RestError> {
    let (embedded, may_be_empty) = match kind {
        // rsyslog sends JSON values under this type, and at times none.
        ".v1+json" => (Embedded::Json, true),
        ".json.v2+json" | ".json.v1+json" | ".json+json" => (Embedded::Json, false),
        ".binary.v2+json" | ".binary.v1+json" | ".binary+json" | ".v2+json" | "+json" => {
            (Embedded::Base64, false)
        }
        _ => {
            return Err(RestError::unsupported(format!(
                "Content-Type {} is not supported: Avro, Protobuf and JSON \
                 Schema need a schema registry. Use application/vnd.kafka.json.v2+json or \
                 application/vnd.kafka.binary.v2+json",
                quoted(&format!("application/vnd.kafka{kind}"))
            )));
        }
    };
    Ok(Layout::V2 { embedded, may_be_empty })
}

fn wrong_charset(charset: &str) -> RestError {
    let charset = quoted(charset);
    RestError::unsupported(format!("the charset {charset} is not supported; send UTF-8"))
}

/// Whether a body seems to be JSON. A leading bracket is not enough, since log lines have one too:
/// `[2026-01-01 12:00] started`.
fn looks_like_json(body: &[u8]) -> bool {
    let body = body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body).trim_ascii_start();
    match body {
        [b'{', ..] => true,
        [b'[', rest @ ..] => {
            matches!(rest.trim_ascii_start(), [b'{' | b'[' | b'"', ..])
                || serde_json::from_slice::<IgnoredAny>(body).is_ok()
        }
        _ => false,
    }
}

fn is_text(body: &[u8]) -> bool {
    std::str::from_utf8(body).is_ok() && memchr::memchr(0, body).is_none()
}

/// Whether a body is a URL-encoded form: `name=value&...`.
fn is_form(body: &[u8]) -> bool {
    let is_unescaped = |byte: &u8| byte.is_ascii_alphanumeric() || b"=&%+-._~*@".contains(byte);
    body.iter().all(is_unescaped) && body.split(|it| *it == b'&').all(|it| it.contains(&b'='))
}
