//! The `uringlog remote` commands: find the bucket, and print the result.

use std::io::Write;
use std::path::Path;

use serde_json::{Value, json};

use super::args::Verify;
use super::args::remote::{Remote, Target};
use super::args::serve::sources_of_environment;
use super::takeover::{self, Advice};
use super::{backup, output};
use crate::broker::files::remote::{claim, copied_backups, location};
use crate::bucket::{Bucket, Location};
use crate::config::ServerConfig;
use crate::format::names::TopicName;
use crate::format::properties;
use crate::inspect::places::root_of;
use crate::inspect::remote::takeover::{TakeoverOptions, take_over};
use crate::inspect::remote::{
    DownloadOptions, Downloaded, RemoteError, RepairOptions, Repaired, download, repair,
};
use crate::inspect::words::plural;
use crate::internals::shell::shell_word;

/// Runs the command.
///
/// # Errors
/// One line with the cause and the remedy.
pub fn run(command: &Remote, out: &mut impl Write) -> Result<(), String> {
    let (Remote::Claim(target)
    | Remote::Download { target, .. }
    | Remote::Repair { target, .. }
    | Remote::TakeOver { target, .. }) = command;
    let Target { dir, remote, config, json: is_json } = target;
    let config = &load_config(config.as_deref())?;
    let bucket = open_bucket(dir, remote.as_deref(), config)?;
    let directory = dir.clone();
    let bucket = bucket.as_ref();
    let mut show = |lines: Vec<String>, mut json: Value| {
        json["directory"] = json!(dir.to_string_lossy());
        json["remote"] = json!(bucket.map(|bucket| bucket.location().to_string()));
        let text = if *is_json { format!("{json:#}") } else { lines.join("\n") };
        backup::print(out, &text);
    };
    match command.clone() {
        Remote::Claim(_) => {
            let bucket = bucket.ok_or_else(|| RemoteError::NoBucket.to_string())?;
            let line = claim_prefix(target, bucket)?;
            let advice = Advice::new(dir, target.config.as_deref(), bucket);
            for warning in &advice.warnings {
                output::say(&format!("warning: {warning}"));
            }
            let Advice { newer_records, warnings } = advice;
            let json =
                json!({"message": line, "newer_records": newer_records, "warnings": warnings});
            show(vec![line], json);
        }
        Remote::TakeOver { topic: topics, accept_loss: accepts_loss, .. } => {
            let bucket = bucket.ok_or_else(|| RemoteError::NoBucket.to_string())?;
            let options = TakeoverOptions { directory, bucket, config, topics, accepts_loss };
            let report = take_over(&options).map_err(|error| error.to_string())?;
            show(takeover::lines(&report), takeover::json(&report));
            if !report.faults.is_empty() {
                return Err("some records are not taken over; see above".to_owned());
            }
        }
        Remote::Download { topic: topics, quiet, .. } => {
            let options =
                DownloadOptions { directory, bucket, config, topics, shows_progress: !quiet };
            let report = download(&options).map_err(|error| error.to_string())?;
            for warning in &report.warnings {
                output::say(&format!("warning: {warning}"));
            }
            show(download_lines(dir, &report), download_json(&report));
        }
        Remote::Repair { topic, accept_loss, recheck, prefer, .. } => {
            let options = RepairOptions {
                directory,
                bucket,
                config,
                topics: topic,
                preferred: prefer,
                accepts_loss: accept_loss,
                rechecks: recheck,
            };
            let report = repair(&options).map_err(|error| error.to_string())?;
            let partitions: Vec<_> = report.iter().map(repair_json).collect();
            show(repair_lines(&report), json!({"partitions": partitions}));
            if accept_loss && !recheck && report.iter().all(Repaired::is_uneventful) {
                output::say("the listing shows no fault; --recheck also downloads every object");
            }
            let count = report.iter().filter(|partition| !partition.faults.is_empty()).count();
            if count > 0 {
                return Err(format!("faults remain in {}; see above", plural(count, "partition")));
            }
        }
    }
    Ok(())
}

fn claim_prefix(target: &Target, bucket: &Bucket) -> Result<String, String> {
    if target.remote.is_none()
        && let Some(refusal) = why_claim_needs_remote(&target.dir, target.config.as_deref())
    {
        return Err(refusal);
    }
    claim(&target.dir, bucket).map_err(|error| error.to_string())
}

/// Explains why a claim has to name its prefix, if the directory comes from copied backups.
pub(super) fn why_claim_needs_remote(root: &Path, config_file: Option<&Path>) -> Option<String> {
    let backups = copied_backups(root)?;
    let tiered = location(root)?.to_string();
    let word = |path: &Path| shell_word(&path.to_string_lossy());
    let option = config_file.map(|file| format!(" --config {}", word(file)));
    Some(format!(
        "{} comes from a copy of backups in {}, and no copy of their tiered prefix was found, so a \
         claim must name its prefix. To take {tiered} from its server, which then only reads, run \
         `uringlog remote claim {} --remote {}{}`. To leave that server alone, copy the prefix and \
         name the copy",
        root.display(),
        backups.escape_debug(),
        word(root),
        shell_word(&tiered),
        option.unwrap_or_default(),
    ))
}

