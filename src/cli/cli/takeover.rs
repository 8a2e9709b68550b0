//! The words about a bucket's records that are newer than a directory: the warnings of `restore`
//! and `remote claim`, and the report of `remote take-over`.

use std::fmt::Display;
use std::path::Path;

use serde_json::{Value, json};

use crate::broker::files::remote::location;
use crate::bucket::{Bucket, Location};
use crate::config::ServerConfig;
use crate::coordinator::group::beyond_end::shell_word;
use crate::inspect::remote::takeover::{Aborted, AbsentTopic, Survey, TakenOver, Takeover, survey};
use crate::inspect::words::plural;

const STILL_THE_BACKUPS: &str = "Consumer offsets are still the backup's, so groups read these \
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

    /// The command's own work is done by now, so a failure is only a warning.
    pub fn new(directory: &Path, config_file: Option<&Path>, bucket: &Bucket) -> Advice {
        let command = command(directory, config_file);
        match survey(directory, bucket) {
            Ok(survey) => {
                let of_absent: u64 = survey.absent_topics.iter().map(|topic| topic.records).sum();
                Advice {
                    newer_records: Some(survey.records + of_absent),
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
    let condition = match survey.is_member {
        true => "A cluster's broker cannot take them over. After `uringlog cluster leave`, and",
        false => "With the server stopped, and",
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
        let step = match is_name_taken {
            true => "once you have deleted the directory's other topic of that name",
            false => "unless it was deleted on purpose",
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

pub(super) fn lines(done: &Takeover) -> Vec<String> {
    let mut lines = Vec::new();
    for TakenOver { partition, records, log_start, log_end, aborted, notes, .. } in &done.partitions
    {
        lines.push(format!(
            "{partition}: took over {}; the log has the offsets {log_start} to before {log_end}",
            plural(*records, "record")
        ));
        lines.extend(aborted.iter().map(|transaction| format!("{partition}: {transaction}")));
        lines.extend(notes.iter().map(|note| format!("{partition}: {note}")));
    }
    lines.extend(done.notes.iter().cloned());
    lines.extend(done.faults.iter().cloned());
    lines.push(format!(
        "took over {} in {}",
        plural(records(done), "record"),
        plural(done.partitions.len(), "partition")
    ));
    if !done.partitions.is_empty() {
        lines.push(STILL_THE_BACKUPS.to_owned());
    }
    lines
}

pub(super) fn json(done: &Takeover) -> Value {
    let warnings: &[&str] = if done.partitions.is_empty() { &[] } else { &[STILL_THE_BACKUPS] };
    json!({
        "warnings": warnings,
        "records": records(done),
        "partitions": Vec::from_iter(done.partitions.iter().map(partition_json)),
        "notes": done.notes,
        "faults": done.faults,
    })
}

fn partition_json(done: &TakenOver) -> Value {
    let aborted = done.aborted.iter().map(|Aborted { producer_id, first_offset }| {
        json!({"producer_id": producer_id.0, "first_offset": first_offset.0})
    });
    json!({
        "partition": done.partition,
        "records": done.records,
        "log_start": done.log_start.0,
        "log_end": done.log_end.0,
        "leader_epoch": done.leader_epoch.0,
        "aborted": Vec::from_iter(aborted),
        "notes": done.notes,
    })
}

fn records(done: &Takeover) -> u64 {
    done.partitions.iter().map(|partition| partition.records).sum()
}
