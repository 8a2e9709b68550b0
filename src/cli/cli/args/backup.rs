//! The arguments of `uringlog backup` and `uringlog restore`.

use std::num::NonZeroUsize;
use std::path::PathBuf;

use clap::Args;

use crate::config::parse_size;

/// `uringlog backup`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Backup {
    /// Data directory of a server that runs, was stopped or was killed.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// A directory or s3://BUCKET/PREFIX. It must be new, empty, or an earlier backup of DIR.
    #[arg(value_name = "DEST")]
    pub dest: PathBuf,
    /// Keep the last N backups in the bucket [default: as in the previous run; at first 1].
    #[arg(long, value_name = "N", alias = "keep-last", value_parser = parse_keep)]
    pub keep: Option<NonZeroUsize>,
    /// The directory for the temporary files of a backup to a bucket [default: TMPDIR, /tmp or
    /// the parent of DIR].
    #[arg(long, value_name = "PATH")]
    pub work_dir: Option<PathBuf>,
    /// Read at most so many bytes a second: 500000, 50MB, 1.5GiB; 0 is no limit.
    #[arg(
        long,
        value_name = "BYTES",
        value_parser = parse_rate,
        aliases = ["throttle", "rate-limit", "limit-rate", "max-rate", "bytes-per-second"]
    )]
    pub rate: Option<u64>,
    /// Verify the files that are already in DEST, and copy damaged files again.
    #[arg(long, aliases = ["checksum", "verify"])]
    pub recheck: bool,
    /// Continue if records are damaged or a partition is offline, and back up the intact data.
    #[arg(long, alias = "keep-going")]
    pub allow_damage: bool,
    /// Replace DEST even if it has records that DIR lacks, which are then lost for good. Implies
    /// --allow-damage. Meant for a single run, never for a scheduled one.
    #[arg(long)]
    pub accept_loss: bool,
    /// A server's configuration file, for the bucket's endpoint and keys.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Show no progress.
    #[arg(short, long, alias = "no-progress")]
    pub quiet: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    pub json: bool,
}

fn parse_keep(text: &str) -> Result<NonZeroUsize, &'static str> {
    text.parse().map_err(|_| "write a number of backups, at least 1")
}

/// `uringlog restore`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Restore {
    /// The directory or s3://BUCKET/PREFIX that `uringlog backup` wrote to. It is only read.
    #[arg(value_name = "BACKUP")]
    pub backup: PathBuf,
    /// The new data directory, which must be absent or empty.
    #[arg(value_name = "DIR", required_unless_present = "list")]
    pub dir: Option<PathBuf>,
    /// List the backups in the bucket, and restore nothing.
    #[arg(long, conflicts_with = "number")]
    pub list: bool,
    /// Restore this backup of the bucket, as numbered by --list [default: the newest].
    #[arg(long = "backup", value_name = "NUMBER")]
    pub number: Option<u64>,
    /// Copy a backup that fails its checks, and name the damage in warnings.
    #[arg(long)]
    pub allow_damage: bool,
    /// A server's configuration file, for the bucket's endpoint and keys.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// Show no progress.
    #[arg(short, long, alias = "no-progress")]
    pub quiet: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    pub json: bool,
}

pub(super) fn parse_rate(text: &str) -> Result<u64, String> {
    let text = text.trim().to_ascii_lowercase();
    parse_size(text.strip_suffix("/s").unwrap_or(&text))
        .ok_or_else(|| "write bytes a second, such as 500000, 50MB or 1.5GiB".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_have_units() {
        let rates = [("7", 7), ("50MB", 50_000_000), ("1.5 KiB/s", 1536), ("2m", 2 << 20)];
        for (text, bytes) in rates {
            assert_eq!(parse_rate(text), Ok(bytes), "{text}");
        }
        for text in ["", "MB", "-1", "1.2.3", "5 Mbit", "99999999999999999G"] {
            assert!(parse_rate(text).is_err(), "{text}");
        }
    }
}
