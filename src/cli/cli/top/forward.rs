//! Renders the forwarder's part of a status. Its problems are among those of the broker.

use serde_json::Value;

use super::view::{Field, bytes, coarse, count, table, text};
use crate::cli::output::{Cell, Output, Tone, left, plural, right};

/// The line about the hub, if the server forwards.
pub fn summary(status: &Value) -> Option<String> {
    let forward = status.get("forward")?;
    let last_success = match (forward["last_success_ms"].as_i64(), status["time_ms"].as_i64()) {
        (Some(at), Some(now)) => format!("last success {} ago", coarse(now.saturating_sub(at))),
        _ => "no success since the start".to_owned(),
    };
    let backlog = bytes(&forward["backlog_bytes"]);
    let hub = text(&forward["hub"]);
    let mut line = format!("forwarding to {hub}: {last_success}, backlog {backlog}");
    if let Some(skipped @ 1..) = forward["skipped_records"].as_u64() {
        line += &format!(", {} skipped", plural(skipped, "record"));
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
        (right("BACKLOG"), "backlog_bytes", &|size, _| bytes(size).into()),
        (right("OFFSETS").optional(1), "backlog_offsets", &|offsets, _| count(offsets).into()),
        (right("AGE"), "backlog_age_ms", &|age, row| match age.as_i64() {
            Some(ms) if row["backlog_offsets"] != 0 => coarse(ms).into(),
            _ => Cell::known(None),
        }),
    ];
    table(&status["forward"], "partitions", &fields, rows_max, output)
}
