//! `uringlog explain`'s arguments.

use std::path::PathBuf;

use clap::Args;

use super::ExplainOptions;
use crate::config::without_unit;
use crate::inspect::words::parse_pair;
use crate::query::time::{self, When};

/// `uringlog explain`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Explain {
    /// A partition's directory, a file in that directory, or a data directory.
    #[arg(value_name = "DIR|FILE")]
    pub path: PathBuf,
    /// Show how this offset is looked up.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i64).range(0..))]
    pub offset: Option<i64>,
    /// Show how the first record at or after this time is looked up: a date such as
    /// 2026-11-30T14:00, an age such as 15m, or ms since 1970.
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub timestamp: Option<When>,
    /// A topic config that overrides the directory's metadata. May be repeated.
    #[arg(long, value_name = "NAME=VALUE", value_parser = parse_config)]
    pub config: Vec<(String, String)>,
    /// Explain as if it were this time, in the forms of --timestamp [default: now].
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    pub now: Option<When>,
}

impl Explain {
    /// Converts the arguments to the options of the tool.
    pub fn options(&self) -> ExplainOptions {
        let now = self.now.unwrap_or(When::Ago(0)).ms(time::now_ms());
        ExplainOptions {
            path: self.path.clone(),
            offset: self.offset,
            timestamp: self.timestamp.map(|when| when.ms(now)),
            configs: self.config.iter().cloned().collect(),
            now,
        }
    }
}

/// Parses a time for clap. A bare number is taken as ms since 1970.
fn parse_time(text: &str) -> Result<When, String> {
    match text.parse() {
        Ok(ms @ 0..) => Ok(When::At(ms)),
        _ => text.parse::<When>().map_err(|error| error.to_string()),
    }
}

/// Parses `NAME=VALUE` for clap, and converts a value with a unit to a plain number.
fn parse_config(text: &str) -> Result<(String, String), String> {
    let (name, value) = parse_pair(text)?;
    let plain_value = without_unit(&name, &value).map_err(|error| error.to_string())?;
    Ok((name, plain_value))
}
