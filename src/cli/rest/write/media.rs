//! Determines a body's format from `?format=`, from `Content-Type`, or else from its content.

use axum::http::HeaderMap;
use axum::http::header::{CONTENT_TYPE, USER_AGENT};
use serde::de::IgnoredAny;

use super::charset::Charset;
use super::embedded::Embedded;
use super::encoding::Encoding;
use super::envelope::V1Sender;
use crate::ingest::Format;
use crate::rest::error::RestError;
use crate::security::quoted;

const FORMATS: &str = "ndjson, json, lines, csv, tsv or binary";
const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";

/// The way in which a body holds its records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Layout {
    /// A file of this format.
    Plain(Format),
    /// CSV with tabs.
    Tabs,
    /// The `records` of Confluent's v2 or v1.
    V2(Embedded),
    /// The `records` of `application/vnd.kafka.v1+json`, which leaves their encoding open.
    V1(V1Sender),
    /// The record objects of Confluent's v3.
    V3,
}

/// The format and charset that a request declares for its body.
#[derive(Clone, Debug)]
pub struct Media {
    declared: Declared,
    pub charset: Charset,
    /// The parameter `header` of a table's media type (RFC 4180, section 3).
    pub has_header: Option<bool>,
}

#[derive(Clone, Copy, Debug)]
enum Declared {
    Layout(Layout),
    /// `application/vnd.ms-excel`, which browsers on Windows declare for a `.csv` file.
    Excel,
    /// The request has no `Content-Type`, or `*/*`.
    Nothing,
    /// `application/x-www-form-urlencoded`, which curl and others send by default for any body.
    Form {
        /// Whether `User-Agent` names curl or is missing.
        is_curl: bool,
    },
}

impl Media {
    /// Reads the media type of a request to `/topics`. The parameter `format` overrides the header.
    pub fn of(headers: &HeaderMap, format: Option<&str>) -> Result<Media, RestError> {
        let (media_type, parameters) = content_type(headers);
        let declared = match (format, media_type.as_str()) {
            (Some(format), _) => Declared::Layout(by_name(format)?),
            (None, "" | "*/*") => Declared::Nothing,
            (None, "application/x-www-form-urlencoded") => {
                let agent = headers.get(USER_AGENT);
                let is_curl = agent.is_none_or(|agent| agent.as_bytes().starts_with(b"curl"));
                Declared::Form { is_curl }
            }
            (None, "application/vnd.ms-excel") => Declared::Excel,
            (None, "application/vnd.kafka.v1+json") => {
                Declared::Layout(Layout::V1(V1Sender::of(headers)))
            }
            (None, media_type) => Declared::Layout(by_type(media_type)?),
        };
        Media::with_parameters(declared, &parameters)
    }

    /// Reads the media type of a request to `/v3`, which accepts only JSON.
    pub fn of_v3(headers: &HeaderMap) -> Result<Media, RestError> {
        let (media_type, parameters) = content_type(headers);
        let is_json =
            matches!(by_type(&media_type), Ok(Layout::Plain(Format::Json | Format::Ndjson)));
        if !is_json && !matches!(media_type.as_str(), "" | "application/x-www-form-urlencoded") {
            return Err(RestError::unsupported(format!(
                "v3 takes Content-Type application/json, not {}",
                quoted(&media_type)
            )));
        }
        Media::with_parameters(Declared::Layout(Layout::V3), &parameters)
    }

    /// Applies the parameters of `Content-Type`. Those that don't concern the format are ignored.
    fn with_parameters(declared: Declared, parameters: &str) -> Result<Media, RestError> {
        let mut media = Media { declared, charset: Charset::Utf8, has_header: None };
        if !media.is_binary()
            && let Some(name) = find_parameter(parameters, "charset")
        {
            media.charset = Charset::named(name)?;
        }
        if media.is_table() {
            media.has_header = match find_parameter(parameters, "header") {
                None => None,
                Some("present") => Some(true),
                Some("absent") => Some(false),
                Some(other) => {
                    return Err(RestError::unsupported(format!(
                        "header in Content-Type is present or absent, not {}",
                        quoted(other)
                    )));
                }
            };
        }
        Ok(media)
    }

    /// Whether the body is CSV or TSV.
    pub fn is_table(&self) -> bool {
        matches!(
            self.declared,
            Declared::Layout(Layout::Plain(Format::Csv) | Layout::Tabs) | Declared::Excel
        )
    }

    fn is_binary(&self) -> bool {
        matches!(self.declared, Declared::Layout(Layout::Plain(Format::Binary)))
    }

    /// Refuses a body that should be text but is still compressed.
    pub fn refuse_compressed(&self, body: &[u8]) -> Result<(), RestError> {
        if self.is_binary() {
            return Ok(());
        }
        let Some(encoding) = Encoding::recognize(body) else { return Ok(()) };
        let name = encoding.name();
        Err(RestError::bad_request(format!(
            "line 1: the body is compressed with {name}; say so by Content-Encoding: {name}, \
             or store it as one value by ?format=binary"
        )))
    }

