//! Brings the records that are only in the bucket back to the disk.
//!
//! ```text
//! check the space -> for each partition: stage its files, record its log start, rename the files
//!     -> standalone: remove the catalogs, switch tiering off -> remove the guard against Kafka
//! ```

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use indicatif::{HumanBytes, ProgressBar};

use super::directory::{Folder, Stopped};
use super::side_files::SideFiles;
use super::{READS_MAX, RemoteError, failed, local_damage, metadata_log, staging};
use crate::broker::files::catalog::{self, StoredCatalog};
use crate::broker::files::{remote_guard, tiered};
use crate::bucket::Bucket;
use crate::config::{ServerConfig, Tiering, TopicConfigs};
use crate::disk::log_file::read_whole;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::names::{FileKind, SegmentFile, TopicName};
use crate::format::remote::{ObjectKind, Span};
use crate::inspect::progress;
use crate::internals::parallel;
use crate::log::replication::epochs::LeaderEpochs;
use crate::shard::journals::are_journals_retired;
use crate::tiered::objects::Objects;

/// Each of a segment's five files may leave a block partly empty.
const SLACK_BYTES_PER_SEGMENT: u64 = 5 * 4096;
/// This space stays free for the small files that end a download.
const FREE_BYTES_MIN: u64 = 2 << 20;

/// The options of [`download`].
pub struct DownloadOptions<'a> {
    /// The data directory.
    pub directory: PathBuf,
    /// Its bucket, if one is known.
    pub bucket: Option<&'a Bucket>,
    /// The server's settings.
    pub config: &'a ServerConfig,
    /// The topics to download; all if it is empty.
    pub topics: Vec<TopicName>,
    /// Whether a terminal shows a progress bar.
    pub shows_progress: bool,
}

/// The result of a download.
#[derive(Clone, Default, Debug)]
pub struct Downloaded {
    /// The number of partitions that got segments.
    pub partitions: usize,
    /// The number of segments.
    pub segments: usize,
    /// The size of their `.log` objects.
    pub bytes: u64,
    /// The topics whose tiering was switched off.
    pub switched_off: Vec<TopicName>,
    /// The topics that are still tiered, which Apache Kafka refuses.
    pub still_tiered: Vec<TopicName>,
    /// Whether the directory belongs to a broker of a cluster.
    pub is_member: bool,
    /// Whether Apache Kafka can start on the directory.
    pub is_ready_for_kafka: bool,
    /// One line for each thing that the operator should know.
    pub warnings: Vec<String>,
}

/// A folder with a catalog, and the spans that it lacks on the disk. A *span* is the part of a
/// remote segment that belongs to the log.
struct Partition {
    folder: Folder,
    stored: StoredCatalog,
    spans: Vec<Span>,
    /// The spans for each local segment that is damaged or gone.
    replacements: Vec<Vec<Span>>,
}

/// Downloads, or finishes an earlier run.
///
/// # Errors
/// [`RemoteError`]. A second run keeps the segments that this one has completed.
pub fn download(options: &DownloadOptions<'_>) -> Result<Downloaded, RemoteError> {
    let stopped = Stopped::open(&options.directory)?;
    let mut partitions = Vec::new();
    for folder in stopped.folders(&options.topics)? {
        partitions.extend(Partition::read(&stopped, folder)?);
    }
    check_recovered(&stopped)?;
    let is_incomplete = |partition: &&Partition| partition.lacking().next().is_some();
    let lacking: Vec<_> = partitions.iter().filter(is_incomplete).collect();
    check_space(&lacking)?;

    let spans = lacking.iter().flat_map(|partition| partition.lacking());
    let sizes = spans.map(|span| span.segment.size.0);
    let mut done = Downloaded {
        partitions: lacking.len(),
        segments: sizes.clone().count(),
        bytes: sizes.sum(),
        is_member: stopped.is_member,
        ..Downloaded::default()
    };
    let bar = if options.shows_progress {
        progress::bar("download", done.bytes)
    } else {
        ProgressBar::hidden()
    };

    if stopped.is_member {
        let changing: Vec<_> =
            lacking.iter().map(|partition| &partition.stored.catalog.partition).collect();
        stopped.void_points(&changing)?;
    }
    for partition in &partitions {
        done.warnings.extend(partition.download(&stopped, options, &bar)?);
    }
    bar.finish_and_clear();
    end_tiering(&stopped, options, &mut done)?;
    Ok(done)
}

