//! The arguments of `uringlog backup` and `uringlog restore`.

use std::path::PathBuf;

use clap::Args;

use crate::config::parse_size;

/// `uringlog backup`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Backup {
    /// Data directory of a server that runs, was stopped or was killed.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// The backup: a new or empty directory, or an earlier backup of the same cluster.
    #[arg(value_name = "DEST")]
    pub dest: PathBuf,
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
    /// Show no progress.
    #[arg(short, long, alias = "no-progress")]
    pub quiet: bool,
    /// Print the summary as JSON.
    #[arg(long)]
    pub json: bool,
}

/// `uringlog restore`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Restore {
    /// A directory that `uringlog backup` has made. It is only read.
    #[arg(value_name = "BACKUP")]
    pub backup: PathBuf,
    /// The new data directory: absent or empty.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// Copy a backup that fails its checks, and name the damage in warnings.
    #[arg(long)]
    pub allow_damage: bool,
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
