//! The settings as tables for docs/configuration.md and docs/dev/tuning.md; a test compares them.
//! Each setting of the server is in one table: the common ones, the reference, or those for tuning.

use std::fmt::Write;

use super::cluster_settings::CLUSTER;
use super::server_settings::SERVER;
use super::table::{self, Setting};
use super::topic_settings::TOPIC;
use super::value::Kind;

/// The sections of the server's settings, each as its first setting and its heading.
const SECTIONS: &[(&str, &str)] = &[
    ("node.id", "General"),
    ("log.segment.bytes", "Logs and retention"),
    ("log.cleaner.enable", "Compaction"),
    ("uringlog.listen", "Addresses and monitoring"),
    ("uringlog.shards", "Storage engine and memory"),
    ("metadata.log.max.record.bytes.between.snapshots", "Metadata log"),
    ("offsets.topic.num.partitions", "Consumer groups"),
    ("transaction.state.log.num.partitions", "Transactions"),
    ("group.share.record.lock.duration.ms", "Share groups"),
    ("ssl.keystore.location", "TLS, SASL and connection limits"),
    ("uringlog.rest", "REST port"),
    ("uringlog.remote", "Tiered storage"),
    ("uringlog.forward.bootstrap.servers", "Forwarding"),
];

/// The settings that people change most, in the order in which the manual shows them.
const COMMON: [&str; 20] = [
    "log.dirs",
    "uringlog.listen",
    "uringlog.advertise",
    "uringlog.http",
    "uringlog.rest",
    "num.partitions",
    "auto.create.topics.enable",
    "message.max.bytes",
    "log.retention.hours",
    "log.retention.bytes",
    "log.segment.bytes",
    "offsets.retention.minutes",
    "group.initial.rebalance.delay.ms",
    "uringlog.shards",
    "uringlog.memory.bytes.max",
    "ssl.keystore.location",
    "sasl.enabled.mechanisms",
    "authorizer.class.name",
    "super.users",
    "uringlog.remote",
];

/// A setting whose name begins with one of these tunes the I/O engine.
const TUNING_PREFIXES: &[&str] = &[
    "journal.enable",
    "journal.plan.",
    "uringlog.connection.follow.",
    "uringlog.pipes.",
    "uringlog.plain.",
    "uringlog.ring.",
    "uringlog.splice.",
    "uringlog.sync.bytes",
    "uringlog.sync.per.second",
    "uringlog.workers.",
];

/// Kafka writes "no limit" as the largest value of the setting's type.
const UNLIMITED: &[&str] = &["2147483647", "9223372036854775807", "1.7976931348623157E308"];

/// The settings that people change most, as one Markdown table.
pub fn common_markdown_table() -> String {
    let mut out = String::new();
    write_table_head(&mut out);
    for setting in COMMON.into_iter().filter_map(table::server) {
        write_setting_row(&mut out, setting, setting.text);
    }
    out
}

/// The settings that tune the I/O engine, as one Markdown table.
pub fn tuning_markdown_table() -> String {
    let mut out = String::new();
    write_table_head(&mut out);
    for setting in SERVER.iter().filter(|setting| is_for_tuning(setting)) {
        write_setting_row(&mut out, setting, setting.text);
    }
    out
}

/// The topic configs, the server's other settings and a cluster's settings, as Markdown tables
/// under headings of the third level.
pub fn markdown_table() -> String {
    let mut out = String::new();
    begin_table(&mut out, "Topic configs");
    for setting in TOPIC.iter().filter(|setting| !setting.is_hidden) {
        let names: Vec<_> = setting.synonyms.iter().map(|synonym| synonym.name).collect();
        let default =
            if names.is_empty() { default_cell(setting.default) } else { code_list(&names) };
        write_row(
            &mut out,
            [&code(setting.name), &default, &values_cell(setting.kind), setting.text],
        );
    }
    for setting in SERVER {
        if let Some((_, heading)) = SECTIONS.iter().find(|(first, _)| *first == setting.name) {
            begin_table(&mut out, heading);
        }
        if !COMMON.contains(&setting.name) && !is_for_tuning(setting) {
            write_setting_row(&mut out, setting, &meaning_cell(setting));
        }
    }
    begin_table(&mut out, "Settings in a cluster");
    for setting in CLUSTER {
        write_setting_row(&mut out, setting, setting.text);
    }
    out.trim_start().to_owned()
}

