//! The arguments of `uringlog remote`.

use std::path::PathBuf;

use clap::{Args, Subcommand};

use super::clients::parse_topic;
use crate::format::names::TopicName;
use crate::format::remote::{ObjectName, SegmentId};

/// `uringlog remote`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Remote {
    /// Make a restored or copied directory the owner of its bucket.
    ///
    /// Only the owner uploads and deletes objects. The previous owner then only reads, so claim the
    /// bucket only if that server is gone for good. The directory's server may be running. After a
    /// restore from backups that were copied without their tiered prefix, --remote is required.
    Claim(Target),
    /// Add the bucket's records that are newer than a restored backup to their partitions.
    ///
    /// Run this on a standalone server's directory before the server takes new records, which would
    /// get the same offsets. The records stay in the bucket. The command writes there only to
    /// rebuild a lost manifest or index, which needs a claim. It aborts the transactions whose
    /// markers the bucket lacks. Consumer offsets and topic configs stay those of the backup. The
    /// exit status is 1 if a partition cannot be taken over.
    #[command(alias = "takeover")]
    TakeOver {
        /// The directory and its bucket.
        #[command(flatten)]
        target: Target,
        /// Also bring back this topic, which the directory lacks, with unlimited retention; may be
        /// repeated.
        #[arg(long, short, value_name = "NAME", value_parser = parse_topic, value_delimiter = ',')]
        topic: Vec<TopicName>,
        /// Take a partition over even if that gives up records on the disk that the bucket lacks.
        #[arg(long)]
        accept_loss: bool,
    },
    /// Bring the records that are only in the bucket back to the disk.
    ///
    /// Stop the server first. The command checks the free space, never changes the bucket, and can
    /// be run again after an interruption. On a standalone server it also switches the topics'
    /// tiering off, so that Apache Kafka can serve the directory.
    Download {
        /// The directory and its bucket.
        #[command(flatten)]
        target: Target,
        /// Download only this topic; may be repeated [default: all].
        #[arg(long, short, value_name = "NAME", value_parser = parse_topic, value_delimiter = ',')]
        topic: Vec<TopicName>,
        /// Show no progress.
        #[arg(short, long, alias = "no-progress")]
        quiet: bool,
    },
    /// Rebuild damaged or missing catalogs, indexes and manifests from the bucket.
    ///
    /// Stop the server first. The command also copies the objects of an imported folder to its new
    /// topic. It deletes no object, writes to the bucket only if the directory owns it, and keeps
    /// each old catalog under another name. The exit status is 1 if a fault remains.
    Repair {
        /// The directory and its bucket.
        #[command(flatten)]
        target: Target,
        /// Repair only this topic; may be repeated [default: all].
        #[arg(long, short, value_name = "NAME", value_parser = parse_topic, value_delimiter = ',')]
        topic: Vec<TopicName>,
        /// Give up the records of the .log objects that are missing or damaged. Consumers then skip
        /// their offsets.
        #[arg(long)]
        accept_loss: bool,
        /// Download every segment that is only in the bucket, to find damage that the bucket's
        /// listing does not show.
        #[arg(long)]
        recheck: bool,
        /// Take this object's segment where the bucket has two histories; may be repeated.
        #[arg(long, value_name = "KEY", value_parser = parse_key)]
        prefer: Vec<SegmentId>,
    },
}

/// The arguments that these commands share.
#[derive(Clone, PartialEq, Debug, Args)]
pub struct Target {
    /// The server's data directory.
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    /// The bucket, as s3://BUCKET/PREFIX [default: the one that the directory last used].
    #[arg(long, alias = "bucket", value_name = "URL")]
    pub remote: Option<PathBuf>,
    /// The server's configuration file, for the bucket's endpoint and keys.
    #[arg(long, value_name = "FILE", env = "URINGLOG_CONFIG")]
    pub config: Option<PathBuf>,
    /// Print the result as JSON.
    #[arg(long)]
    pub json: bool,
}

fn parse_key(text: &str) -> Result<SegmentId, &'static str> {
    let file_name = text.trim().rsplit('/').next();
    match file_name.and_then(ObjectName::parse) {
        Some(object) => Ok(object.id),
        None => Err("write the key of a segment's object, which ends in OFFSET-ID.log"),
    }
}
