//! Renders one group of a status as lines of text: why it lags, its trend, members and partitions.

use serde_json::Value;

use super::view::{self, Field, LINES_AROUND_TABLE, list, text};
use crate::cli::group::cause;
use crate::cli::output::{Cell, Output, Tone, left, plural, printable, right};
use crate::cli::suggestion::with_connection;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];

/// Renders a group. The tables of members and partitions share the lines of `height` that the text
/// above them leaves.
pub fn lines(group: &Value, output: Output, height: usize) -> Vec<String> {
    let mut lines = vec![String::new()];
    let remark = group["remark"].as_str().map(str::to_owned);
    let said = head(group).into_iter().chain(cause::lines(&group["findings"])).chain(remark);
    lines.extend(said.flat_map(|line| wrapped(&printable(&with_connection(&line)), output.width)));
    let age: Field<'_> =
        (right("LAST-COMMIT").optional(1), "last_commit_age_ms", &|ms, _| ago(ms).into());
    let cause: Field<'_> = (left("CAUSE"), "cause_label", &|label, _| view::cause(label));
    let number = |value: &Value, _: &Value| Cell::known(value.as_i64());
    let members: [Field<'_>; _] = [
        (left("MEMBER").shortened(), "member", &|id, _| text(id).into()),
        (left("CLIENT").optional(3), "client_id", &|id, _| text(id).into()),
        (left("HOST").optional(4), "host", &|host, _| text(host).into()),
        (right("PARTITIONS").optional(2), "partition_count", &number),
        (right("LAG"), "lag", &number),
        age,
        cause,
    ];
    let offset = if group["share"] == true { "START" } else { "COMMITTED" };
    let partitions: [Field<'_>; _] = [
        (left("PARTITION").shortened(), "topic", &|topic, row| {
            format!("{}-{}", text(topic), row["partition"]).into()
        }),
        (right(offset).optional(3), "committed_offset", &number),
        (right("LAST-STABLE").optional(5), "last_stable_offset", &number),
        (right("HIGH-WATERMARK").optional(4), "high_watermark", &number),
        (right("LAG"), "lag", &lag),
        age,
        (left("MEMBER").optional(2).shortened(), "member", &|id, _| text(id).into()),
        cause,
    ];
    let room = height.saturating_sub(lines.len() + 2 * LINES_AROUND_TABLE);
    lines.extend(view::table(group, "readers", &members, (room / 3).max(1), output));
    let room = height.saturating_sub(lines.len() + LINES_AROUND_TABLE);
    lines.extend(view::table(group, "partitions", &partitions, room.max(1), output));
    lines
}

fn head(group: &Value) -> [String; 2] {
    let members = plural(group["members"].as_u64().unwrap_or(0), "member");
    let kind = if group["share"] == true { "share group" } else { "group" };
    let mut who = format!("{kind} {}: {}, {members}", text(&group["group"]), text(&group["state"]));
    if !group["last_commit_age_ms"].is_null() {
        who += &format!(", last commit {}", ago(&group["last_commit_age_ms"]));
    }
    let lag = match group["known_lag"].as_u64() {
        None => "unknown".to_owned(),
        Some(known) if group["lag"].is_null() => format!("{known} or more"),
        Some(known) => known.to_string(),
    };
    let trend = match (group["trend"].as_str(), group["lag_per_second"].as_f64()) {
        (Some(way @ ("rising" | "falling")), Some(rate)) => format!("{way} by {:.1}/s", rate.abs()),
        (Some(way), _) => way.to_owned(),
        (None, _) => "not known yet".to_owned(),
    };
    [
        who,
        format!("lag {lag}, trend {trend} {}", bars(list(&group["history"]))).trim_end().to_owned(),
    ]
}

fn bars(history: &[Value]) -> String {
    if history.len() <= 1 {
        return String::new();
    }
    let lags = history.iter().filter_map(|sample| sample["lag"].as_u64());
    let step = lags.clone().max().unwrap_or(0) / 8 + 1;
    lags.map(|lag| BARS[crate::units::usize_of(lag / step)]).collect()
}

fn lag(lag: &Value, partition: &Value) -> Cell {
    if partition["beyond_end"] == true {
        Cell::from("beyond-end").toned(Tone::Bad)
    } else {
        Cell::known(lag.as_i64())
    }
}

fn ago(ms: &Value) -> String {
    ms.as_i64().map_or("-".to_owned(), |ms| format!("{} ago", view::coarse(ms)))
}

/// Wraps a line between words, because the screen cuts off long lines. An indented line is a
/// command, and stays whole.
fn wrapped(line: &str, width: Option<usize>) -> Vec<String> {
    let is_command = line.starts_with(' ');
    let width = match width {
        Some(width) if !is_command => width,
        _ => return vec![line.into()],
    };
    let mut lines = Vec::<String>::new();
    for word in line.split(' ') {
        match lines.last_mut() {
            Some(last) if console::measure_text_width(&format!("{last} {word}")) <= width => {
                last.extend([" ", word]);
            }
            _ => lines.push(word.to_owned()),
        }
    }
    lines
}
