//! Gives each tiered partition a catalog that fits its folder and lists only usable segments.
//!
//! ```text
//! read or rebuild the catalog -> survey its objects -> rewrite the incomplete segments
//!     -> drop the lost ones, on request -> report the gaps -> store the catalog
//! ```

use std::ops::Range;
use std::path::PathBuf;

use super::directory::{Folder, Stopped};
use super::evidence::Evidence;
use super::losses::{self, Report};
use super::takeover::lost_log;
use super::unlisted::Forgotten;
use super::{RemoteError, failed, import, lost_folders, orphans, rebuild, substitutes};
use crate::broker::files::catalog::{self, CatalogFault, StoredCatalog};
use crate::broker::files::directory::{is_of_topic, topic_id_in};
use crate::broker::files::{remote, remote_guard, tiered};
use crate::broker::metadata::image::Topic;
use crate::bucket::{Bucket, Object};
use crate::config::{ServerConfig, TopicConfigs};
use crate::format::names::{FileKind, SegmentFile, TopicName};
use crate::format::remote::{
    CATALOG_NAME, Catalog, CatalogError, OLD_CATALOG_PREFIX, RemotePartition, SegmentId,
};
use crate::inspect::words::plural;
use crate::tiered::objects::Objects;
use crate::units::{LeaderEpoch, Offset};

/// The options of [`repair`].
pub struct RepairOptions<'a> {
    /// The data directory.
    pub directory: PathBuf,
    /// Its bucket, if one is known.
    pub bucket: Option<&'a Bucket>,
    /// The server's settings.
    pub config: &'a ServerConfig,
    /// The topics to repair; all if it is empty.
    pub topics: Vec<TopicName>,
    /// The segments to choose where the bucket has different records for the same offsets.
    pub preferred: Vec<SegmentId>,
    /// Whether records may be given up.
    pub accepts_loss: bool,
    /// Whether the objects that a listing shows as intact are downloaded and checked too.
    pub rechecks: bool,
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
    /// One line for each range of intact records that the log does not list, with advice on how to
    /// read them.
    pub notes: Vec<String>,
}

/// The repair of one partition.
pub(super) struct Repair<'a> {
    pub options: &'a RepairOptions<'a>,
    pub stopped: &'a Stopped,
    pub folder: &'a Folder,
    pub topic: &'a Topic,
    pub name: RemotePartition,
}

/// The state in which a repair finds a catalog.
enum CatalogCondition {
    /// It is intact, and fits its folder.
    Own(StoredCatalog),
    /// It lists the objects of the topic from which the folder is imported.
    Imported(StoredCatalog),
    /// It is damaged, or it is missing and the folder evidently lacks records.
    Unusable,
    /// It is missing, and only the leader epochs say that the log's first records have expired.
    /// Epochs that were rebuilt from the local batches say the same.
    Doubtful,
    /// The partition needs none.
    Needless,
}

/// A catalog under repair, and the listing of the partition that it names.
struct Draft {
    stored: StoredCatalog,
    listing: Vec<Object>,
    /// Whether the catalog has to be stored even if all its segments are sound.
    is_new: bool,
}

/// Repairs the tiered partitions. A fault in one does not keep the others from their repair.
///
/// # Errors
/// The directory or the store cannot be used.
pub fn repair(options: &RepairOptions<'_>) -> Result<Vec<Repaired>, RemoteError> {
    let stopped = &Stopped::open(&options.directory)?;
    let mut folders = stopped.folders(&options.topics)?;
    if let Some(bucket) = options.bucket {
        folders.extend(lost_folders::prepare(stopped, bucket, &options.topics)?);
    }
    let mut all = Vec::new();
    for folder in &folders {
        let mut done = Repaired { partition: folder.name.clone(), ..Repaired::default() };
        let (topic_name, partition) = folder.key.clone();
        let Some(topic) = stopped.image.topic(topic_name.as_str()) else {
            if import::is_pending(folder) {
                done.faults.push(format!(
                    "there is no topic {topic_name}; to import the folder, start the server, \
                     create the topic, and repair again"
                ));
                all.push(done);
            }
            continue;
        };
        let has_catalog = folder.path.join(CATALOG_NAME).exists();
        let is_own = topic_id_in(&folder.path).is_none() || is_of_topic(&folder.path, topic.id);
        if !is_own || !(has_catalog || tiered::switch(&topic.overrides).is_some()) {
            continue;
        }
        let name = RemotePartition { topic: topic_name, topic_id: topic.id, partition };
        let repair = Repair { options, stopped, folder, topic, name };
        match repair.run(&mut done).and_then(|()| repair.note_replaced_log(&mut done)) {
            Ok(()) => {}
            Err(error @ RemoteError::Store(_)) => return Err(error),
            Err(error) => done.faults.push(error.to_string()),
        }
        all.push(done);
    }
    remote_guard::update(&options.directory)?;
    Ok(all)
}

