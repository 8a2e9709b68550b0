//! Counts the records that a takeover would add. No log is changed, so a server may be running.

use std::collections::BTreeMap;
use std::path::Path;

use super::bare_logs::Segments;
use super::continuation::{self, Finding};
use super::listing::Listing;
use super::local_log::LocalLog;
use super::origin::Origin;
use crate::broker::files::member;
use crate::bucket::Bucket;
use crate::format::names::TopicName;
use crate::inspect::convert::ConvertError;
use crate::inspect::image;
use crate::inspect::remote::RemoteError;
use crate::tiered::objects::Objects;

/// The records in a bucket that are newer than a directory.
#[derive(Default, Debug)]
pub struct Survey {
    /// The number of such offsets in the directory's topics.
    pub records: u64,
    /// The number of partitions that have them.
    pub partitions: usize,
    /// The topics that the directory lacks, and that had uploads after its backup.
    pub absent_topics: Vec<AbsentTopic>,
    /// One line for each partition whose newer records cannot be counted or taken over.
    pub faults: Vec<String>,
    /// Whether the directory belongs to a broker of a cluster.
    pub is_member: bool,
}

/// A topic that only the bucket has.
#[derive(Debug)]
pub struct AbsentTopic {
    /// Its name.
    pub name: TopicName,
    /// The number of its offsets.
    pub records: u64,
    /// Whether the directory has another topic of that name.
    pub is_name_taken: bool,
}

/// Compares a directory with a bucket.
///
/// # Errors
/// The directory's metadata cannot be read, or the store did not answer.
pub fn survey(root: &Path, bucket: &Bucket) -> Result<Survey, RemoteError> {
    let mut survey = Survey { is_member: member::is_member(root), ..Survey::default() };
    let listing = Listing::read(bucket)?;
    let image = image::read(root).map_err(ConvertError::from)?.image;
    let origin = Origin::read(root);
    let absent = listing.absent_topics(&image);
    let mut absent_records = BTreeMap::<&TopicName, u64>::new();
    let mut newer_topics = Vec::new();
    for name in listing.partitions() {
        let folder = root.join(name.to_string());
        let is_absent = absent.get(&name.topic) == Some(&name.topic_id);
        let is_elsewhere = survey.is_member && !folder.exists();
        let local = match image.topic_by_id(name.topic_id) {
            Some(_) if !is_elsewhere => LocalLog::read(&folder, name),
            None if is_absent && !image.was_deleted(name.topic_id) => Ok(LocalLog::default()),
            Some(_) | None => continue,
        };
        let segments = Segments { objects: Objects { bucket, partition: name }, root };
        match local.and_then(|local| continuation::find(segments, &listing, &local, &origin)) {
            Ok(Finding::Nothing) => {}
            Ok(Finding::Newer(newer)) if is_absent => {
                *absent_records.entry(&name.topic).or_default() += newer.records();
                if origin.backup_time() <= newer.last().uploaded {
                    newer_topics.push(&name.topic);
                }
            }
            Ok(Finding::Newer(newer)) => {
                survey.records += newer.records();
                survey.partitions += 1;
            }
            Ok(Finding::Reused(reused)) => survey.faults.push(format!("{name}: {reused}")),
            Err(error @ RemoteError::Store(_)) => return Err(error),
            Err(error) => survey.faults.push(format!(
                "{name}: cannot count the records that are newer than the backup: {error}. Run \
                 `uringlog remote take-over` before their offsets are used again"
            )),
        }
    }
    newer_topics.dedup();
    survey.absent_topics.extend(newer_topics.into_iter().map(|name| AbsentTopic {
        name: name.clone(),
        records: absent_records[name],
        is_name_taken: image.topic(name.as_str()).is_some(),
    }));
    Ok(survey)
}
