//! `uringlog verify`'s arguments.

use std::path::PathBuf;

use clap::Args;

use super::VerifyOptions;
use crate::ring::affinity;

/// `uringlog verify`.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Verify {
    /// A Kafka or uringlog data directory, or the directory of one partition.
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
    /// Segments that are read at the same time [default: the cores that this process may run on].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub threads: Option<u16>,
    /// Also decompress and check the records in every batch.
    #[arg(long)]
    pub deep: bool,
    /// Also download and check the objects of the tiered topics, from s3://BUCKET/PREFIX [default:
    /// the bucket that the directory last used].
    #[arg(long, alias = "bucket", value_name = "URL")]
    pub remote: Option<Option<PathBuf>>,
    /// The server's configuration file, for the endpoint and the keys of --remote.
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// One JSON object a line instead of text.
    #[arg(long)]
    pub json: bool,
}

impl Verify {
    /// Converts the arguments to the options of the tool.
    pub fn options(&self) -> VerifyOptions {
        VerifyOptions {
            directory: self.directory.clone(),
            threads: self.threads.map_or_else(|| affinity::allowed_cores().len(), usize::from),
            is_deep: self.deep,
            json: self.json,
        }
    }
}
