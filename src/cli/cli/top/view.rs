//! Renders a status, the JSON of a broker's `/status`, as lines of text.

use console::Style;
use serde_json::Value;

use super::forward;
use crate::cli::output::{Cell, Column, Output, Table, Tone, left, plural, printable, right};
use crate::cli::suggestion::with_connection;
use crate::inspect::explain::time::span;
use crate::units::u64_of;

/// The lines that a table needs besides its rows: an empty line, the header, and the count of
/// omitted rows.
pub const LINES_AROUND_TABLE: usize = 3;

/// A column, the name of the JSON field that it shows, and a function that makes a cell from the
/// field's value and the whole row. The column is left out if the status lacks the field.
pub type Field<'a> = (Column, &'static str, &'a dyn Fn(&Value, &Value) -> Cell);

/// Renders the broker's summary and problems. The problems of lagging groups come last in the
/// status, and are shown only if `has_lagging` is set.
pub fn top(status: &Value, output: Output, has_lagging: bool) -> Vec<String> {
    let mut lines: Vec<_> = head(status).iter().map(|line| printable(line)).collect();
    lines.extend(forward::summary(status).map(|line| printable(&line)));
    // Each lagging group has a line, and one further line counts the omitted groups.
    let has_omitted = status["lagging_omitted"].as_u64().is_some_and(|count| count > 0);
    let lagging_lines = list(&status["lagging"]).len() + usize::from(has_omitted);
    let problems = list(&status["problems"]);
    let (of_broker, lagging) = problems.split_at(problems.len().saturating_sub(lagging_lines));
    let lagging = if has_lagging { lagging } else { &[] };

    let of_broker = of_broker.iter().map(|line| (line, Style::new().red().bold()));
    let lagging = lagging.iter().map(|line| (line, Style::new().yellow()));
    let warnings = list(&status["warnings"]).iter().map(|line| (line, Style::new().yellow()));
    let note = status.get("note").map(|line| (line, Style::new().dim()));
    for (line, style) in of_broker.chain(warnings).chain(lagging).chain(note) {
        let line = printable(&with_connection(text(line)));
        lines.push(style.force_styling(output.colour).apply_to(line).to_string());
    }
    lines
}

