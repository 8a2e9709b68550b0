//! Messages about a bucket's records that are newer than a directory: the warnings of `restore`
//! and `remote claim`, and the report of `remote take-over`.

use std::fmt::Display;
use std::path::Path;

use serde_json::{Value, json};

use crate::broker::files::remote::location;
use crate::bucket::{Bucket, Location};
use crate::config::ServerConfig;
use crate::inspect::remote::takeover::{Aborted, AbsentTopic, Survey, TakenOver, Takeover, survey};
use crate::inspect::words::plural;
use crate::internals::shell::shell_word;

const OLD_STATE_WARNING: &str = "Consumer offsets are still the backup's, so groups read these \
    records again. So are the topics' configs, whose retention applies to these records too.";

/// The result of comparing a directory with its bucket.
#[derive(Default)]
pub(super) struct Advice {
    /// The records that the directory lacks, in all topics; `None` if they were not counted.
    pub newer_records: Option<u64>,
    pub warnings: Vec<String>,
}

impl Advice {
    /// Compares a restored directory with the bucket that it names, if it names one.
    pub fn after_restore(
        directory: &Path,
        config_file: Option<&Path>,
        config: Option<&ServerConfig>,
    ) -> Advice {
        let Some(location) = location(directory) else { return Advice::default() };
        let opened = match config {
            Some(config) => config.open_bucket(&location),
            None => Bucket::open(&location),
        };
        match opened {
            Ok(bucket) => Advice::new(directory, config_file, &bucket),
            Err(error) => Advice::uncounted(&location, &command(directory, config_file), &error),
        }
    }

    /// Compares a directory with `bucket`. The command's own work is done by now, so a failure is
    /// only a warning.
    pub fn new(directory: &Path, config_file: Option<&Path>, bucket: &Bucket) -> Advice {
        let command = command(directory, config_file);
        match survey(directory, bucket) {
            Ok(survey) => {
                let absent_records: u64 =
                    survey.absent_topics.iter().map(|topic| topic.records).sum();
                Advice {
                    newer_records: Some(survey.records + absent_records),
                    warnings: warnings(&survey, bucket.location(), &command),
                }
            }
            Err(error) => Advice::uncounted(bucket.location(), &command, &error),
        }
    }

    fn uncounted(location: &Location, command: &str, error: &dyn Display) -> Advice {
        let warning = format!(
            "cannot count the records in {location} that are newer than the backup: {error}. On a \
             standalone server, `{command}` takes them over before their offsets are used again"
        );
        Advice { newer_records: None, warnings: vec![warning] }
    }
}

fn command(directory: &Path, config_file: Option<&Path>) -> String {
    let word = |path: &Path| shell_word(&path.to_string_lossy());
    let option = config_file.map(|file| format!(" --config {}", word(file)));
    format!("uringlog remote take-over {}{}", word(directory), option.unwrap_or_default())
}

fn warnings(survey: &Survey, location: &Location, command: &str) -> Vec<String> {
    let condition = if survey.is_member {
        "A cluster's broker cannot take them over. After `uringlog cluster leave`, and"
    } else {
        "With the server stopped, and"
    };
    let mut lines = Vec::new();
    if 0 < survey.records {
        lines.push(format!(
            "{location} has {} newer than the backup, in {}. New records would get their offsets. \
             {condition} before any are written, run `{command}` to keep them",
            plural(survey.records, "record"),
            plural(survey.partitions, "partition"),
        ));
    }
    for AbsentTopic { name, records, is_name_taken } in &survey.absent_topics {
        let step = if *is_name_taken {
            "once you have deleted the directory's other topic of that name"
        } else {
            "unless it was deleted on purpose"
        };
        lines.push(format!(
            "{location} has {} of a topic {name} that is newer than the backup. {condition} \
             {step}, run `{command} --topic {name}` to keep them",
            plural(*records, "record"),
        ));
    }
    lines.extend(survey.faults.iter().cloned());
    lines
}

pub(super) fn lines(report: &Takeover) -> Vec<String> {
    let mut lines = Vec::new();
    for TakenOver { partition, records, log_start, log_end, aborted, notes, .. } in
        &report.partitions
    {
        lines.push(format!(
            "{partition}: took over {}; the log has the offsets {log_start} to before {log_end}",
            plural(*records, "record")
        ));
        lines.extend(aborted.iter().map(|transaction| format!("{partition}: {transaction}")));
        lines.extend(notes.iter().map(|note| format!("{partition}: {note}")));
    }
    lines.extend(report.notes.iter().cloned());
    lines.extend(report.faults.iter().cloned());
    lines.push(format!(
        "took over {} in {}",
        plural(records(report), "record"),
        plural(report.partitions.len(), "partition")
    ));
    if !report.partitions.is_empty() {
        lines.push(OLD_STATE_WARNING.to_owned());
    }
    lines
}

pub(super) fn json(report: &Takeover) -> Value {
    let warnings: &[&str] = if report.partitions.is_empty() { &[] } else { &[OLD_STATE_WARNING] };
    json!({
        "warnings": warnings,
        "records": records(report),
        "partitions": report.partitions.iter().map(partition_json).collect::<Vec<_>>(),
        "notes": report.notes,
        "faults": report.faults,
    })
}

fn partition_json(report: &TakenOver) -> Value {
    let aborted = report.aborted.iter().map(|Aborted { producer_id, first_offset }| {
        json!({"producer_id": producer_id.0, "first_offset": first_offset.0})
    });
    json!({
        "partition": report.partition,
        "records": report.records,
        "log_start": report.log_start.0,
        "log_end": report.log_end.0,
        "leader_epoch": report.leader_epoch.0,
        "aborted": aborted.collect::<Vec<_>>(),
        "notes": report.notes,
    })
}

fn records(report: &Takeover) -> u64 {
    report.partitions.iter().map(|partition| partition.records).sum()
}
