//! Gives each tiered partition a catalog that fits its folder and lists only usable segments.

use std::ops::Range;
use std::path::PathBuf;

use super::directory::{Folder, Stopped};
use super::evidence::Evidence;
use super::losses::{self, Report};
use super::{RANGE_BYTES, READS_MAX, RESTORE_OR_ACCEPT, RemoteError, failed, rebuild, substitutes};
use crate::broker::files::catalog::{self, CatalogFault, StoredCatalog};
use crate::broker::files::directory::{is_of_topic, topic_id_in};
use crate::broker::files::{remote, remote_guard, tiered};
use crate::broker::metadata::image::Topic;
use crate::bucket::{Bucket, Object};
use crate::format::names::TopicName;
use crate::format::remote::{
    CATALOG_NAME, Catalog, CatalogError, OLD_CATALOG_PREFIX, ObjectKind, RemotePartition,
    RemoteSegment, SegmentId, Span,
};
use crate::inspect::words::plural;
use crate::internals::parallel;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::Offset;

/// The options of [`repair`].
pub struct RepairOptions<'a> {
    /// The data directory.
    pub directory: PathBuf,
    /// Its bucket, if one is known.
    pub bucket: Option<&'a Bucket>,
    /// The topics to repair; all if it is empty.
    pub topics: Vec<TopicName>,
    /// The segments that count where the bucket has two histories.
    pub preferred: Vec<SegmentId>,
    /// Whether records may be given up.
    pub accepts_loss: bool,
}

/// The result for one partition.
#[derive(Clone, Default, Debug)]
pub struct Repaired {
    /// The name of its folder.
    pub partition: String,
    /// One line for each change.
    pub changes: Vec<String>,
    /// The offsets that were given up.
    pub lost: Vec<Range<Offset>>,
    /// One line for each fault that remains, with its remedy.
    pub faults: Vec<String>,
}

/// The repair of one partition.
struct Repair<'a> {
    options: &'a RepairOptions<'a>,
    stopped: &'a Stopped,
    folder: &'a Folder,
    topic: &'a Topic,
    name: RemotePartition,
}

/// A listed segment that a server cannot read.
struct Unusable {
    span: Span,
    error: ObjectError,
    is_log_intact: bool,
}

/// Repairs the tiered partitions. A fault in one does not keep the others from their repair.
///
/// # Errors
/// The directory or the store cannot be used.
pub fn repair(options: &RepairOptions<'_>) -> Result<Vec<Repaired>, RemoteError> {
    let (stopped, mut all) = (&Stopped::open(&options.directory)?, Vec::new());
    for folder in &stopped.folders(&options.topics)? {
        let Some(topic) = stopped.image.topic(folder.key.0.as_str()) else { continue };
        let has_catalog = folder.path.join(CATALOG_NAME).exists();
        let is_own = topic_id_in(&folder.path).is_none() || is_of_topic(&folder.path, topic.id);
        if !is_own || !(has_catalog || tiered::switch(&topic.overrides).is_some()) {
            continue;
        }
        let (topic_id, partition) = (topic.id, folder.key.1);
        let name = RemotePartition { topic: topic.name.clone(), topic_id, partition };
        let mut done = Repaired { partition: folder.name.clone(), ..Repaired::default() };
        match (Repair { options, stopped, folder, topic, name }).run(&mut done) {
            Ok(()) => {}
            Err(error @ RemoteError::Store(_)) => return Err(error),
            Err(error) => done.faults.push(error.to_string()),
        }
        all.push(done);
    }
    remote_guard::update(&options.directory)?;
    Ok(all)
}

