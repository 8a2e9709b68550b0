//! The path and query parameters of a write, which apply to all its records.

use super::batches::Header;
use crate::ingest::{self, Format, Options};
use crate::rest::error::RestError;
use crate::rest::query::Query;
use crate::security::quoted;
use crate::units::Timestamp;

const KNOWN: &[&str] = &[
    "format",
    "key",
    "key_field",
    "time",
    "timestamp",
    "time_field",
    "timestamp_field",
    "time_format",
    "separator",
    "partition",
];

/// The size limit of a field name and of `time_format`, which the parser reads for every record.
const FIELD_BYTES_MAX: usize = 256;

/// The parameters of a write. A record's own key, timestamp or partition takes precedence.
#[derive(Default)]
pub struct Parameters {
    pub format: Option<String>,
    pub partition: Option<i32>,
    pub timestamp: Option<Timestamp>,
    key: Option<String>,
    key_field: Option<String>,
    time_field: Option<String>,
    time_format: Option<String>,
    separator: Option<u8>,
    headers: Vec<(String, String)>,
}

impl Parameters {
    /// Parses the query string. `in_path` is the partition that the path names.
    pub fn parse(raw: Option<&str>, in_path: Option<i32>) -> Result<Parameters, RestError> {
        let query = Query::parse_repeating(raw, KNOWN, &["header"])?;
        at_most_one(&query, &["key", "key_field"])?;
        at_most_one(&query, &["time", "timestamp", "time_field", "timestamp_field"])?;
        for name in ["key_field", "time_field", "timestamp_field", "time_format"] {
            if query.get(name).is_some_and(|it| FIELD_BYTES_MAX < it.len()) {
                let message = format!("{name} has more than {FIELD_BYTES_MAX} bytes");
                return Err(RestError::bad_request(message));
            }
        }
        let in_query = query.parsed::<i32>("partition")?;
        if in_path.zip(in_query).is_some_and(|(one, other)| one != other) {
            return Err(RestError::bad_request("the path and the query name different partitions"));
        }
        let text = |name: &str| query.get(name).map(str::to_owned);
        let time = query.get("time").or(query.get("timestamp"));
        let time_field = text("time_field").or_else(|| text("timestamp_field"));
        let time_format = query.get("time_format");
        if time_format.is_some() && time.is_none() && time_field.is_none() {
            return Err(RestError::bad_request("time_format needs time_field or time"));
        }
        let separator = query.get("separator").map(ingest::separator).transpose();
        Ok(Parameters {
            format: text("format"),
            partition: in_path.or(in_query),
            timestamp: time.map(|it| timestamp(it, time_format)).transpose()?,
            key: text("key"),
            key_field: text("key_field"),
            time_field,
            time_format: text("time_format"),
            separator: separator.map_err(RestError::bad_request)?,
            headers: query.all("header").map(header).collect::<Result<_, _>>()?,
        })
    }

    pub fn key(&self) -> Option<&[u8]> {
        self.key.as_deref().map(str::as_bytes)
    }

    pub fn headers(&self) -> Vec<Header<'_>> {
        self.headers.iter().map(|(name, value)| (name.as_bytes(), Some(value.as_bytes()))).collect()
    }

    /// Whether the parameters add a key or headers to every record.
    pub fn enlarge_records(&self) -> bool {
        self.key.is_some() || !self.headers.is_empty()
    }

    /// Returns the options for the parser of a plain body.
    pub fn options(&self, format: Format) -> Result<Options, RestError> {
        if self.separator.is_some() && format != Format::Csv {
            return Err(RestError::bad_request("separator applies to CSV only; add format=csv"));
        }
        let mut options = Options::new(format);
        options.key_field.clone_from(&self.key_field);
        options.time_field.clone_from(&self.time_field);
        options.time_format.clone_from(&self.time_format);
        options.separator = self.separator;
        Ok(options)
    }

    /// Fails for parameters that only the parser of a plain body obeys.
    pub fn refuse_fields(&self) -> Result<(), RestError> {
        if self.key_field.is_none() && self.time_field.is_none() && self.separator.is_none() {
            return Ok(());
        }
        Err(RestError::bad_request(
            "key_field, time_field and separator do not apply to the types of Confluent's proxy",
        ))
    }
}

fn at_most_one(query: &Query, names: &[&str]) -> Result<(), RestError> {
    let mut given = names.iter().filter(|name| query.get(name).is_some());
    match (given.next(), given.next()) {
        (Some(one), Some(other)) => {
            Err(RestError::bad_request(format!("give {one} or {other}, not both")))
        }
        _ => Ok(()),
    }
}

/// Parses the parameter `time`. An unescaped plus, as in `+02:00`, arrives as a space, and is
/// accepted too.
fn timestamp(text: &str, format: Option<&str>) -> Result<Timestamp, RestError> {
    let read = |text: &str| match format {
        Some(format) => ingest::event_time_as(text, format),
        None => ingest::event_time(text),
    };
    let with_plus = text.rsplit_once(' ').filter(|it| it.0.contains(':'));
    let with_plus = with_plus.map(|(time, offset)| format!("{time}+{offset}"));
    let time = read(text).or_else(|cause| with_plus.and_then(|it| read(&it).ok()).ok_or(cause));
    time.map_err(|cause| RestError::bad_request(format!("invalid value for time: {cause}")))
}

fn header(text: &str) -> Result<(String, String), RestError> {
    match text.split_once([':', '=']) {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(RestError::bad_request(format!("header is NAME:VALUE, not {}", quoted(text)))),
    }
}