/// Renders the overview. The tables of partitions and groups share the lines of `height` that the
/// text above them leaves. The group whose row says `selected` is marked, and is always shown.
pub fn lines(status: &Value, output: Output, height: usize) -> Vec<String> {
    let mut lines = top(status, output, true);
    let table = |name: &str, fields: &[Field<'_>], rows| table(status, name, fields, rows, output);
    let stages: [Field<'_>; _] = [
        (left("STAGE"), "name", &|name, row| text(row.get("label").unwrap_or(name)).into()),
        (right("PER-S"), "per_second", &|rate, _| count(rate).into()),
        (right("P50"), "p50_us", &|us, _| latency(us).into()),
        (right("P99"), "p99_us", &|us, _| latency(us).into()),
        (right("P99-SINCE-START").optional(1), "p99_since_start_us", &|us, _| latency(us).into()),
        (left("MEANING").optional(2), "meaning", &|words, _| {
            Cell::from(text(words)).toned(Tone::Dim)
        }),
    ];
    lines.extend(table("stages", &stages, usize::MAX));
    // The backlogs get a third of the room, because two more tables follow.
    let room = height.saturating_sub(lines.len() + 3 * LINES_AROUND_TABLE);
    lines.extend(forward::backlogs(status, (room / 3).max(1), output));
    let partitions: [Field<'_>; _] = [
        (left("PARTITION").shortened(), "topic", &|_, row| partition(row)),
        (right("SIZE"), "size_bytes", &|size, _| bytes(size).into()),
        (right("RECORDS/S"), "records_in_per_second", &|rate, _| count(rate).into()),
        (right("IN/S").optional(1), "bytes_in_per_second", &|rate, _| bytes(rate).into()),
        (right("OUT/S").optional(2), "bytes_out_per_second", &|rate, _| bytes(rate).into()),
        (left("NEXT-DELETION").optional(3), "deletes_next", &|next, _| {
            deletion(next, status).into()
        }),
    ];
    let groups: [Field<'_>; _] = [
        (left(""), "selected", &|flag, _| Cell::from(if *flag == true { ">" } else { "" })),
        (left("GROUP").shortened(), "group", &|name, _| text(name).into()),
        (left("STATE").optional(4), "state", &|state, _| text(state).into()),
        (right("MEMBERS").optional(3), "members", &|members, _| Cell::known(members.as_i64())),
        (right("LAG"), "known_lag", &lag),
        (left("TREND").optional(2), "trend", &|trend, _| text(trend).into()),
        (left("CAUSE").optional(1), "cause_label", &|label, _| cause(label)),
    ];
    let room = height.saturating_sub(lines.len() + 2 * LINES_AROUND_TABLE);
    let spare = room.saturating_sub(list(&status["partitions"]).len());
    let groups = table("groups", &groups, spare.max(room / 2).max(1));
    let room = height.saturating_sub(lines.len() + groups.len() + LINES_AROUND_TABLE);
    lines.extend(table("partitions", &partitions, room.max(1)));
    lines.extend(groups);
    lines
}

fn head(status: &Value) -> [String; 3] {
    let many = |field: &str, thing| plural(status[field].as_u64().unwrap_or(0), thing);
    let records = format!("{} records/s", count(&status["records_in_per_second"]));
    let mut stored = format!(
        "{}, {}, {} stored; disk: {} free of {}",
        many("topic_count", "topic"),
        many("partition_count", "partition"),
        bytes(&status["size_bytes"]),
        bytes(&status["disk_free_bytes"]),
        bytes(&status["disk_size_bytes"]),
    );
    if let Some(percent) = status["disk_used_percent"].as_u64() {
        stored += &format!(", {percent}% used");
    }
    if let Some(in_sync) = status["cluster"]["replicas"]["in_sync"].as_u64() {
        let all = &status["cluster"]["replica_count"];
        let led = &status["cluster"]["leaders"];
        stored += &format!("; {in_sync} of {all} in sync, {led} led");
    }
    let Some(uptime_ms) = status["uptime_ms"].as_i64() else {
        return [
            format!("cluster {}", text(&status["cluster_id"])),
            stored,
            format!("in {records}"),
        ];
    };
    let who = format!(
        "uringlog {}, broker {}, up {}, {}, {}",
        text(&status["version"]),
        status["broker"],
        coarse(uptime_ms),
        many("shards", "shard"),
        many("connections", "connection"),
    );
    let traffic = format!(
        "in {}/s ({records}), out {}/s, {} requests/s",
        bytes(&status["bytes_in_per_second"]),
        bytes(&status["bytes_out_per_second"]),
        count(&status["requests_per_second"]),
    );
    [who, stored, traffic]
}

pub fn table(
    status: &Value,
    name: &str,
    fields: &[Field<'_>],
    rows_max: usize,
    output: Output,
) -> Vec<String> {
    let all = list(&status[name]);
    let Some(first) = all.first() else { return Vec::new() };
    let selected = all.iter().position(|row| row["selected"] == true).unwrap_or(0);
    let rows = &all[(selected + 1).saturating_sub(rows_max)..];
    let rows = &rows[..rows_max.min(rows.len())];
    let cut = all.len() - rows.len();
    let fields = fields.iter().filter(|(_, field, _)| first.get(field).is_some());
    let columns: Vec<Column> = fields.clone().map(|(column, ..)| *column).collect();
    let mut table = Table::new(&columns);
    for row in rows {
        table.row(fields.clone().map(|(_, field, cell)| cell(&row[field], row)));
    }
    // The table's trailing note about columns that don't fit is dropped.
    let text = format!("\n{}", table.render(output.colour, output.width));
    let mut lines: Vec<_> = text.lines().take(rows.len() + 2).map(str::to_owned).collect();
    let omitted = status[format!("{name}_omitted")].as_u64().unwrap_or(0);
    let more = omitted.saturating_add(u64_of(cut));
    if more != 0 {
        lines.push(format!("({more} more)"));
    }
    lines
}

fn partition(row: &Value) -> Cell {
    let name = format!("{}-{}", text(&row["topic"]), row["partition"]);
    match text(&row["state"]) {
        "serving" | "unopened" => name.into(),
        state => Cell::from(format!("{name} ({state})")).toned(Tone::Bad),
    }
}

fn lag(known: &Value, group: &Value) -> Cell {
    match (known.as_u64(), group["lag"].as_u64()) {
        _ if group["beyond_end"] == true => Cell::from("beyond-end").toned(Tone::Bad),
        (None, _) => Cell::known(None),
        (_, Some(0)) => Cell::from(0).toned(Tone::Good),
        (_, Some(lag)) => Cell::from(lag).toned(Tone::Warning),
        (Some(least), None) => Cell::from(format!("{least}+")).toned(Tone::Warning),
    }
}

pub fn cause(label: &Value) -> Cell {
    Cell::from(text(label)).toned(if label.is_null() { Tone::Plain } else { Tone::Warning })
}

fn deletion(next: &Value, status: &Value) -> String {
    let wait = next["at_ms"].as_i64().zip(status["time_ms"].as_i64());
    match (wait.map(|(at, now)| coarse(at.saturating_sub(now))), &next["after_bytes"]) {
        _ if next["due_because"].is_string() => "due".to_owned(),
        (None, Value::Null) => "-".to_owned(),
        (Some(wait), Value::Null) => format!("in {wait}"),
        (None, more) => format!("at +{}", bytes(more)),
        (Some(wait), more) => format!("{wait} or +{}", bytes(more)),
    }
}

pub fn coarse(ms: i64) -> String {
    span((ms - ms % 1_000).max(1_000))
}

pub fn bytes(value: &Value) -> String {
    scaled(value, &[" B", " kB", " MB", " GB", " TB"])
}

pub fn count(value: &Value) -> String {
    scaled(value, &["", "k", "M"])
}

fn latency(us: &Value) -> String {
    scaled(us, &[" us", " ms", " s"])
}

/// Formats a number in the largest unit that it reaches. Each unit is 1000 times the previous one.
fn scaled(value: &Value, units: &[&str]) -> String {
    let Some(mut number) = value.as_f64() else { return "-".to_owned() };
    let mut step = 0;
    while 1_000.0 <= number && step + 1 < units.len() {
        number /= 1_000.0;
        step += 1;
    }
    let digits = usize::from(step != 0 || (0.0 < number && number < 1.0));
    format!("{number:.digits$}{}", units[step])
}

pub fn text(value: &Value) -> &str {
    value.as_str().unwrap_or("-")
}

pub fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn both_tables_fit_any_height_and_names_stay_text() {
        let odd = format!("\n\u{1b}[2J{}", "出".repeat(99));
        let status = json!({
            "cluster_id": "\u{1b}",
            "problems": ["\u{1b}"],
            "partitions": vec![json!({"topic": odd, "size_bytes": 1_500}); 30],
            "groups": vec![json!({"group": odd, "known_lag": 60}); 30],
        });
        for height in 12..80 {
            let output = Output { json: false, colour: false, width: Some(60) };
            let lines = lines(&status, output, height);
            assert!((height.min(68) - 2..=height).contains(&lines.len()), "{height}: {lines:#?}");
            assert!(lines.iter().all(|line| console::measure_text_width(line) <= 60));
            let all = lines.concat();
            assert!(all.contains("1.5 kB") && all.contains("60+") && !all.contains(['\n', '\x1b']));
        }
    }
}