    /// Determines the layout of a decoded body.
    pub fn layout(&self, body: &[u8]) -> Result<Layout, RestError> {
        let text = without_bom(body).trim_ascii_start();
        match self.declared {
            Declared::Layout(layout) => Ok(layout),
            Declared::Excel if text.starts_with(b"<") => Err(RestError::unsupported(
                "the body is a spreadsheet in HTML or XML; save it as CSV, or add ?format=csv if \
                 it is CSV already",
            )),
            Declared::Excel => Ok(Layout::Plain(Format::Csv)),
            // The request declares no useful type, so the content decides.
            _ if body.is_empty() => Ok(Layout::Plain(Format::Lines)),
            _ if looks_like_json(text) => Ok(Layout::Plain(Format::Json)),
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

/// Removes the byte order mark of UTF-8.
pub fn without_bom(body: &[u8]) -> &[u8] {
    body.strip_prefix(BYTE_ORDER_MARK).unwrap_or(body)
}

/// Splits `Content-Type` into the media type and its parameters, both in lower case.
fn content_type(headers: &HeaderMap) -> (String, String) {
    let value = headers.get(CONTENT_TYPE).map(|value| value.as_bytes()).unwrap_or_default();
    let text = String::from_utf8_lossy(value).to_ascii_lowercase();
    let (media_type, parameters) = text.split_once(';').unwrap_or((&text, ""));
    (media_type.trim().to_owned(), parameters.to_owned())
}

/// Finds a value, without its quotes, in parameters such as `charset="utf-8"; header=present`.
fn find_parameter<'a>(parameters: &'a str, name: &str) -> Option<&'a str> {
    let mut pairs = parameters.split(';').filter_map(|pair| pair.split_once('='));
    let (_, value) = pairs.find(|(key, _)| key.trim() == name)?;
    Some(value.trim().trim_matches('"'))
}

/// Returns the layout for a value of `?format=`.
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

/// Returns the layout for a media type without parameters.
fn by_type(media_type: &str) -> Result<Layout, RestError> {
    if let Some(kind) = media_type.strip_prefix("application/vnd.kafka") {
        return by_confluent_type(kind);
    }
    let (top, subtype) = media_type.split_once('/').unwrap_or_default();
    let subtype = subtype.trim_start_matches("x-");
    Ok(match (top, subtype) {
        (
            "application" | "text",
            "ndjson" | "jsonl" | "jsonlines" | "json-lines" | "ldjson" | "stream+json",
        ) => Layout::Plain(Format::Ndjson),
        ("application" | "text", "json") => Layout::Plain(Format::Json),
        ("application", other) if other.ends_with("+json") => Layout::Plain(Format::Json),
        ("text", "plain" | "log") => Layout::Plain(Format::Lines),
        ("application" | "text", "csv" | "comma-separated-values") => Layout::Plain(Format::Csv),
        ("text", "tab-separated-values" | "tsv") => Layout::Tabs,
        ("application", "octet-stream") => Layout::Plain(Format::Binary),
        _ => {
            let remedy = match (top, subtype) {
                ("multipart", _) => "send the file itself, with curl by --data-binary @FILE",
                (_, "msgpack" | "vnd.msgpack") => "send JSON, with Fluent Bit by Format json_lines",
                (_, "gzip" | "zstd") => "name the compression in Content-Encoding",
                (_, other) if other.contains("spreadsheet") || other.contains("excel") => {
                    "save the spreadsheet as CSV, and add ?format=csv"
                }
                _ => {
                    "add ?format=binary to store the body as one value, or name its format, as in \
                     ?format=csv"
                }
            };
            return Err(RestError::unsupported(format!(
                "Content-Type {} is not supported: {remedy}. The types are application/x-ndjson, \
                 application/json, text/plain, text/csv and application/octet-stream",
                quoted(media_type)
            )));
        }
    })
}

/// Returns the layout for a Confluent media type. `kind` is the part after `application/vnd.kafka`.
fn by_confluent_type(kind: &str) -> Result<Layout, RestError> {
    let embedded = match kind {
        ".json.v2+json" | ".json.v1+json" | ".json+json" => Embedded::Json,
        ".binary.v2+json" | ".binary.v1+json" | ".binary+json" | ".v2+json" | "+json" => {
            Embedded::Base64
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
    Ok(Layout::V2(embedded))
}

/// Whether a body seems to be JSON. A leading bracket is not enough, since log lines have one too:
/// `[2026-01-01 12:00] started`.
fn looks_like_json(body: &[u8]) -> bool {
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
    let mut pairs = body.split(|byte| *byte == b'&');
    body.iter().all(is_unescaped) && pairs.all(|pair| pair.contains(&b'='))
}