fn is_for_tuning(setting: &Setting) -> bool {
    TUNING_PREFIXES.iter().any(|prefix| setting.name.starts_with(prefix))
}

fn begin_table(out: &mut String, heading: &str) {
    writeln!(out, "\n### {heading}\n").expect("writing to a string can't fail");
    write_table_head(out);
}

fn write_table_head(out: &mut String) {
    write_row(out, ["name", "default", "values", "meaning"]);
    out.push_str("|---|---|---|---|\n");
}

fn write_setting_row(out: &mut String, setting: &Setting, meaning: &str) {
    let default = default_cell(setting.default);
    write_row(out, [&code(setting.name), &default, &values_cell(setting.kind), meaning]);
}

fn write_row(out: &mut String, cells: [&str; 4]) {
    let line = cells.join(" | ");
    writeln!(out, "| {line} |").expect("writing to a string can't fail");
}

fn default_cell(default: Option<&str>) -> String {
    match default {
        None => "unset".to_owned(),
        Some("") => "empty".to_owned(),
        Some(value) if UNLIMITED.contains(&value) => "unlimited".to_owned(),
        Some(value) => code(value),
    }
}

/// Unlike an error message, the table omits bounds that only restate the size of the type.
fn values_cell(kind: Kind) -> String {
    match kind {
        Kind::Int(i32::MIN, i32::MAX) | Kind::Long(i64::MIN, i64::MAX) => "integer".to_owned(),
        Kind::Int(min, i32::MAX) => format!("≥{min}"),
        Kind::Long(min, i64::MAX) => format!("≥{min}"),
        Kind::Int(1, 1) => "1 if standalone".to_owned(),
        Kind::Boolean => "boolean".to_owned(),
        Kind::OneOf(words) => code_list(words),
        Kind::AnyOf(words) => format!("list of {}", code_list(words)),
        Kind::List => "list".to_owned(),
        Kind::Password => "secret".to_owned(),
        _ => kind.to_string(),
    }
}

/// Refers to the topic config where the page would otherwise repeat its description.
fn meaning_cell(setting: &Setting) -> String {
    let topic_config = TOPIC.iter().find(|config| {
        let is_synonym = config.synonyms.iter().any(|synonym| synonym.name == setting.name);
        is_synonym && config.text == setting.text
    });
    match topic_config {
        Some(config) => format!("Default for a topic's `{}`.", config.name),
        None => setting.text.to_owned(),
    }
}

fn code_list(words: &[&str]) -> String {
    words.iter().copied().map(code).collect::<Vec<_>>().join(", ")
}

fn code(text: &str) -> String {
    format!("`{text}`")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all_tables() -> String {
        [common_markdown_table(), markdown_table(), tuning_markdown_table()].join("\n")
    }

    #[test]
    fn every_setting_has_its_row() {
        let text = all_tables();
        for setting in SERVER {
            let rows = text.matches(&format!("\n| `{}` | ", setting.name)).count();
            let topic_rows = usize::from(table::topic_setting(setting.name).is_some());
            let cluster_rows = CLUSTER.iter().filter(|other| other.name == setting.name).count();
            assert_eq!(rows, 1 + topic_rows + cluster_rows);
        }
        assert!(!text.contains("internal.segment.bytes"));
        for line in text.lines().filter(|line| line.starts_with('|')) {
            assert_eq!(line.matches('|').count(), 5, "{line}");
        }
    }

    #[test]
    fn every_section_begins_at_a_setting() {
        assert_eq!(SECTIONS[0].0, SERVER[0].name);
        for (first, _) in SECTIONS {
            assert!(table::server(first).is_some(), "{first}");
        }
    }

    #[test]
    fn the_common_settings_and_those_for_tuning_exist() {
        for name in COMMON {
            assert!(table::server(name).is_some(), "{name}");
        }
        for prefix in TUNING_PREFIXES {
            assert!(tuning_markdown_table().contains(&format!("| `{prefix}")), "{prefix}");
        }
    }

    #[test]
    fn only_the_bounds_of_types_are_omitted() {
        let text = all_tables();
        assert!(!text.contains("214748364"));
        assert!(!text.contains("922337203685477580"));
        assert!(text.contains("| `max.connections.per.ip` | unlimited | ≥0 |"));
        assert!(text.contains("| `uringlog.shards` | unset | 1 to 256 |"));
    }
}
