//! The path and query parameters of a write, which apply to all its records.

use super::batches::Header;
use super::invalid::{self, OnInvalid};
use super::retention::ALLOW_EXPIRED;
use crate::ingest::{self, CSV_OPTIONS, Format, HeaderRow, Options};
use crate::rest::error::RestError;
use crate::rest::query::Query;
use crate::security::quoted;
use crate::units::Timestamp;

/// The query parameters of a write, apart from those for CSV, invalid records and headers.
const KNOWN: &[&str] = &[
    "format",
    "key",
    "key_field",
    "time",
    "timestamp",
    "time_field",
    "timestamp_field",
    "time_format",
    "partition",
    ALLOW_EXPIRED,
];

/// The size limit of a field name and of `time_format`, which the parser reads for every record.
const FIELD_BYTES_MAX: usize = 256;

/// The parameters of a write. A record's own key, timestamp or partition takes precedence.
pub struct Parameters {
    pub format: Option<String>,
    pub partition: Option<i32>,
    pub timestamp: Option<Timestamp>,
    pub on_invalid: OnInvalid,
    /// Whether records are stored even if the next retention check would delete them.
    pub allows_expired: bool,
    key: Option<String>,
    /// The options for the parser, apart from the format.
    options: Options,
    /// The name of a given parameter that applies to CSV only.
    csv_option: Option<&'static str>,
    headers: Vec<(String, String)>,
}

impl Parameters {
    /// Parses the query string. `in_path` is the partition that the path names.
    pub fn parse(raw: Option<&str>, in_path: Option<i32>) -> Result<Parameters, RestError> {
        let known = [KNOWN, CSV_OPTIONS, invalid::PARAMETERS].concat();
        let query = Query::parse_repeating(raw, &known, &["header"])?;
        at_most_one(&query, &["key", "key_field"])?;
        at_most_one(&query, &["time", "timestamp", "time_field", "timestamp_field"])?;
        for name in ["key_field", "time_field", "timestamp_field", "time_format"] {
            if query.get(name).is_some_and(|value| FIELD_BYTES_MAX < value.len()) {
                let message = format!("{name} has more than {FIELD_BYTES_MAX} bytes");
                return Err(RestError::bad_request(message));
            }
        }
        let in_query = query.parsed::<i32>("partition")?;
        if in_path.is_some() && in_query.is_some() && in_path != in_query {
            return Err(RestError::bad_request("the path and the query name different partitions"));
        }
        let text = |name: &str| query.get(name).map(str::to_owned);
        let time = query.get("time").or(query.get("timestamp"));
        let time_field = text("time_field").or_else(|| text("timestamp_field"));
        let time_format = query.get("time_format");
        if time_format.is_some() && time.is_none() && time_field.is_none() {
            return Err(RestError::bad_request("time_format needs time_field or time"));
        }
        let mut options =
            Options { key_field: text("key_field"), time_field, ..Options::new(Format::Lines) };
        for name in CSV_OPTIONS.iter().chain(&["time_format"]) {
            if let Some(value) = query.get(name) {
                options
                    .set(name, value)
                    .map_err(|error| RestError::bad_request(error.to_string()))?;
            }
        }
        Ok(Parameters {
            format: text("format"),
            partition: in_path.or(in_query),
            timestamp: time.map(|time| timestamp(time, time_format)).transpose()?,
            key: text("key"),
            on_invalid: OnInvalid::of(&query)?,
            allows_expired: query.flag(ALLOW_EXPIRED)?,
            options,
            csv_option: CSV_OPTIONS.iter().copied().find(|name| query.get(name).is_some()),
            headers: query.all("header").map(header).collect::<Result<_, _>>()?,
        })
    }

    /// Parses the query string of a v3 write, whose records carry everything else themselves.
    pub fn parse_v3(raw: Option<&str>) -> Result<Parameters, RestError> {
        // This first pass only refuses the parameters that v3 lacks.
        Query::parse(raw, &[invalid::PARAMETERS, &[ALLOW_EXPIRED]].concat())?;
        Parameters::parse(raw, None)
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

    /// Returns the options for the parser of a plain body. `has_header` comes from the media type.
    pub fn options(&self, format: Format, has_header: Option<bool>) -> Result<Options, RestError> {
        if format != Format::Csv
            && let Some(name) = self.csv_option
        {
            return Err(RestError::bad_request(format!(
                "{name} applies to CSV only; add format=csv"
            )));
        }
        let declared_row = (has_header == Some(false)).then_some(HeaderRow::None);
        Ok(Options {
            format,
            header_row: self.options.header_row.or(declared_row),
            declares_header: has_header == Some(true),
            ..self.options.clone()
        })
    }

    /// Fails for parameters that only the parser of a plain body obeys.
    pub fn refuse_fields(&self) -> Result<(), RestError> {
        let name = if self.options.key_field.is_some() {
            "key_field"
        } else if self.options.time_field.is_some() {
            "time_field"
        } else if let Some(name) = self.csv_option {
            name
        } else {
            return Ok(());
        };
        Err(RestError::bad_request(format!(
            "{name} does not apply to the types of Confluent's proxy"
        )))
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
    let cause = match read(text) {
        Ok(timestamp) => return Ok(timestamp),
        Err(cause) => cause,
    };
    if let Some((time, zone)) = text.rsplit_once(' ')
        && time.contains(':')
        && let Ok(timestamp) = read(&format!("{time}+{zone}"))
    {
        return Ok(timestamp);
    }
    Err(RestError::bad_request(format!("invalid value for time: {cause}")))
}

/// Parses the parameter `header` into a record header's name and value.
fn header(text: &str) -> Result<(String, String), RestError> {
    match text.split_once([':', '=']) {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(RestError::bad_request(format!(
            "header is NAME:VALUE, not {}; the header line of CSV is set by header_row",
            quoted(text)
        ))),
    }
}
