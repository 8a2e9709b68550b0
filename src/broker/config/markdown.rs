//! The settings as tables for docs/configuration.md and docs/dev/tuning.md; a test compares them.
//! Each setting of the server is in one place: among the common ones, in the reference, or among
//! those for tuning. The reference only names a setting that is the same as in Kafka.

use std::fmt::Write;

use super::as_in_kafka::{self, Likeness};
use super::cluster_settings::CLUSTER;
use super::server_settings::SERVER;
use super::table::{self, Setting, TopicSetting};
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

/// The words before the names of a section's settings that are the same as in Kafka.
const LIST_LEAD: &str = "As in Kafka:";

/// The width of the manual's lines.
const LINE_COLUMNS_MAX: usize = 120;

/// A heading of the reference with its settings.
struct Section {
    heading: &'static str,
    /// The table's rows, without its head.
    rows: String,
    /// The items of the list of settings that are the same as in Kafka.
    listed: Vec<String>,
}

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

/// The topic configs, the server's other settings and a cluster's settings, under headings of the
/// third level. Each heading has a Markdown table, and a list of the names that are as in Kafka.
pub fn markdown_table() -> String {
    let mut topics = Section::new("Topic configs");
    for setting in TOPIC.iter().filter(|setting| !setting.is_hidden) {
        topics.add_topic_config(setting);
    }
    let mut sections = vec![topics];
    for setting in SERVER {
        if let Some((_, heading)) = SECTIONS.iter().find(|(first, _)| *first == setting.name) {
            sections.push(Section::new(heading));
        }
        if !COMMON.contains(&setting.name) && !is_for_tuning(setting) {
            let section = sections.last_mut().expect("the topic configs are the first section");
            section.add_setting(setting, &meaning_cell(setting));
        }
    }
    let mut cluster = Section::new("Settings in a cluster");
    for setting in CLUSTER {
        cluster.add_setting(setting, setting.text);
    }
    sections.push(cluster);
    sections.iter().map(Section::to_markdown).collect::<Vec<_>>().join("\n")
}

impl Section {
    fn new(heading: &'static str) -> Section {
        Section { heading, rows: String::new(), listed: Vec::new() }
    }

    fn add_topic_config(&mut self, setting: &TopicSetting) {
        if let Some(likeness) = as_in_kafka::compare_topic_config(setting) {
            self.listed.push(list_item(setting.name, setting.kind, likeness));
            return;
        }
        let names: Vec<_> = setting.synonyms.iter().map(|synonym| synonym.name).collect();
        let default =
            if names.is_empty() { default_cell(setting.default) } else { code_list(&names) };
        let values = values_cell(setting.kind);
        write_row(&mut self.rows, [&code(setting.name), &default, &values, setting.text]);
    }

    fn add_setting(&mut self, setting: &Setting, meaning: &str) {
        match as_in_kafka::compare_setting(setting) {
            Some(likeness) => self.listed.push(list_item(setting.name, setting.kind, likeness)),
            None => write_setting_row(&mut self.rows, setting, meaning),
        }
    }

    fn to_markdown(&self) -> String {
        let mut out = format!("### {}\n", self.heading);
        if !self.rows.is_empty() {
            out.push('\n');
            write_table_head(&mut out);
            out.push_str(&self.rows);
        }
        if !self.listed.is_empty() {
            out.push('\n');
            write_list(&mut out, &self.listed);
        }
        out
    }
}

fn is_for_tuning(setting: &Setting) -> bool {
    TUNING_PREFIXES.iter().any(|prefix| setting.name.starts_with(prefix))
}

fn list_item(name: &str, kind: Kind, likeness: Likeness) -> String {
    match likeness {
        Likeness::Same => code(name),
        Likeness::SameWithMinimum => format!("`{name}` ({})", values_cell(kind)),
    }
}

/// Writes one paragraph, and breaks its lines between the items.
fn write_list(out: &mut String, items: &[String]) {
    let mut line = LIST_LEAD.to_owned();
    for (index, item) in items.iter().enumerate() {
        let punctuation = if index + 1 == items.len() { '.' } else { ',' };
        let longer = format!("{line} {item}{punctuation}");
        if longer.chars().count() <= LINE_COLUMNS_MAX {
            line = longer;
        } else {
            writeln!(out, "{line}").expect("writing to a string can't fail");
            line = format!("{item}{punctuation}");
        }
    }
    writeln!(out, "{line}").expect("writing to a string can't fail");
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
    fn every_setting_has_its_row_or_is_listed() {
        let text = all_tables();
        let lists: String = text.split("\n\n").filter(|part| part.starts_with(LIST_LEAD)).collect();
        for setting in SERVER {
            let rows = text.matches(&format!("\n| `{}` | ", setting.name)).count();
            let topic_rows = usize::from(table::topic_setting(setting.name).is_some());
            let cluster_rows = CLUSTER.iter().filter(|other| other.name == setting.name).count();
            let listed = lists.matches(&code(setting.name)).count();
            assert_eq!(rows + listed, 1 + topic_rows + cluster_rows, "{}", setting.name);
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
        assert!(text.contains("| `max.connection.creation.rate` | unlimited | ≥0 |"));
        assert!(text.contains("`log.roll.ms` (≥1),"));
        assert!(text.contains("| `uringlog.shards` | unset | 1 to 256 |"));
    }
}