/// Opens the bucket that `verify --remote` checks. Returns `None` without that option.
pub(super) fn bucket_to_verify(verify: &Verify) -> Result<Option<Bucket>, String> {
    let Verify { remote: Some(url), directory, config, .. } = verify else { return Ok(None) };
    let is_root = directory.join(properties::FILE_NAME).exists();
    let root = if is_root { directory.clone() } else { root_of(directory) };
    let bucket = open_bucket(&root, url.as_deref(), &load_config(config.as_deref())?)?;
    bucket.map(Some).ok_or_else(|| RemoteError::NoBucket.to_string())
}

/// The settings that a server would have with this file in this environment.
fn load_config(file: Option<&Path>) -> Result<ServerConfig, String> {
    let mut sources = sources_of_environment();
    sources.file = file.map(Path::to_owned).or(sources.file);
    // No listener is opened, so the server's listen address must not make the load fail.
    sources.flags.push(("--listen", "127.0.0.1:0".to_owned()));
    ServerConfig::load(&sources).map_err(|error| error.to_string())
}

/// Opens the bucket that `--remote` names. Without that option, it opens the bucket that the
/// directory last used or that the settings name; the two must not differ.
fn open_bucket(
    root: &Path,
    url: Option<&Path>,
    config: &ServerConfig,
) -> Result<Option<Bucket>, String> {
    // The option is checked here because clap would repeat a refused URL, which may hold keys.
    let location = match url {
        Some(url) => match Location::of(url).map_err(|error| error.to_string())? {
            Some(location) => Some(location),
            None => return Err("write --remote as s3://BUCKET/PREFIX".to_owned()),
        },
        None => match (location(root), config.remote()) {
            (Some(used), Some(set)) if used != set => {
                return Err(format!(
                    "the directory last used {used}, but the settings name {set}; choose one with \
                     --remote"
                ));
            }
            (used, set) => used.or(set),
        },
    };
    let Some(location) = location else { return Ok(None) };
    let bucket = config.open_bucket(&location).map_err(|error| error.to_string())?;
    Ok(Some(bucket))
}

fn download_lines(directory: &Path, report: &Downloaded) -> Vec<String> {
    let mut lines = vec![format!(
        "{}: downloaded {} of {}, {}",
        directory.display(),
        plural(report.segments, "segment"),
        plural(report.partitions, "partition"),
        backup::bytes(report.bytes),
    )];
    if !report.switched_off.is_empty() {
        lines.push(format!("tiering is now off for {}", names(&report.switched_off).join(", ")));
        lines.push("a topic's objects stay until you set remote.log.delete.on.disable=true".into());
    }
    let tiered = names(&report.still_tiered).join(", ");
    let readiness = if report.is_ready_for_kafka {
        "all records are on the disk, and Apache Kafka can serve them".to_owned()
    } else if tiered.is_empty() || !report.is_member {
        "Apache Kafka refuses the directory until all topics are downloaded".to_owned()
    } else {
        format!(
            "Apache Kafka refuses topics that are still tiered: {tiered}\nOnly after EVERY replica \
             of a topic has downloaded it, switch its tiering off:\n  uringlog topic alter TOPIC \
             -c remote.storage.enable=false -c remote.log.delete.on.disable=true"
        )
    };
    lines.push(readiness);
    lines
}

fn download_json(report: &Downloaded) -> Value {
    json!({
        "partitions": report.partitions,
        "segments": report.segments,
        "bytes": report.bytes,
        "switched_off": names(&report.switched_off),
        "still_tiered": names(&report.still_tiered),
        "ready_for_kafka": report.is_ready_for_kafka,
        "warnings": report.warnings,
    })
}

fn repair_lines(report: &[Repaired]) -> Vec<String> {
    let mut lines = Vec::new();
    for Repaired { partition, changes, faults, notes, .. } in report {
        lines.extend(changes.iter().map(|change| format!("{partition}: {change}")));
        lines.extend(faults.iter().map(|fault| format!("{partition}: not repaired: {fault}")));
        lines.extend(notes.iter().map(|note| format!("{partition}: {note}")));
    }
    lines.push(format!(
        "{}: {} changed, {} with losses",
        plural(report.len(), "tiered partition"),
        report.iter().filter(|partition| !partition.changes.is_empty()).count(),
        report.iter().filter(|partition| !partition.lost.is_empty()).count(),
    ));
    lines
}

fn repair_json(report: &Repaired) -> Value {
    let lost = report
        .lost
        .iter()
        .map(|range| json!({"from_offset": range.start.0, "to_offset": range.end.0}));
    json!({
        "partition": report.partition,
        "changes": report.changes,
        "lost": lost.collect::<Vec<_>>(),
        "notes": report.notes,
        "faults": report.faults,
    })
}

fn names(topics: &[TopicName]) -> Vec<&str> {
    topics.iter().map(TopicName::as_str).collect()
}