impl Partition {
    /// Returns `None` for a folder that has no records in the bucket.
    fn read(stopped: &Stopped, folder: Folder) -> Result<Option<Partition>, RemoteError> {
        let refused = |why: String| RemoteError::Refused(format!("{}: {why}", folder.name));
        let read = catalog::read(&folder.path).map_err(|error| refused(error.to_string()))?;
        let Some(mut stored) = read else {
            let Some(topic) = stopped.image.topic(folder.key.0.as_str()) else { return Ok(None) };
            let lines = stopped.lines(&folder);
            let unlisted = tiered::remote_records(&folder.path, &topic.overrides, lines)?;
            return match unlisted {
                Some(evidence) => Err(refused(evidence.to_string())),
                None => Ok(None),
            };
        };
        let start = stopped.log_start(&folder, stored.catalog.partition.topic_id)?;
        stored.catalog.advance_log_start(start);
        let spans = Vec::from_iter(stored.evicted());
        let mut bases = spans.iter().map(|span| span.segment.base).chain([stored.local_base]);
        // A log without a catalog cannot begin with a gap.
        stored.catalog.advance_log_start(bases.next().expect("the local base is there"));
        // `bases` has advanced by one, so each span meets the base of the segment after it.
        let last_gap = spans.iter().zip(bases).filter(|(span, next)| span.end < *next).last();
        if stopped.is_member
            && let Some((_, end)) = last_gap
        {
            let (topic, number) = &folder.key;
            return Err(refused(format!(
                "records before offset {end} are lost, and a replica's segments can have no gap; \
                 start the broker, copy what you need of the earlier records, and delete them with \
                 `uringlog topic trim {topic} --partition {number} --before {end}`"
            )));
        }
        let replacements = local_damage::replacements(&folder, &stored.catalog)?;
        Ok(Some(Partition { folder, stored, spans, replacements }))
    }

    /// All spans that have to be downloaded.
    fn lacking(&self) -> impl Iterator<Item = &Span> + Clone {
        self.spans.iter().chain(self.replacements.iter().flatten())
    }

    /// Downloads the partition, and returns the warnings.
    fn download(
        &self,
        stopped: &Stopped,
        options: &DownloadOptions<'_>,
        bar: &ProgressBar,
    ) -> Result<Vec<String>, RemoteError> {
        let folder = &self.folder;
        let catalog = &self.stored.catalog;
        let mut warnings = Vec::new();
        if !self.spans.is_empty() {
            warnings = self.stage(&self.spans, stopped, options, bar)?;
        }
        for spans in &self.replacements {
            warnings.extend(self.replace(spans, stopped, options, bar)?);
        }
        stopped.set_log_start(folder, catalog.partition.topic_id, catalog.log_start)?;
        self.extend_epochs()?;
        // The local log grows backwards, so it has no gap at any time.
        for &span in self.spans.iter().rev() {
            staging::publish(&folder.path, span)?;
        }
        // In a cluster the other replicas still use the objects, so the catalog stays valid.
        if !stopped.is_member {
            folder.remove_catalog()?;
        }
        Ok(warnings)
    }

    /// Replaces a local segment, and returns the warnings.
    fn replace(
        &self,
        spans: &[Span],
        stopped: &Stopped,
        options: &DownloadOptions<'_>,
        bar: &ProgressBar,
    ) -> Result<Vec<String>, RemoteError> {
        let Folder { name, path, .. } = &self.folder;
        let base = spans[0].segment.base;
        let damage = format!("{name}: the local segment {base} was damaged or missing");
        let stage = || self.stage(spans, stopped, options, bar);
        // A single corrupted response must not count as damage, so the download is repeated once.
        let staged = match stage() {
            Err(RemoteError::Damaged(_)) => stage(),
            staged => staged,
        };
        if matches!(staged, Err(RemoteError::Damaged(_)))
            && let Some(bucket) = options.bucket
        {
            stopped.check_prefix(bucket)?;
            let remedy = "`uringlog repair` keeps the intact records";
            return Ok(vec![format!("{damage}, and so is its copy in the bucket; {remedy}")]);
        }
        let mut warnings = staged?;
        // In this order a kill leaves no overlap, but only a gap that the next run fills.
        for &span in spans {
            staging::publish(path, span)?;
        }
        warnings.push(format!("{damage}, so its copy in the bucket has replaced it"));
        Ok(warnings)
    }

    /// Writes the files of these spans under temporary names, and returns the warnings.
    /// Fails with [`RemoteError::Damaged`] if a `.log` object is missing or damaged.
    fn stage(
        &self,
        spans: &[Span],
        stopped: &Stopped,
        options: &DownloadOptions<'_>,
        bar: &ProgressBar,
    ) -> Result<Vec<String>, RemoteError> {
        let folder = &self.folder.path;
        let partition = &self.stored.catalog.partition;
        let objects = Objects { bucket: options.bucket.ok_or(RemoteError::NoBucket)?, partition };
        let fetch = |span: &Span| staging::fetch_log(objects, folder, &span.segment, bar);
        parallel::try_map(spans.iter(), READS_MAX, fetch)?;
        let topic = stopped.image.topic_by_id(partition.topic_id);
        let overrides = topic.map(|topic| topic.overrides.clone()).unwrap_or_default();
        let config = TopicConfigs::new(options.config).resolve(&overrides);
        let mut warnings = Vec::new();
        let mut previous = None::<SideFiles>;
        for span in spans {
            // A rebuild needs the producers at the span's start.
            let before = match previous {
                Some(files) if files.end == span.segment.base => Some(files.snapshot),
                _ => {
                    let name = SegmentFile::new(span.segment.base, FileKind::Snapshot).to_string();
                    read_whole(&folder.join(name)).ok()
                }
            };
            let uploaded = SideFiles::download(objects, &span.segment)?;
            if uploaded.is_none() {
                let key = partition.key(&span.segment, ObjectKind::Indexes);
                warnings.push(format!("{key} is missing or damaged, so its files were rebuilt"));
            }
            let log = staging::log_path(folder, &span.segment);
            let files = SideFiles::of_span(&log, *span, uploaded, before.as_deref(), &config)?;
            staging::complete(folder, &span.segment, &files)?;
            previous = Some(files);
        }
        Ok(warnings)
    }

