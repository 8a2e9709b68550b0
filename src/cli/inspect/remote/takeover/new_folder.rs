//! Builds the folder of a partition that continues with the bucket, and puts it in place.
//!
//! The folder has the name of a deleted partition until then, so a server removes what a kill
//! leaves. Its last segment begins after the bucket's records, and has the markers of the aborts.

use std::fs;
use std::ops::Range;
use std::path::PathBuf;

use rustix::fs::{CWD, RenameFlags, renameat_with};

use super::completion::Completion;
use super::continuation::Continuation;
use super::local_log::LocalLog;
use super::producers::{self, ProducerState};
use super::work_folder::WorkFolder;
use super::{Job, TakenOver};
use crate::broker::files::catalog::StoredCatalog;
use crate::broker::files::directory::{deleted_name, name_aside, sync_directory};
use crate::config::TopicConfigs;
use crate::disk::log_file::read_whole;
use crate::format::checkpoint::EPOCHS_NAME;
use crate::format::names::{DirectoryState, FileKind, SegmentFile};
use crate::format::partition_metadata;
use crate::format::remote::{
    CATALOG_NAME, Catalog, RemotePartition, RemoteSegment, SegmentId, Span,
};
use crate::inspect::convert::root::give_to_owner;
use crate::inspect::remote::directory::{Folder, Stopped};
use crate::inspect::remote::losses::{self, Report};
use crate::inspect::remote::side_files::SideFiles;
use crate::inspect::remote::{RemoteError, failed};
use crate::log::LogConfig;
use crate::log::replication::epochs::LeaderEpochs;
use crate::shard::now;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{ByteCount, LeaderEpoch, Offset, ProducerId, u64_of};

/// A complete folder that is not yet the partition's.
pub(super) struct NewFolder {
    pub name: RemotePartition,
    pub result: TakenOver,
    pub highest_producer_id: Option<ProducerId>,
    staged: PathBuf,
    place: Folder,
    /// The path at which the old folder is kept, if it has records that the bucket lacks.
    stray: Option<PathBuf>,
}

impl NewFolder {
    pub fn stage(
        job: &Job<'_>,
        objects: Objects<'_>,
        place: Folder,
        local: &LocalLog,
        continuation: &Continuation,
    ) -> Result<NewFolder, RemoteError> {
        let name = objects.partition;
        let catalog = continued_catalog(name, local, continuation);
        let end = catalog.end;
        let mut stored = StoredCatalog { local_base: end, catalog };
        let gaps = Report::load(&place, false)?.unreported(losses::gaps(&stored));
        check_no_log_in_gaps(job, name, &gaps)?;
        let mut notes = notes_on_history(local, continuation, &stored.catalog);
        if job.listing.logs(name).iter().any(|log| log.base == end) {
            notes.push(format!("the .log from offset {end} on is damaged or of another history"));
        }

        let topic = job.stopped.image.topic_by_id(name.topic_id);
        let own_epoch = topic.and_then(|topic| topic.leader_epoch(name.partition));
        let highest = continuation.highest_epoch.max(own_epoch.unwrap_or(LeaderEpoch(0)));
        let leader_epoch = LeaderEpoch(highest.0.saturating_add(1));
        let overrides = topic.map(|topic| topic.overrides.clone()).unwrap_or_default();
        let config = TopicConfigs::new(job.options.config).resolve(&overrides);
        let mut epochs = epochs_of(&stored.catalog);
        epochs.assign(leader_epoch, end);

        let folder = create_beside(&place)?;
        let unfinished = WorkFolder::new(folder.path.clone());
        let first_local = local.first_base().max(stored.catalog.log_start);
        let completion = Completion { job, objects, folder: &folder, config: &config };
        let producers = completion.run(&mut stored.catalog, first_local, &mut notes)?;
        let catalog = &stored.catalog;
        let on_disk = first_local..continuation.local_end.offset;
        let mut stray = None;
        if let Some(fault) = first_fault(objects, catalog, &gaps, on_disk)? {
            if !job.options.accepts_loss {
                return Err(RemoteError::Refused(format!(
                    "the bucket has to replace the records on the disk, but {fault}; put the \
                     objects back, or give those records up with --accept-loss"
                )));
            }
            let aside = name_aside(&place.key, DirectoryState::Stray);
            notes.push(format!("{fault}, so the old folder is kept as {aside}"));
            stray = Some(place.path.with_file_name(aside));
        }
        let log_end = write_segment(&folder, end, leader_epoch, &producers, &config)?;
        write_log_files(&folder, catalog, &epochs)?;
        notes.extend(Report::load(&folder, false)?.add(Some(objects), &stored, &gaps)?);
        unfinished.keep();
        let result = TakenOver {
            partition: place.name.clone(),
            records: continuation.records(),
            log_start: catalog.log_start,
            log_end,
            leader_epoch,
            aborted: producers.open_transactions(),
            notes,
        };
        let highest_producer_id = producers.highest_id;
        let name = name.clone();
        Ok(NewFolder { name, result, highest_producer_id, staged: folder.path, place, stray })
    }

