//! Renders the forwarder's part of a status. Its problems are among those of the broker.

use serde_json::Value;

use super::view::{Field, bytes, coarse, table, text};
use crate::cli::output::{Cell, Output, Tone, left, plural, right};

/// The line about the hub, if the server forwards or holds records for its forwarder.
pub fn summary(status: &Value) -> Option<String> {
    let forward = status.get("forward")?;
    let last_success = match (forward["last_success_ms"].as_i64(), status["time_ms"].as_i64()) {
        (Some(at), Some(now)) => format!("last success {} ago", coarse(now.saturating_sub(at))),
        _ => "no success since the start".to_owned(),
    };
    let backlog = bytes(&forward["backlog_bytes"]);
    let mut line = match forward["hub"].as_str() {
        Some(hub) => format!("forwarding to {hub}: {last_success}, backlog {backlog}"),
        None => format!("holding records for a hub, but none is set: backlog {backlog}"),
    };
    for (counter, fate) in [
        ("skipped_records", "skipped"),
        ("resent_records", "sent again"),
        ("lost_records", "lost by the hub"),
        ("possible_repeats", "possibly repeated"),
    ] {
        if let Some(count @ 1..) = forward[counter].as_u64() {
            line += &format!(", {} {fate}", plural(count, "record"));
        }
    }
    Some(line)
}

/// The table of the forwarded partitions.
pub fn backlogs(status: &Value, rows_max: usize, output: Output) -> Vec<String> {
    let fields: [Field<'_>; _] = [
        (left("FORWARDED").shortened(), "topic", &|topic, row| {
            let tone = if row["problem"].is_null() { Tone::Plain } else { Tone::Bad };
            Cell::from(format!("{}-{}", text(topic), row["partition"])).toned(tone)
        }),
        (left("ON-HUB").shortened().optional(2), "hub_topic", &|topic, row| match topic.as_str() {
            Some(topic) => format!("{topic}-{}", row["hub_partition"]).into(),
            None => Cell::known(None),
        }),
        (right("POSITION").optional(3), "position", &|offset, _| Cell::known(offset.as_i64())),
        (right("BACKLOG"), "backlog_bytes", &|size, _| bytes(size).into()),
        (right("OFFSETS").optional(1), "backlog_offsets", &|count, _| Cell::known(count.as_i64())),
        (right("AGE"), "backlog_age_ms", &|age, row| match age.as_i64() {
            Some(ms) if row["backlog_offsets"] != 0 => coarse(ms).into(),
            _ => Cell::known(None),
        }),
    ];
    table(&status["forward"], "partitions", &fields, rows_max, output)
}
