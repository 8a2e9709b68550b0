//! `uringlog top`.

use std::path::PathBuf;

use clap::builder::RangedU64ValueParser;
use clap::{Args, ValueEnum};

use super::{HostPort, Server};
use crate::monitor::status::ROWS_MAX;
use crate::query::time::Span;
use crate::units::u64_of;

/// `uringlog top`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Top {
    /// The server.
    #[command(flatten)]
    pub server: Server,
    /// The broker's monitoring port, with https:// for TLS [default: as reported by the broker].
    #[arg(long, value_name = "[HOST:]PORT", value_parser = http_address)]
    pub http: Option<HttpAddress>,
    /// File with the monitoring port's token [default: the token in URINGLOG_HTTP_TOKEN, or none].
    #[arg(long, value_name = "FILE", env = "URINGLOG_HTTP_TOKEN_FILE")]
    pub http_token_file: Option<PathBuf>,
    /// Open this consumer group: its lag by partition and member, and the likely cause.
    #[arg(long, short, value_name = "NAME", allow_hyphen_values = true)]
    pub group: Option<String>,
    /// Order of the partitions.
    #[arg(long, value_enum, default_value_t = Sort::Rate)]
    pub sort: Sort,
    /// Maximum number of rows in each table [default: as many as fit the terminal, or 20].
    #[arg(long, value_name = "N",
          value_parser = RangedU64ValueParser::<usize>::new().range(1..=u64_of(ROWS_MAX)))]
    pub limit: Option<usize>,
    /// Refresh interval; the minimum is one second.
    #[arg(long, value_name = "SPAN", default_value = "2s")]
    pub interval: Span,
    /// Print one view and end, as with --json or into a pipe.
    #[arg(long)]
    pub once: bool,
}

/// `--http`.
#[derive(Clone, PartialEq, Debug)]
pub struct HttpAddress {
    /// The host and port.
    pub address: HostPort,
    /// Whether the port uses TLS.
    pub is_https: bool,
}

/// `--sort`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Sort {
    /// The busiest first.
    Rate,
    /// The largest first.
    Size,
}

impl Sort {
    /// Returns the value as it is typed on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Sort::Rate => "rate",
            Sort::Size => "size",
        }
    }
}

/// Parses `[HOST:]PORT`, or a URL as the server prints it or a browser shows it.
fn http_address(text: &str) -> Result<HttpAddress, String> {
    let is_https = text.starts_with("https://");
    let address = text.strip_prefix("https://").or(text.strip_prefix("http://")).unwrap_or(text);
    if address.contains("://") || address.contains('@') {
        return Err("write HOST:PORT or http[s]://HOST:PORT".to_owned());
    }
    let without_path = address.split('/').next().unwrap_or_default();
    let address = HostPort::or_port(without_path).map_err(|error| error.to_string())?;
    Ok(HttpAddress { address, is_https })
}
