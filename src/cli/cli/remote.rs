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
use crate::coordinator::group::beyond_end::shell_word;
use crate::format::names::TopicName;
use crate::format::properties;
use crate::inspect::places::root_of;
use crate::inspect::remote::takeover::{TakeoverOptions, take_over};
use crate::inspect::remote::{
    DownloadOptions, Downloaded, RemoteError, RepairOptions, Repaired, download, repair,
};
use crate::inspect::words::plural;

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
        json["remote"] = json!(bucket.map(|it| it.location().to_string()));
        backup::print(out, &if *is_json { format!("{json:#}") } else { lines.join("\n") });
    };
    match command.clone() {
        Remote::Claim(_) => {
            let bucket = bucket.ok_or_else(|| RemoteError::NoBucket.to_string())?;
            let line = claim_prefix(target, bucket)?;
            let advice = Advice::new(dir, target.config.as_deref(), bucket);
            advice.warnings.iter().for_each(|line| output::say(&format!("warning: {line}")));
            let Advice { newer_records, warnings } = advice;
            let json =
                json!({"message": line, "newer_records": newer_records, "warnings": warnings});
            show(vec![line], json);
        }
        Remote::TakeOver { topic: topics, accept_loss: accepts_loss, .. } => {
            let bucket = bucket.ok_or_else(|| RemoteError::NoBucket.to_string())?;
            let options = TakeoverOptions { directory, bucket, config, topics, accepts_loss };
            let done = take_over(&options).map_err(|error| error.to_string())?;
            show(takeover::lines(&done), takeover::json(&done));
            if !done.faults.is_empty() {
                return Err("some records are not taken over; see above".to_owned());
            }
        }
        Remote::Download { topic: topics, quiet, .. } => {
            let options =
                DownloadOptions { directory, bucket, config, topics, shows_progress: !quiet };
            let done = download(&options).map_err(|it| it.to_string())?;
            done.warnings.iter().for_each(|it| output::say(&format!("warning: {it}")));
            show(download_lines(dir, &done), download_json(&done));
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
            let done = repair(&options).map_err(|it| it.to_string())?;
            let partitions = Vec::from_iter(done.iter().map(repair_json));
            show(repair_lines(&done), json!({"partitions": partitions}));
            if accept_loss && !recheck && done.iter().all(Repaired::is_uneventful) {
                output::say("the listing shows no fault; --recheck also downloads every object");
            }
            if let count @ 1.. = done.iter().filter(|it| !it.faults.is_empty()).count() {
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

/// The bucket that `verify` is to check, if it is to check one.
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
    // Nobody listens, so the server's address must not stand in the way.
    sources.flags.push(("--listen", "127.0.0.1:0".to_owned()));
    ServerConfig::load(&sources).map_err(|it| it.to_string())
}

/// The bucket that the option names, or else the one of the directory and the settings.
fn open_bucket(
    root: &Path,
    url: Option<&Path>,
    config: &ServerConfig,
) -> Result<Option<Bucket>, String> {
    // The option is checked here because clap would repeat a refused URL, which may hold keys.
    let location = match url.map(Location::of).transpose().map_err(|it| it.to_string())? {
        Some(None) => return Err("write --remote as s3://BUCKET/PREFIX".to_owned()),
        Some(named) => named,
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
    location.map(|it| config.open_bucket(&it)).transpose().map_err(|it| it.to_string())
}

fn download_lines(directory: &Path, done: &Downloaded) -> Vec<String> {
    let mut lines = vec![format!(
        "{}: downloaded {} of {}, {}",
        directory.display(),
        plural(done.segments, "segment"),
        plural(done.partitions, "partition"),
        backup::bytes(done.bytes),
    )];
    if !done.switched_off.is_empty() {
        lines.push(format!("tiering is now off for {}", names(&done.switched_off).join(", ")));
        lines.push("a topic's objects stay until you set remote.log.delete.on.disable=true".into());
    }
    let tiered = names(&done.still_tiered).join(", ");
    lines.push(match (done.is_ready_for_kafka, tiered.is_empty() || !done.is_member) {
        (true, _) => "all records are on the disk, and Apache Kafka can serve them".to_owned(),
        (false, true) => {
            "Apache Kafka refuses the directory until all topics are downloaded".into()
        }
        (false, false) => format!(
            "Apache Kafka refuses topics that are still tiered: {tiered}\nOnly after EVERY replica \
             of a topic has downloaded it, switch its tiering off:\n  uringlog topic alter TOPIC \
             -c remote.storage.enable=false -c remote.log.delete.on.disable=true"
        ),
    });
    lines
}

fn download_json(done: &Downloaded) -> Value {
    json!({
        "partitions": done.partitions,
        "segments": done.segments,
        "bytes": done.bytes,
        "switched_off": names(&done.switched_off),
        "still_tiered": names(&done.still_tiered),
        "ready_for_kafka": done.is_ready_for_kafka,
        "warnings": done.warnings,
    })
}

fn repair_lines(done: &[Repaired]) -> Vec<String> {
    let mut lines = Vec::new();
    for Repaired { partition, changes, faults, notes, .. } in done {
        lines.extend(changes.iter().map(|it| format!("{partition}: {it}")));
        lines.extend(faults.iter().map(|it| format!("{partition}: not repaired: {it}")));
        lines.extend(notes.iter().map(|note| format!("{partition}: {note}")));
    }
    lines.push(format!(
        "{}: {} changed, {} with losses",
        plural(done.len(), "tiered partition"),
        done.iter().filter(|it| !it.changes.is_empty()).count(),
        done.iter().filter(|it| !it.lost.is_empty()).count(),
    ));
    lines
}

fn repair_json(done: &Repaired) -> Value {
    let lost = done.lost.iter().map(|it| json!({"from_offset": it.start.0, "to_offset": it.end.0}));
    json!({
        "partition": done.partition,
        "changes": done.changes,
        "lost": Vec::from_iter(lost),
        "notes": done.notes,
        "faults": done.faults,
    })
}

fn names(topics: &[TopicName]) -> Vec<&str> {
    topics.iter().map(TopicName::as_str).collect()
}