impl Repaired {
    /// Whether the repair has found nothing wrong.
    pub fn is_uneventful(&self) -> bool {
        self.changes.is_empty() && self.faults.is_empty()
    }
}

impl Repair<'_> {
    fn run(&self, done: &mut Repaired) -> Result<(), RemoteError> {
        let report = Report::load(self.folder, self.stopped.is_member)?;
        let Some(Draft { mut stored, listing, is_new }) = self.draft(&report, done)? else {
            return Ok(());
        };
        let before = stored.catalog.clone();
        if let Some(source) = self.objects(&before.partition) {
            if self.stopped.is_member {
                substitutes::replace_missing(source, &listing, &mut stored)?;
            }
            if before.partition.topic_id == self.topic.id {
                self.mend(source, &listing, &mut stored, done)?;
            } else {
                self.import(source, &listing, &mut stored, done)?;
            }
        }
        if !is_new && stored.catalog == before {
            return Ok(());
        }
        let lost = report.unreported(losses::gaps(&stored));
        if let Some(Range { start, end }) = lost.first()
            && !self.options.accepts_loss
        {
            return Err(RemoteError::Refused(format!(
                "the bucket has no intact segment of this log for the offsets {start} to before \
                 {end}; name the right bucket with --remote, put the objects or the catalog back, \
                 or give those records up with --accept-loss"
            )));
        }
        done.changes.extend(report.add(self.objects(&stored.catalog.partition), &stored, &lost)?);
        done.lost = lost;
        done.changes.extend(self.begin_lost_log(&stored.catalog)?);
        done.changes.extend(self.store(&stored)?);
        Ok(())
    }

    /// The partition's objects, if it is a standalone server's and has no local segment.
    fn objects_of_lost_log(&self) -> Result<Option<Objects<'_>>, RemoteError> {
        let path = &self.folder.path;
        let has_segments = catalog::first_base(path).map_err(failed(path))?.is_some();
        if has_segments || self.stopped.is_member {
            return Ok(None);
        }
        Ok(self.objects(&self.name))
    }

    /// Writes the first local segment of a log that has lost all of its segments. Returns a line
    /// for each transaction that this aborts.
    fn begin_lost_log(&self, catalog: &Catalog) -> Result<Vec<String>, RemoteError> {
        let Some(objects) = self.objects_of_lost_log()? else { return Ok(Vec::new()) };
        if catalog.segments.is_empty() {
            let first = SegmentFile::new(catalog.end.max(catalog.log_start), FileKind::Log);
            self.folder.write(&first.to_string(), &[])?;
            return Ok(Vec::new());
        }
        let epoch = self.topic.leader_epoch(self.name.partition).unwrap_or(LeaderEpoch(0));
        let config = TopicConfigs::new(self.options.config).resolve(&self.topic.overrides);
        let aborted = lost_log::begin(objects, self.folder, catalog, epoch, &config)?;
        Ok(aborted.iter().map(ToString::to_string).collect())
    }

    pub(super) fn objects<'a>(&'a self, partition: &'a RemotePartition) -> Option<Objects<'a>> {
        self.options.bucket.map(|bucket| Objects { bucket, partition })
    }

    /// Reads or rebuilds the catalog. Returns `None` if the partition needs no catalog.
    fn draft(
        &self,
        report: &Report<'_>,
        done: &mut Repaired,
    ) -> Result<Option<Draft>, RemoteError> {
        let start = self.stopped.log_start(self.folder, self.topic.id)?;
        let found = self.find_catalog(start)?;
        if matches!(found, CatalogCondition::Own(_) | CatalogCondition::Needless)
            && let Some(Forgotten { listing, start }) = self.find_forgotten(done)?
        {
            let stored = self.rebuild(&listing, start, report)?;
            return Ok(Some(Draft { stored, listing, is_new: true }));
        }
        match found {
            CatalogCondition::Own(mut stored) => {
                let listing = self.list(self.objects(&stored.catalog.partition))?;
                stored.catalog.advance_log_start(start);
                Ok(Some(Draft { stored, listing, is_new: false }))
            }
            CatalogCondition::Imported(stored) => {
                let listing = self.list(self.objects(&stored.catalog.partition))?;
                Ok(Some(Draft { stored, listing, is_new: true }))
            }
            CatalogCondition::Unusable => {
                let listing = self.list(self.objects(&self.name))?;
                let mut stored = self.rebuild(&listing, start, report)?;
                if let Some(objects) = self.objects_of_lost_log()? {
                    let root = self.stopped.root.path();
                    let known = lost_log::known_start(root, objects, &stored.catalog)?;
                    stored.catalog.advance_log_start(known);
                }
                Ok(Some(Draft { stored, listing, is_new: true }))
            }
            CatalogCondition::Doubtful => {
                let Some(bucket) = self.options.bucket else { return Ok(None) };
                let listing = bucket.list(&self.name.prefix())?;
                let stored = self.rebuild(&listing, start, report)?;
                // Segments that do not reach the local ones are the leftovers of retention.
                let last = stored.evicted().last();
                let is_adjacent = last.is_some_and(|span| span.end == stored.local_base);
                Ok(is_adjacent.then_some(Draft { stored, listing, is_new: true }))
            }
            CatalogCondition::Needless => Ok(None),
        }
    }

    fn find_catalog(&self, start: Offset) -> Result<CatalogCondition, RemoteError> {
        let path = &self.folder.path;
        if let Some(stored) = import::catalog(self.folder, &self.name) {
            return Ok(CatalogCondition::Imported(stored));
        }
        match catalog::read(path) {
            Ok(Some(stored)) if stored.catalog.partition.topic_id == self.topic.id => {
                return Ok(CatalogCondition::Own(stored));
            }
            Err(CatalogFault::Refused(error @ CatalogError::Newer(_))) => {
                return Err(RemoteError::Refused(error.to_string()));
            }
            Ok(Some(_)) | Err(CatalogFault::Refused(_)) => return Ok(CatalogCondition::Unusable),
            Err(fault @ CatalogFault::Unreadable(_)) => {
                let remedy = "make it readable, or move it away and repair again";
                return Err(RemoteError::Refused(format!("{fault}; {remedy}")));
            }
            Ok(None) => {}
        }
        let lines = self.stopped.lines(self.folder);
        if tiered::remote_records(path, &self.topic.overrides, lines)?.is_some() {
            return Ok(CatalogCondition::Unusable);
        }
        Ok(match catalog::first_base(path).map_err(failed(path))? {
            // The checkpoint of an emptied replica may still be that of its old log.
            _ if self.stopped.is_member => CatalogCondition::Needless,
            None => CatalogCondition::Unusable,
            Some(first) if start < first => CatalogCondition::Doubtful,
            Some(_) => CatalogCondition::Needless,
        })
    }

    /// Lists the partition's objects. A wrong endpoint, or a wrong or forgotten `--remote`, must
    /// not pass for a total loss.
    fn list(&self, objects: Option<Objects<'_>>) -> Result<Vec<Object>, RemoteError> {
        let root = self.stopped.root.path();
        let Some(Objects { bucket, partition }) = objects else {
            let had_one =
                remote_guard::exists(root) || self.folder.path.join(CATALOG_NAME).exists();
            return if had_one { Err(RemoteError::NoBucket) } else { Ok(Vec::new()) };
        };
        let listing = bucket.list(&partition.prefix())?;
        match remote::location(root).filter(|used| listing.is_empty() && used != bucket.location())
        {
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
        listing: &[Object],
        start: Offset,
        report: &Report<'_>,
    ) -> Result<StoredCatalog, RemoteError> {
        let preferred = &self.options.preferred;
        let evidence = Evidence::collect(self.folder, listing, preferred, self.stopped.is_member)?;
        let empty = Catalog::new(self.name.clone(), start);
        let Some(objects) = self.objects(&self.name) else {
            return Ok(rebuild::catalog(empty, &[], &evidence));
        };
        let end = evidence.local_base.unwrap_or(Offset::MAX);
        let chain = rebuild::chain(objects, listing, &evidence, start, report)?;
        let stored = rebuild::catalog(empty.clone(), &chain, &evidence);

        let mut gaps = losses::gaps(&stored);
        gaps.push(start..stored.catalog.log_start);
        gaps.push(stored.local_base..end);
        gaps.retain(|gap| !gap.is_empty());
        let gaps = report.unreported(gaps);
        let candidates = orphans::candidates(listing, &chain, &gaps);
        if candidates.is_empty() {
            return Ok(stored);
        }
        let mut manifests = rebuild::manifests(objects, listing, end)?;
        orphans::describe(objects, listing, &candidates, &self.folder.path, &mut manifests)?;
        let chain = rebuild::link(objects, manifests, &evidence, start, report)?;
        Ok(rebuild::catalog(empty, &chain, &evidence))
    }

    /// Writes the catalog, or removes it if it lists no segment. Returns a line for each change.
    fn store(&self, stored: &StoredCatalog) -> Result<Vec<String>, RemoteError> {
        let catalog = &stored.catalog;
        let folder = self.folder;
        let path = folder.path.join(CATALOG_NAME);
        let mut changes = Vec::new();
        if path.exists() {
            let mut names = (1_u64..).map(|number| format!("{OLD_CATALOG_PREFIX}{number}"));
            let name =
                names.find(|name| !folder.path.join(name).exists()).expect("numbers don't end");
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
            if catalog.log_start < self.stopped.log_start(folder, self.topic.id)? {
                self.stopped.set_log_start(folder, self.topic.id, catalog.log_start)?;
            }
            folder.write(CATALOG_NAME, &catalog.encode())?;
            let count = plural(catalog.segments.len(), "segment");
            let start = catalog.log_start;
            changes.push(format!("the new catalog lists {count}, and the log starts at {start}"));
        }
        Ok(changes)
    }
}
