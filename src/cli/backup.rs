//! `uringlog backup`: runs the backup, and prints its summary.

use std::io::{self, ErrorKind, Write};
use std::num::NonZeroU64;
use std::time::Instant;

use serde_json::json;

use super::{args, output};
use crate::backup::{self, BackupError, BackupOptions};
use crate::inspect::words::plural;
use crate::ring::limits;
use crate::units::BrokerId;

/// Why the command fails.
#[derive(Debug, thiserror::Error)]
pub enum BackupCommandError {
    /// There is no new backup.
    #[error(transparent)]
    Backup(#[from] BackupError),
    /// The summary can't be written; the backup is complete.
    #[error("backed up, but cannot write the summary: {0}")]
    Output(io::Error),
}

/// Takes the backup, and reports on `out`.
///
/// # Errors
/// [`BackupCommandError`].
pub fn run(options: &args::Backup, out: &mut impl Write) -> Result<(), BackupCommandError> {
    limits::raise_nofile();
    let began = Instant::now();
    let summary = backup::run(&BackupOptions {
        directory: options.dir.clone(),
        destination: options.dest.clone(),
        bytes_per_second: options.rate.and_then(NonZeroU64::new),
        rechecks: options.recheck,
        allows_damage: options.allow_damage,
        shows_progress: !options.quiet,
    })?;
    summary.warnings.iter().for_each(|it| output::say(&format!("warning: {it}")));
    let (seconds, copied) = (began.elapsed().as_secs_f64(), summary.bytes - summary.reused_bytes);
    let text = if options.json {
        let json = json!({
            "destination": options.dest.to_string_lossy(),
            "source": summary.state.name(),
            "cluster_broker": summary.member.map(|it| it.0),
            "time_ms": summary.time.0,
            "partitions": summary.partitions,
            "bytes": summary.bytes,
            "copied_bytes": copied,
            "cloned_bytes": summary.cloned_bytes,
            "reused_bytes": summary.reused_bytes,
            "seconds": seconds,
            "warnings": summary.warnings,
        });
        format!("{json:#}")
    } else {
        let bytes = |count: u64| output::bytes(i64::try_from(count).unwrap_or(i64::MAX));
        let cloned = match summary.cloned_bytes {
            0 => String::new(),
            count => format!(" ({} as reflinks)", bytes(count)),
        };
        format!(
            "{}: backup of a {} server, {}, {}: {} copied{cloned}, {} reused, in {seconds:.1} s{}",
            options.dest.display(),
            summary.state.name(),
            plural(summary.partitions, "partition"),
            bytes(summary.bytes),
            bytes(copied),
            bytes(summary.reused_bytes),
            summary.member.map(scope).unwrap_or_default(),
        )
    };
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        // Whoever read the output has seen enough.
        Err(error) if error.kind() != ErrorKind::BrokenPipe => {
            Err(BackupCommandError::Output(error))
        }
        _ => Ok(()),
    }
}

fn scope(broker: BrokerId) -> String {
    format!(
        "\nIt has the replicas of broker {broker}, as far as that had come, and the cluster's \
         topics, users and ACLs.\nIt is no backup of the cluster, and can't join one: a broker \
         that has lost its data starts empty.\nIf the cluster is lost, `uringlog cluster leave` \
         makes it a standalone server's directory."
    )
}