    /// Makes the folder the partition's in one step.
    pub fn publish(self, stopped: &Stopped) -> Result<TakenOver, RemoteError> {
        let place = &self.place.path;
        let mut staged = self.staged;
        if let Some(stray) = &self.stray {
            // The exchange gives the old folder the staged one's name. That must not be the name of
            // a deleted partition, or a server would remove the old folder.
            fs::rename(&staged, stray).map_err(failed(stray))?;
            staged.clone_from(stray);
        }
        let has_old = place.exists();
        let flags = if has_old { RenameFlags::EXCHANGE } else { RenameFlags::empty() };
        let renamed = renameat_with(CWD, &staged, CWD, place, flags);
        renamed.map_err(|error| failed(place)(error.into()))?;
        sync_directory(stopped.root.path())?;
        stopped.set_log_start(&self.place, self.name.topic_id, self.result.log_start)?;
        if has_old && self.stray.is_none() {
            fs::remove_dir_all(&staged).map_err(failed(&staged))?;
        }
        Ok(self.result)
    }
}

/// Writes the files that belong to no segment.
fn write_log_files(
    folder: &Folder,
    catalog: &Catalog,
    epochs: &LeaderEpochs,
) -> Result<(), RemoteError> {
    folder.write(EPOCHS_NAME, epochs.to_text().as_bytes())?;
    if catalog.segments.is_empty() {
        folder.remove_catalog()?;
    } else {
        folder.write(CATALOG_NAME, &catalog.encode())?;
    }
    let topic_id = partition_metadata::print(catalog.partition.topic_id);
    folder.write(partition_metadata::FILE_NAME, topic_id.as_bytes())
}

fn continued_catalog(
    name: &RemotePartition,
    local: &LocalLog,
    continuation: &Continuation,
) -> Catalog {
    let local_end = continuation.local_end.offset;
    let mut catalog =
        local.catalog.clone().unwrap_or_else(|| Catalog::new(name.clone(), local.start));
    catalog.truncate(local_end);
    let mut epochs = epochs_of(&catalog);
    for manifest in &continuation.manifests {
        catalog.push(manifest.segment);
        for entry in &manifest.epochs {
            epochs.assign(entry.epoch, entry.start);
        }
    }
    catalog.advance_log_start(continuation.log_start);
    // Without older records, the offsets before the bucket's first segment count as expired.
    if local_end <= catalog.log_start {
        catalog.advance_log_start(catalog.segments[0].base);
    }
    epochs.truncate_from_start(catalog.log_start);
    catalog.epochs = epochs.entries().to_vec();
    catalog
}

fn epochs_of(catalog: &Catalog) -> LeaderEpochs {
    let mut epochs = LeaderEpochs::default();
    for entry in &catalog.epochs {
        epochs.assign(entry.epoch, entry.start);
    }
    epochs
}

fn notes_on_history(local: &LocalLog, continuation: &Continuation, new: &Catalog) -> Vec<String> {
    let mut notes = Vec::new();
    if local.start < new.log_start {
        notes.push(format!("the records before offset {} had been deleted", new.log_start));
    }
    if let Some(fork) = continuation.fork {
        notes.push(format!(
            "the bucket has two histories from offset {fork} on, and the later one is taken"
        ));
    }
    notes
}

