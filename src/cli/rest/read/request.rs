//! Parses a read request: its query parameters, `Accept` and `Last-Event-ID`.

use std::collections::BTreeMap;
use std::str::FromStr;

use axum::http::HeaderMap;
use axum::http::header::ACCEPT;

use super::progress::Progress;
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
    /// The position after the event in `Last-Event-ID`, and whether that event ended its stream.
    Resumed(Progress, bool),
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
            until: query.get("until").map(|text| place("until", text)).transpose()?,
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
        matches!(self.begin, Begin::Resumed(_, true)) && (has_end || !self.follows)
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
        _ => return Err(refusal::bad("format is one of ndjson, sse, raw and binary")),
    }))
}

/// Whether `Accept` leaves the type to the server, as curl's does.
pub fn accepts_any(headers: &HeaderMap) -> bool {
    headers.get(ACCEPT).is_none_or(|it| it.to_str().is_ok_and(|it| it.contains("*/*")))
}

fn accepted(headers: &HeaderMap, possible: impl Fn(Shape) -> bool) -> Option<Shape> {
    let lines = headers.get_all(ACCEPT).iter().filter_map(|it| it.to_str().ok());
    let mut best = None;
    let mut best_weight = 0.0;
    for range in lines.flat_map(|line| line.split(',')) {
        let mut parts = range.split(';').map(str::trim);
        let name = parts.next().unwrap_or_default();
        let weight = parts.find_map(|it| it.strip_prefix("q=")?.parse::<f32>().ok()).unwrap_or(1.0);
        let known = ACCEPTED.iter().find(|(it, _)| it.eq_ignore_ascii_case(name));
        if let Some(&(_, shape)) = known
            && possible(shape)
            && best_weight < weight
        {
            best = Some(shape);
            best_weight = weight;
        }
    }
    best
}

pub fn isolation(query: &Query) -> Result<Isolation, RestError> {
    let is_flagged = query.flag("read_committed")?;
    let named = either(query, "isolation", "isolation_level")?;
    match named.map(|it| it.to_ascii_lowercase().replace('-', "_")).as_deref() {
        None if is_flagged => Ok(Isolation::ReadCommitted),
        Some("read_committed" | "committed") => Ok(Isolation::ReadCommitted),
        None | Some("read_uncommitted" | "uncommitted") if !is_flagged => {
            Ok(Isolation::ReadUncommitted)
        }
        _ => Err(refusal::bad("isolation is either read_committed or read_uncommitted")),
    }
}

fn begin(query: &Query, headers: &HeaderMap) -> Result<Begin, RestError> {
    let asked = match either(query, "from", "offset")? {
        None => Begin::Each(From::Earliest),
        Some(text) => match offsets(text) {
            Some(offsets) => Begin::Offsets(offsets),
            None => match place::<Start>("from", text)? {
                Start::At(from) => Begin::Each(from),
                Start::Last(count) => Begin::Last(count),
            },
        },
    };
    let header = headers.get("last-event-id").map(|it| it.as_bytes());
    let ids = [header, query.get("last_event_id").map(str::as_bytes)];
    let Some(id) = ids.into_iter().flatten().find(|it| !it.is_empty()) else { return Ok(asked) };
    let (progress, was_last) = Progress::of_id(id)
        .ok_or_else(|| refusal::bad("Last-Event-ID is not the id of an event of this server"))?;
    Ok(Begin::Resumed(progress, was_last))
}

/// Parses pairs of partition and offset, such as `0:17,1:40`. Returns `None` if a partition
/// repeats, or if a leading zero, as in `12:00`, suggests a time of day.
fn offsets(text: &str) -> Option<BTreeMap<i32, i64>> {
    let mut offsets = BTreeMap::new();
    for pair in text.split(',') {
        let (partition, offset) = pair.trim().split_once(':')?;
        if [partition, offset].iter().any(|it| 1 < it.len() && it.starts_with('0')) {
            return None;
        }
        let offset = offset.parse::<i64>().ok().filter(|it| 0 <= *it)?;
        if offsets.insert(partition.parse().ok()?, offset).is_some() {
            return None;
        }
    }
    Some(offsets)
}

/// Parses `from` or `until`. An unescaped plus before a time zone arrives as a space, and is
/// accepted too.
fn place<T: FromStr<Err = String>>(name: &str, text: &str) -> Result<T, RestError> {
    text.parse().or_else(|why: String| {
        let with_plus = text.rsplit_once(' ').map(|(time, zone)| format!("{time}+{zone}"));
        let parsed = with_plus.and_then(|it| it.parse().ok());
        parsed.ok_or_else(|| refusal::bad(format!("{name}: {why}")))
    })
}

fn either<'a>(query: &'a Query, name: &str, other: &str) -> Result<Option<&'a str>, RestError> {
    match (query.get(name), query.get(other)) {
        (Some(_), Some(_)) => Err(refusal::bad(format!("give {name} or {other}, not both"))),
        (first, second) => Ok(first.or(second)),
    }
}
