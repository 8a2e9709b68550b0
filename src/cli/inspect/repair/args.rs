//! `uringlog repair`'s arguments.

use std::path::PathBuf;

use clap::{ArgGroup, Args};

use super::RepairOptions;
use crate::query::time;

/// `uringlog repair`.
#[derive(Clone, PartialEq, Debug, Args)]
#[command(group(ArgGroup::new("place").required(true)))]
pub struct Repair {
    /// A Kafka or uringlog data directory, or the directory of one partition.
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
    /// Where the repaired copy goes.
    #[arg(long, value_name = "NEWDIR", group = "place")]
    pub to: Option<PathBuf>,
    /// Repair the directory itself; each partition is copied to DIR.before-repair first.
    #[arg(long, group = "place")]
    pub in_place: bool,
}

impl Repair {
    /// Converts the arguments to the options of the tool.
    pub fn options(&self) -> RepairOptions {
        RepairOptions {
            directory: self.directory.clone(),
            to: self.to.clone(),
            now: time::now_ms(),
        }
    }
}
