//! Parses a read request: its query parameters, `Accept` and `Last-Event-ID`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::str::FromStr;

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;

use super::progress::{EventKind, Progress};
use super::refusal;
use super::shape::Shape;
use crate::client::Isolation;
use crate::query::bounds::{From, Start, Until};
use crate::rest::error::RestError;
use crate::rest::query::Query;

/// The query parameters of a stream, for both a topic and a partition.
pub const PARAMETERS: &[&str] = &[
    "from",
    "offset",
    "until",
    "limit",
    "follow",
    "format",
    "isolation",
    "isolation_level",
    "read_committed",
    "last_event_id",
];

/// The media types that `Accept` may name, with their response formats.
const ACCEPTED: &[(&str, Shape)] = &[
    ("application/x-ndjson", Shape::Ndjson),
    ("application/ndjson", Shape::Ndjson),
    ("application/jsonl", Shape::Ndjson),
    ("text/event-stream", Shape::Events),
    ("application/vnd.kafka.json.v2+json", Shape::ArrayOfJson),
    ("application/vnd.kafka.binary.v2+json", Shape::ArrayOfBase64),
];

/// The starting point of a read.
#[derive(Clone, Debug)]
pub enum Begin {
    /// One starting point that applies to every partition.
    Each(From),
    /// This number of records before the end, counted over all partitions.
    Last(usize),
    /// An offset for some partitions; the others are read from their oldest records.
    Offsets(BTreeMap<i32, i64>),
    /// The position after the event in `Last-Event-ID`, and the kind of that event.
    Resumed(Progress, EventKind),
}

/// The parsed parameters of a streamed read.
#[derive(Clone, Debug)]
pub struct ReadParameters {
    pub partition: Option<i32>,
    pub begin: Begin,
    pub until: Option<Until>,
    pub limit: Option<u64>,
    pub follows: bool,
    pub isolation: Isolation,
}

impl ReadParameters {
    pub fn of(
        partition: Option<i32>,
        query: &Query,
        headers: &HeaderMap,
    ) -> Result<ReadParameters, RestError> {
        Ok(ReadParameters {
            partition,
            begin: begin(query, headers)?,
            until: query.get("until").map(|text| parse_bound("until", text)).transpose()?,
            limit: query.parsed("limit")?,
            follows: query.flag("follow")?,
            isolation: isolation(query)?,
        })
    }

    /// The offset at which reading stops in every partition; `i64::MAX` without one.
    pub fn offset_end(&self) -> i64 {
        match self.until {
            Some(Until::Offset(offset)) => offset,
            Some(Until::Time(_)) | None => i64::MAX,
        }
    }

    /// Whether the request resumes a stream that has already sent all requested records.
    pub fn is_over(&self) -> bool {
        let has_end = self.limit.is_some() || matches!(self.until, Some(Until::Offset(_)));
        let resumes_after_end = matches!(self.begin, Begin::Resumed(_, EventKind::Last));
        resumes_after_end && (has_end || !self.follows)
    }
}

/// Chooses the response format: the one that `format` names, or else the `possible` one that
/// `Accept` prefers.
pub fn shape(
    query: &Query,
    headers: &HeaderMap,
    possible: impl Fn(Shape) -> bool,
) -> Result<Option<Shape>, RestError> {
    let Some(format) = query.get("format") else { return Ok(accepted(headers, possible)) };
    Ok(Some(match format.to_ascii_lowercase().as_str() {
        "ndjson" | "jsonl" | "json" => Shape::Ndjson,
        "sse" | "events" | "event-stream" => Shape::Events,
        "raw" | "values" | "lines" | "text" => Shape::Lines,
        "binary" => Shape::Binary,
        _ => return Err(refusal::bad_request("format is one of ndjson, sse, raw and binary")),
    }))
}

/// Whether `Accept` leaves the type to the server, as curl's does.
pub fn accepts_any(headers: &HeaderMap) -> bool {
    let Some(accept) = headers.get(ACCEPT) else { return true };
    accept.to_str().is_ok_and(|text| text.contains("*/*"))
}