/// Checks the objects that replace local records, as before an eviction. Describes the first fault
/// in a clause for the caller's message.
fn first_fault(
    objects: Objects<'_>,
    catalog: &Catalog,
    gaps: &[Range<Offset>],
    on_disk: Range<Offset>,
) -> Result<Option<String>, RemoteError> {
    if on_disk.is_empty() {
        return Ok(None);
    }
    if let Some(gap) = gaps.iter().find(|gap| gap.start < on_disk.end && on_disk.start < gap.end) {
        return Ok(Some(format!("no segment has the offsets {} to before {}", gap.start, gap.end)));
    }
    let spans = catalog.spans_from(on_disk.start);
    for Span { segment, .. } in spans.take_while(|span| span.segment.base < on_disk.end) {
        match objects.check(&segment).or_else(|_| objects.check(&segment)) {
            Ok(()) => {}
            Err(ObjectError::Store(error)) => return Err(error.into()),
            Err(damage) => return Ok(Some(damage.to_string())),
        }
    }
    Ok(None)
}

/// Creates the folder, with the old one's files that belong to no segment, such as its reports.
fn create_beside(old: &Folder) -> Result<Folder, RemoteError> {
    let path = old.path.with_file_name(deleted_name(&old.key));
    fs::create_dir(&path).and_then(|()| give_to_owner(&path)).map_err(failed(&path))?;
    let folder = Folder { key: old.key.clone(), name: old.name.clone(), path };
    if !old.path.exists() {
        return Ok(folder);
    }
    let access = old.path.metadata().map_err(failed(&old.path))?.permissions();
    fs::set_permissions(&folder.path, access).map_err(failed(&folder.path))?;
    for entry in fs::read_dir(&old.path).map_err(failed(&old.path))? {
        let entry = entry.map_err(failed(&old.path))?;
        let file = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if file.is_file() && SegmentFile::parse(&name).is_none() {
            folder.write(&name, &read_whole(&file).map_err(failed(&file))?)?;
        }
    }
    Ok(folder)
}

/// Writes the segment at `base`, which aborts the open transactions. Returns the log end.
pub(super) fn write_segment(
    folder: &Folder,
    base: Offset,
    epoch: LeaderEpoch,
    producers: &ProducerState,
    config: &LogConfig,
) -> Result<Offset, RemoteError> {
    let name = |kind| SegmentFile::new(base, kind).to_string();
    let time = now();
    let transactions = producers.open_transactions();
    let markers = producers::markers(&transactions, base, epoch, time);
    let snapshot = producers.snapshot();
    folder.write(&name(FileKind::Snapshot), &snapshot)?;
    folder.write(&name(FileKind::Log), &markers)?;
    if markers.is_empty() {
        folder.write(&name(FileKind::Index), &[])?;
        folder.write(&name(FileKind::TimeIndex), &[])?;
        return Ok(base);
    }
    let end = base + u64_of(transactions.len());
    let segment = RemoteSegment {
        id: SegmentId::default(),
        base,
        end,
        size: ByteCount(u64_of(markers.len())),
        max_timestamp: time,
        index_bytes: [0; 5],
    };
    let log = folder.path.join(name(FileKind::Log));
    let files = SideFiles::of_span(&log, Span { segment, end }, None, Some(&snapshot), config)?;
    folder.write(&name(FileKind::Index), &files.offsets)?;
    folder.write(&name(FileKind::TimeIndex), &files.times)?;
    folder.write(&name(FileKind::TxnIndex), &files.transactions)?;
    folder.write(&SegmentFile::new(end, FileKind::Snapshot).to_string(), &files.snapshot)?;
    Ok(end)
}

/// A damaged `.log` may have an intact copy elsewhere, so it is given up only on request.
fn check_no_log_in_gaps(
    job: &Job<'_>,
    name: &RemotePartition,
    gaps: &[Range<Offset>],
) -> Result<(), RemoteError> {
    let mut bases = job.listing.logs(name).into_iter().map(|log| log.base);
    match bases.find(|base| gaps.iter().any(|gap| gap.start == *base)) {
        Some(base) if !job.options.accepts_loss => Err(RemoteError::Refused(format!(
            "the bucket's .log from offset {base} on is damaged or of another history; put the \
             right object back, or give those records up with --accept-loss"
        ))),
        Some(_) | None => Ok(()),
    }
}