    /// Makes the leader epochs begin at the log start. A damaged file is left for the server's next
    /// start to rebuild.
    fn extend_epochs(&self) -> Result<(), RemoteError> {
        let StoredCatalog { catalog, local_base } = &self.stored;
        let Some(mut local) = self.folder.epochs() else { return Ok(()) };
        local.truncate_from_start(*local_base);
        let mut all = LeaderEpochs::default();
        let remote = catalog.epochs.iter().filter(|entry| entry.start < *local_base);
        for entry in remote.chain(local.entries()) {
            all.assign(entry.epoch, entry.start);
        }
        all.truncate_from_start(catalog.log_start);
        self.folder.write(EPOCHS_NAME, all.to_text().as_bytes())
    }
}

/// Refuses a directory whose last stop was not orderly.
///
/// Journals name positions in segments, and a standalone server's metadata log must have no torn
/// end. `recover` does not mark the directory of a cluster's broker as cleanly stopped.
pub(super) fn check_recovered(stopped: &Stopped) -> Result<(), RemoteError> {
    let root = &stopped.root;
    let are_retired = are_journals_retired(root.path(), root.id()).unwrap_or(false);
    if are_retired && (root.was_clean || stopped.is_member) {
        return Ok(());
    }
    Err(RemoteError::Refused(format!(
        "{}: the last stop was not in order; run `uringlog recover` on it first, with the server's \
         --config",
        root.path().display()
    )))
}

/// Checks the free space of each device, since folders may be links to other file systems.
fn check_space(partitions: &[&Partition]) -> Result<(), RemoteError> {
    let mut by_device = BTreeMap::new();
    for partition in partitions {
        let path = &partition.folder.path;
        let device = path.metadata().map_err(failed(path))?.dev();
        let (_, needed) = by_device.entry(device).or_insert((path, FREE_BYTES_MIN));
        for Span { segment, .. } in partition.lacking() {
            let staged =
                staging::log_path(path, segment).metadata().map_or(0, |metadata| metadata.len());
            *needed += segment.size.0.saturating_sub(staged);
            *needed += segment.indexes_size() + SLACK_BYTES_PER_SEGMENT;
        }
    }
    for (path, needed) in by_device.into_values() {
        let space = rustix::fs::statvfs(path).map_err(|errno| failed(path)(errno.into()))?;
        let free = space.f_bavail.saturating_mul(space.f_frsize);
        let reports_its_size = 0 < space.f_blocks;
        if reports_its_size && free < needed {
            return Err(RemoteError::Refused(format!(
                "the download needs {}, and the disk of {} has {} free; move the directory to a \
                 larger disk, or choose topics with --topic",
                HumanBytes(needed),
                path.display(),
                HumanBytes(free)
            )));
        }
    }
    Ok(())
}

/// Switches tiering off for the downloaded topics. A cluster's broker only gets advice, because
/// only the controllers can change the configs of its topics.
fn end_tiering(
    stopped: &Stopped,
    options: &DownloadOptions<'_>,
    done: &mut Downloaded,
) -> Result<(), RemoteError> {
    let configs = TopicConfigs::new(options.config);
    let root = stopped.root.path();
    for topic in stopped.image.topics() {
        let name = topic.name.clone();
        let tiering = configs.tiering(&topic.overrides);
        let is_chosen = options.topics.is_empty() || options.topics.contains(&name);
        if is_chosen && stopped.is_member && matches!(tiering, Tiering::On(_)) {
            done.warnings.push(format!(
                "the next start evicts the segments of {name} again; before it, run `uringlog \
                 topic alter {name} -c remote.log.copy.disable=true -c local.retention.ms=-2 -c \
                 local.retention.bytes=-2` on another broker"
            ));
        }
        match tiering {
            Tiering::Off | Tiering::Deleted => {}
            _ if is_chosen && !stopped.is_member => done.switched_off.push(name),
            Tiering::On(_) | Tiering::ReadOnly => done.still_tiered.push(name),
        }
    }
    if !done.switched_off.is_empty() {
        metadata_log::switch_off(root, &done.switched_off)?;
    }
    remote_guard::update(root)?;
    done.is_ready_for_kafka = done.still_tiered.is_empty() && !remote_guard::exists(root);
    Ok(())
}