impl Repair<'_> {
    fn run(&self, done: &mut Repaired) -> Result<(), RemoteError> {
        let found = match catalog::read(&self.folder.path) {
            Ok(None) if !self.lacks_catalog()? => return Ok(()),
            Ok(found) => found.filter(|it| it.catalog.partition.topic_id == self.topic.id),
            Err(CatalogFault::Refused(error @ CatalogError::Newer(_))) => {
                return Err(RemoteError::Refused(error.to_string()));
            }
            Err(CatalogFault::Refused(_)) => None,
            Err(fault @ CatalogFault::Unreadable(_)) => {
                let remedy = "make it readable, or move it away and repair again";
                return Err(RemoteError::Refused(format!("{fault}; {remedy}")));
            }
        };
        let partition = found.as_ref().map_or(&self.name, |it| &it.catalog.partition).clone();
        let objects = self.options.bucket.map(|bucket| Objects { bucket, partition: &partition });
        let listing = self.list(objects)?;
        let start = self.stopped.log_start(self.folder, self.topic.id)?;
        let report = Report::load(self.folder, self.stopped.is_member)?;
        let is_rebuilt = found.is_none();
        let mut stored = match found {
            Some(stored) => stored,
            None => self.rebuild(objects, &listing, start, &report)?,
        };
        stored.catalog.advance_log_start(start);
        let before = stored.catalog.clone();
        if let Some(objects) = objects {
            if self.stopped.is_member {
                substitutes::replace_missing(objects, &listing, &mut stored)?;
            }
            done.faults = self.drop_unusable(objects, &listing, &mut stored)?;
        }
        if !is_rebuilt && stored.catalog == before {
            return Ok(());
        }
        let lost = report.unreported(losses::gaps(&stored));
        if let Some(Range { start, end }) = lost.first().filter(|_| !self.options.accepts_loss) {
            return Err(RemoteError::Refused(format!(
                "the bucket has no intact manifest of this log for the offsets {start} to before \
                 {end}; name the right bucket with --remote, put the objects or the catalog back, \
                 or give those records up with --accept-loss"
            )));
        }
        done.changes = report.add(objects, &stored, &lost)?;
        done.lost = lost;
        done.changes.extend(self.store(&stored)?);
        Ok(())
    }

    fn lacks_catalog(&self) -> Result<bool, RemoteError> {
        let (path, lines) = (&self.folder.path, self.stopped.lines(self.folder));
        let is_empty = catalog::first_base(path).map_err(failed(path))?.is_none();
        Ok((is_empty && !self.stopped.is_member)
            || tiered::remote_records(path, &self.topic.overrides, lines)?.is_some())
    }

    /// A wrong endpoint, or a wrong or forgotten `--remote`, must not pass for a total loss.
    fn list(&self, objects: Option<Objects<'_>>) -> Result<Vec<Object>, RemoteError> {
        let root = self.stopped.root.path();
        let Some(Objects { bucket, partition }) = objects else {
            let had_one =
                remote_guard::exists(root) || self.folder.path.join(CATALOG_NAME).exists();
            return if had_one { Err(RemoteError::NoBucket) } else { Ok(Vec::new()) };
        };
        let listing = bucket.list(&partition.prefix())?;
        match remote::location(root).filter(|it| listing.is_empty() && it != bucket.location()) {
            Some(used) => Err(RemoteError::Refused(format!(
                "{} has no object of this partition, and the directory last used {used}; correct \
                 --remote, or leave it out",
                bucket.location()
            ))),
            None if listing.is_empty() => self.stopped.check_prefix(bucket).map(|()| listing),
            None => Ok(listing),
        }
    }

    fn rebuild(
        &self,
        objects: Option<Objects<'_>>,
        listing: &[Object],
        start: Offset,
        report: &Report<'_>,
    ) -> Result<StoredCatalog, RemoteError> {
        let preferred = &self.options.preferred;
        let evidence = Evidence::collect(self.folder, listing, preferred, self.stopped.is_member)?;
        let chain = match objects {
            Some(objects) => rebuild::chain(objects, listing, &evidence, start, report)?,
            None => Vec::new(),
        };
        Ok(rebuild::catalog(Catalog::new(self.name.clone(), start), &chain, &evidence))
    }

    /// Returns a line for each unusable segment that stays.
    fn drop_unusable(
        &self,
        objects: Objects<'_>,
        listing: &[Object],
        stored: &mut StoredCatalog,
    ) -> Result<Vec<String>, RemoteError> {
        // Only a download finds damage that the store itself has not noticed.
        let listing = (!self.options.accepts_loss).then_some(listing);
        let spans = Vec::from_iter(stored.evicted()).into_iter();
        let checked = parallel::try_map(spans, READS_MAX, |it| check(objects, listing, it))?;
        let (mut faults, mut dropped) = (Vec::new(), Vec::new());
        for Unusable { span, error, is_log_intact } in checked.into_iter().flatten() {
            if is_log_intact {
                faults.push(format!("{error}; `uringlog remote download` gets its records back"));
            } else if self.options.accepts_loss {
                dropped.push(span.segment.base);
            } else {
                faults.push(format!("{error}; {RESTORE_OR_ACCEPT}"));
            }
        }
        if !dropped.is_empty() {
            drop_segments(stored, &dropped);
        }
        Ok(faults)
    }

    /// Returns a line for each change.
    fn store(&self, stored: &StoredCatalog) -> Result<Vec<String>, RemoteError> {
        let (catalog, folder) = (&stored.catalog, self.folder);
        let (path, mut changes) = (folder.path.join(CATALOG_NAME), Vec::new());
        if path.exists() {
            let mut names = (1_u64..).map(|number| format!("{OLD_CATALOG_PREFIX}{number}"));
            let name = names.find(|it| !folder.path.join(it).exists()).expect("numbers don't end");
            folder.write(&name, &catalog::read_bytes(&path).map_err(failed(&path))?)?;
            changes.push(format!("the old catalog is kept as {name}"));
        }
        if catalog.segments.is_empty() {
            let start = stored.local_base.max(catalog.log_start);
            self.stopped.set_log_start(folder, self.topic.id, start)?;
            folder.remove_catalog()?;
            changes.push(format!("no record is only in the bucket, and the log starts at {start}"));
        } else {
            remote_guard::create(self.stopped.root.path())?;
            folder.write(CATALOG_NAME, &catalog.encode())?;
            let (count, start) = (plural(catalog.segments.len(), "segment"), catalog.log_start);
            changes.push(format!("the new catalog lists {count}, and the log starts at {start}"));
        }
        Ok(changes)
    }
}

