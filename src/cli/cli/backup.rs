//! `uringlog backup` and `uringlog restore`: run the copy, and print its summary.

use std::io::{ErrorKind, Write};
use std::num::NonZeroU64;
use std::path::Path;
use std::time::Instant;

use serde_json::json;

use super::remote::why_claim_needs_remote;
use super::takeover::Advice;
use super::{args, output};
use crate::backup::restore::{self, Listed, RestoreError, RestoreOptions, Restored};
use crate::backup::{self, BackupError, BackupOptions, Dependency, SourceState, Summary};
use crate::config::{Access, Retention, ServerConfig};
use crate::inspect::words::plural;
use crate::internals::shell::shell_word;
use crate::query::time::utc;
use crate::ring::limits;
use crate::units::BrokerId;

/// Takes the backup, and reports on `out`.
///
/// # Errors
/// [`BackupError`].
pub fn run(options: &args::Backup, out: &mut impl Write) -> Result<(), BackupError> {
    limits::raise_nofile();
    let began = Instant::now();
    let summary = backup::run(&BackupOptions {
        directory: options.dir.clone(),
        destination: options.dest.clone(),
        keep: options.keep,
        work_parent: options.work_dir.clone(),
        bytes_per_second: options.rate.and_then(NonZeroU64::new),
        rechecks: options.recheck,
        allows_damage: options.allow_damage,
        accepts_loss: options.accept_loss,
        config: load_config(options.config.as_deref())?,
        shows_progress: !options.quiet,
    })?;
    for warning in &summary.warnings {
        output::say(&format!("warning: {warning}"));
    }
    let seconds = began.elapsed().as_secs_f64();
    let copied = summary.bytes - summary.reused_bytes;
    let text = if options.json {
        let json = json!({
            "destination": options.dest.to_string_lossy(),
            "backup": summary.number,
            "source": summary.state.name(),
            "cluster_broker": summary.member.map(|broker| broker.0),
            "time_ms": summary.time.0,
            "partitions": summary.partitions,
            "bytes": summary.bytes,
            "copied_bytes": copied,
            "cloned_bytes": summary.cloned_bytes,
            "reused_bytes": summary.reused_bytes,
            "remote": summary.tiered.as_ref().and_then(url),
            "seconds": seconds,
            "warnings": summary.warnings,
        });
        format!("{json:#}")
    } else {
        let number = summary.number.map(|number| format!(" {number}")).unwrap_or_default();
        let cloned = match summary.cloned_bytes {
            0 => String::new(),
            count => format!(" ({} as reflinks)", bytes(count)),
        };
        let source = if summary.state == SourceState::ClosedStore { "store" } else { "server" };
        format!(
            "{}: backup{number} of a {} {source}, {}, {}: {} copied{cloned}, {} reused, in \
             {seconds:.1} s{}{}",
            options.dest.display(),
            summary.state.name(),
            plural(summary.partitions, "partition"),
            bytes(summary.bytes),
            bytes(copied),
            bytes(summary.reused_bytes),
            bucket_note(&summary).unwrap_or_default(),
            summary.member.map(member_note).unwrap_or_default(),
        )
    };
    print(out, &text);
    Ok(())
}

/// Restores a backup, and reports on `out`.
///
/// # Errors
/// [`RestoreError`].
pub fn restore(options: &args::Restore, out: &mut impl Write) -> Result<(), RestoreError> {
    let config = load_config(options.config.as_deref())?;
    let directory = match &options.dir {
        Some(directory) if !options.list => directory,
        _ => {
            let backups = restore::backups(&options.backup, config.as_ref())?;
            print(out, &listing(&backups, options.json));
            return Ok(());
        }
    };
    let began = Instant::now();
    let mut restored = restore::run(&RestoreOptions {
        backup: options.backup.clone(),
        number: options.number,
        directory: directory.clone(),
        config: config.clone(),
        allows_damage: options.allow_damage,
        shows_progress: !options.quiet,
    })?;
    let advice = Advice::after_restore(directory, options.config.as_deref(), config.as_ref());
    restored.warnings.extend(advice.warnings);
    restored.warnings.extend(why_claim_needs_remote(directory, options.config.as_deref()));
    for warning in &restored.warnings {
        output::say(&format!("warning: {warning}"));
    }
    let seconds = began.elapsed().as_secs_f64();
    let text = if options.json {
        let json = json!({
            "directory": directory.to_string_lossy(),
            "backup": restored.number,
            "time_ms": restored.time.map(|time| time.0),
            "partitions": restored.partitions,
            "bytes": restored.bytes,
            "retention": restored.settings.retention,
            "access": restored.settings.access,
            "remote": restored.tiered.as_ref().and_then(url),
            "newer_records": advice.newer_records,
            "seconds": seconds,
            "warnings": restored.warnings,
        });
        format!("{json:#}")
    } else {
        let as_of = restored.time.map(|time| format!(", as of {}", utc(time.0)));
        let steps: String = next_steps(&restored).iter().map(|step| format!("\n{step}")).collect();
        format!(
            "{}: restored {}, {}{}, in {seconds:.1} s{steps}",
            directory.display(),
            plural(restored.partitions, "partition"),
            bytes(restored.bytes),
            as_of.unwrap_or_default(),
        )
    };
    print(out, &text);
    Ok(())
}

