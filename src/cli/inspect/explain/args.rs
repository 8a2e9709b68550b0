//! `uringlog explain`'s arguments.

use std::path::PathBuf;

use clap::Args;

use super::ExplainOptions;
use crate::config::without_unit;
use crate::inspect::words::parse_pair;
use crate::query::time;

/// `uringlog explain`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Explain {
    /// A partition's directory, a file in that directory, or a data directory.
    #[arg(value_name = "DIR|FILE")]
    pub path: PathBuf,
    /// Show how this offset is looked up.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub offset: Option<i64>,
    /// Show how the first record at or after this time is looked up, in ms since 1970.
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(i64).range(0..))]
    pub timestamp: Option<i64>,
    /// A topic config that overrides the directory's metadata. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_config)]
    pub config: Vec<(String, String)>,
    /// Explain as if it were this time, in ms since 1970 [default: now].
    #[arg(long, value_name = "MS", value_parser = clap::value_parser!(i64).range(0..))]
    pub now: Option<i64>,
}

impl Explain {
    /// What is to be done.
    pub fn options(&self) -> ExplainOptions {
        ExplainOptions {
            path: self.path.clone(),
            offset: self.offset,
            timestamp: self.timestamp,
            configs: self.config.iter().cloned().collect(),
            now: self.now.unwrap_or(time::now_ms()),
        }
    }
}

fn parse_config(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_pair(text)?;
    without_unit(&name, &value).map(|plain| (name, plain))
}