/// A server needs the `.log`, and of the `.indexes` only the block table.
fn check(
    objects: Objects<'_>,
    listing: Option<&[Object]>,
    span: Span,
) -> Result<Option<Unusable>, RemoteError> {
    let segment = &span.segment;
    if listing.is_some_and(|it| objects.check_listed(segment, it).is_ok()) {
        return Ok(None);
    }
    let attempt = || {
        let log = objects.read(segment, ObjectKind::Log, RANGE_BYTES, &mut |_| {});
        log.map_err(|error| (error, false))?;
        objects.block_table(segment).map_err(|error| (error, true))
    };
    // One wrong answer of the store is no reason to give records up.
    match attempt().or_else(|_| attempt()) {
        Ok(_) => Ok(None),
        Err((ObjectError::Store(error), _)) => Err(error.into()),
        Err((error, is_log_intact)) => Ok(Some(Unusable { span, error, is_log_intact })),
    }
}

/// Drops the segments with these sorted bases. The local segments are uploaded anew, so that none
/// is evicted into a gap.
fn drop_segments(stored: &mut StoredCatalog, bases: &[Offset]) {
    let kept = stored.evicted().filter(|it| bases.binary_search(&it.segment.base).is_err());
    // The end that a dropped segment has overlapped may have truncated records.
    let segments = kept.map(|it| RemoteSegment { end: it.end, ..it.segment }).collect();
    stored.catalog.segments = segments;
    stored.catalog.truncate(stored.local_base);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::units::{ByteCount, PartitionId, Timestamp, TopicId};

    /// The gaps after a drop from a catalog whose segments overlap each other and the disk's.
    fn gaps_without(bases: &[u64]) -> Vec<(u64, u64)> {
        let topic = TopicName::new("events").expect("a valid name");
        let name = RemotePartition { topic, topic_id: TopicId([1; 16]), partition: PartitionId(0) };
        let mut catalog = Catalog::new(name, Offset(2));
        for (base, end) in [(0, 10), (5, 12), (12, 20), (20, 30)] {
            catalog.push(RemoteSegment {
                id: SegmentId::default(),
                base: Offset(base),
                end: Offset(end),
                size: ByteCount(1),
                max_timestamp: Timestamp(0),
                index_bytes: [0; 5],
            });
        }
        let mut stored = StoredCatalog { catalog, local_base: Offset(15) };
        drop_segments(&mut stored, &Vec::from_iter(bases.iter().copied().map(Offset)));
        assert_eq!(stored.catalog.end, Offset(15));
        losses::gaps(&stored).iter().map(|it| (it.start.0, it.end.0)).collect()
    }

    #[test]
    fn a_gap_is_exactly_the_span_that_only_the_dropped_segment_had() {
        assert_eq!(gaps_without(&[5]), [(5, 12)]);
        assert_eq!(gaps_without(&[0, 12]), [(2, 5), (12, 15)]);
        assert_eq!(gaps_without(&[0, 5, 12]), [(2, 15)]);
    }
}