/// Loads the configuration file, if one is named. `URINGLOG_CONFIG` does not count, because backups
/// may go to another object store than tiered topics.
fn load_config(file: Option<&Path>) -> Result<Option<ServerConfig>, BackupError> {
    if file.is_none() {
        return Ok(None);
    }
    Ok(Some(super::doctor::settings(file, None)?))
}

fn listing(backups: &[Listed], is_json: bool) -> String {
    let object = |backup: &Listed| {
        json!({
            "backup": backup.number,
            "time_ms": backup.time.map(|time| time.0),
            "partitions": backup.partitions,
            "bytes": backup.bytes,
        })
    };
    let line = |backup: &Listed| match backup.time {
        Some(time) => {
            let partitions = plural(backup.partitions, "partition");
            format!(
                "backup {}: {}, {partitions}, {}",
                backup.number,
                utc(time.0),
                bytes(backup.bytes)
            )
        }
        None => format!("backup {}: its file list is damaged", backup.number),
    };
    if is_json {
        format!("{:#}", backups.iter().map(object).collect::<serde_json::Value>())
    } else {
        backups.iter().map(line).collect::<Vec<_>>().join("\n")
    }
}

/// Prints a command's summary. The work is done by now, so a failure to print does not change the
/// exit status.
pub(super) fn print(out: &mut impl Write, text: &str) {
    // A reader that has closed the pipe wants no more output.
    if let Err(error) = writeln!(out, "{text}").and_then(|()| out.flush())
        && error.kind() != ErrorKind::BrokenPipe
    {
        output::say(&format!("warning: finished, but cannot write the summary: {error}"));
    }
}

pub(super) fn bytes(count: u64) -> String {
    output::bytes(i64::try_from(count).unwrap_or(i64::MAX))
}

/// The lines that tell the operator how to serve the restored directory.
fn next_steps(restored: &Restored) -> Vec<String> {
    if restored.is_store {
        return vec![
            "It is a store: a program opens it, or `uringlog serve` takes it over.".into(),
        ];
    }
    let mut lines = Vec::new();
    match restored.settings.retention.as_ref().map(Retention::changes) {
        None => lines.push(
            "The backup does not record its server's settings. Serve it with that server's \
             configuration; all records are kept until retention is set."
                .to_owned(),
        ),
        Some(changes) if changes.is_empty() => {}
        Some(changes) => lines.push(format!("Its server's retention was {}.", changes.join(", "))),
    }
    let settings = &restored.settings;
    if settings.access.iter().chain(&settings.unaccepted).any(Access::is_protected) {
        lines.push("Its server had TLS, logins or ACLs: serve it with the same.".to_owned());
    }
    if restored.is_member {
        lines.push(
            "It has one broker's replicas, and can't join a cluster. `uringlog cluster leave` \
             makes it a standalone server's directory, and names what would be lost."
                .to_owned(),
        );
    }
    if let Some(tiered) = &restored.tiered {
        lines.push(format!(
            "Its tiered topics need their bucket: serve it with --remote {}. It only reads from \
             there until you run `uringlog remote claim` on it, which takes the bucket from the \
             original server. `uringlog verify --remote` checks that the objects are still there.",
            shell_word(url(tiered).as_deref().unwrap_or("s3://BUCKET/PREFIX"))
        ));
    }
    lines
}

fn url(tiered: &Dependency) -> Option<String> {
    tiered.location.as_ref().map(ToString::to_string)
}

/// Names the bucket that the backup depends on, if it has tiered topics.
fn bucket_note(summary: &Summary) -> Option<String> {
    let tiered = summary.tiered.as_ref()?;
    let limit = match summary.number {
        Some(_) => "",
        None => " Deleted records stay there only for uringlog.remote.delete.delay.ms.",
    };
    Some(format!(
        "\nIt depends on {}, which has the older records of the tiered topics.{limit}",
        url(tiered).as_deref().unwrap_or("the server's bucket")
    ))
}

/// Explains the limits of a backup of one broker of a cluster.
fn member_note(broker: BrokerId) -> String {
    format!(
        "\nIt has the replicas of broker {broker}, as far as that had come, and the cluster's \
         topics, users and ACLs.\nIt is no backup of the cluster, and can't join one: a broker \
         that has lost its data starts empty.\nIf the cluster is lost, `uringlog restore` and \
         `uringlog cluster leave` make a standalone server's directory from it."
    )
}