/// Returns the `possible` format with the highest weight in `Accept`. Among equals, the first wins.
fn accepted(headers: &HeaderMap, possible: impl Fn(Shape) -> bool) -> Option<Shape> {
    let lines = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let mut best_shape = None;
    let mut best_weight = 0.0;
    for media_range in lines.flat_map(|line| line.split(',')) {
        // A media range looks like `text/event-stream;q=0.8`.
        let mut parts = media_range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let weight = parts.find_map(|part| part.strip_prefix("q=")?.parse::<f32>().ok());
        let weight = weight.unwrap_or(1.0);

        let entry = ACCEPTED.iter().find(|(media_type, _)| media_type.eq_ignore_ascii_case(name));
        if let Some(&(_, shape)) = entry
            && possible(shape)
            && best_weight < weight
        {
            best_shape = Some(shape);
            best_weight = weight;
        }
    }
    best_shape
}

/// Reads the isolation level from `isolation`, `isolation_level` or the flag `read_committed`.
pub fn isolation(query: &Query) -> Result<Isolation, RestError> {
    let has_committed_flag = query.flag("read_committed")?;
    let level = either(query, "isolation", "isolation_level")?;
    let level = level.map(|text| text.to_ascii_lowercase().replace('-', "_"));
    match level.as_deref() {
        None if has_committed_flag => Ok(Isolation::ReadCommitted),
        None => Ok(Isolation::ReadUncommitted),
        Some("read_committed" | "committed") => Ok(Isolation::ReadCommitted),
        Some("read_uncommitted" | "uncommitted") if !has_committed_flag => {
            Ok(Isolation::ReadUncommitted)
        }
        Some(_) => {
            Err(refusal::bad_request("isolation is either read_committed or read_uncommitted"))
        }
    }
}

/// Reads the starting point. An event id takes precedence over `from`, which must still be valid.
fn begin(query: &Query, headers: &HeaderMap) -> Result<Begin, RestError> {
    let from = match either(query, "from", "offset")? {
        Some(text) => parse_from(text)?,
        None => Begin::Each(From::Earliest),
    };

    let id_in_header = headers.get("last-event-id").map(|value| value.as_bytes());
    let id_in_query = query.get("last_event_id").map(str::as_bytes);
    let mut ids = id_in_header.into_iter().chain(id_in_query);
    let Some(id) = ids.find(|id| !id.is_empty()) else { return Ok(from) };
    let (progress, kind) = Progress::from_event_id(id).ok_or_else(|| {
        refusal::bad_request("Last-Event-ID is not the id of an event of this server")
    })?;
    Ok(Begin::Resumed(progress, kind))
}

fn parse_from(text: &str) -> Result<Begin, RestError> {
    if let Some(offsets) = offsets(text) {
        return Ok(Begin::Offsets(offsets));
    }
    match parse_bound::<Start>("from", text)? {
        Start::At(from) => Ok(Begin::Each(from)),
        Start::Last(count) => Ok(Begin::Last(count)),
    }
}

/// Parses pairs of partition and offset, such as `0:17,1:40`. Returns `None` if a partition
/// repeats, or if a leading zero, as in `12:00`, suggests a time of day.
fn offsets(text: &str) -> Option<BTreeMap<i32, i64>> {
    let has_leading_zero = |number: &str| 1 < number.len() && number.starts_with('0');
    let mut offsets = BTreeMap::new();
    for pair in text.split(',') {
        let (partition, offset) = pair.trim().split_once(':')?;
        if has_leading_zero(partition) || has_leading_zero(offset) {
            return None;
        }
        let partition: i32 = partition.parse().ok()?;
        let offset: i64 = offset.parse().ok()?;
        if offset < 0 || offsets.contains_key(&partition) {
            return None;
        }
        offsets.insert(partition, offset);
    }
    Some(offsets)
}

/// Parses `from` or `until`. An unescaped plus before a time zone arrives as a space, and is
/// accepted too.
fn parse_bound<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, RestError> {
    let why = match text.parse::<T>() {
        Ok(bound) => return Ok(bound),
        Err(why) => why,
    };
    if let Some((time, zone)) = text.rsplit_once(' ')
        && let Ok(bound) = format!("{time}+{zone}").parse()
    {
        return Ok(bound);
    }
    Err(refusal::bad_request(format!("{name}: {why}")))
}

/// Returns the value of a parameter that has two names. Fails if the query uses both.
fn either<'a>(query: &'a Query, name: &str, other: &str) -> Result<Option<&'a str>, RestError> {
    match (query.get(name), query.get(other)) {
        (Some(_), Some(_)) => {
            Err(refusal::bad_request(format!("give {name} or {other}, not both")))
        }
        (first, second) => Ok(first.or(second)),
    }
}
