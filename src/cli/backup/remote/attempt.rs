//! One attempt at a backup to a bucket: everything before its file list is written.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::Path;

use super::download::{self, OnDamage};
use super::list::{FileList, Part, ROOT, VERSION};
use super::part_uploader::{self, StoredParts};
use super::pinning::Pinning;
use super::repository::{FetchedPart, Repository};
use super::upload::Upload;
use super::work::WorkFolder;
use crate::backup::comparison::{self, Observation};
use crate::backup::error::BackupError;
use crate::backup::inventory::{self, PreviousBackup, StagedBackup};
use crate::backup::reuse::{self, KnownPieces, StoredPiece};
use crate::backup::source::{BackupContents, MetadataSnapshot, SmallFile};
use crate::backup::{
    Job, Summary, THREADS, check_regressions, dependencies, files, folder, overlap,
};
use crate::broker::files::member;
use crate::format::{loss_report, partition_metadata};
use crate::internals::parallel;

pub struct Attempt<'a> {
    pub job: &'a Job<'a>,
    pub repository: &'a Repository,
    pub work: &'a WorkFolder,
    pub stored_parts: &'a StoredParts,
    /// The file list of the previous backup.
    pub previous: Option<&'a FileList>,
    pub keep: NonZeroUsize,
    pub pinning: Option<&'a Pinning>,
    /// See [`FileList::is_of_copy`].
    pub is_of_copy: bool,
}

impl Attempt<'_> {
    /// Uploads the new parts, and compares the result with the previous backup.
    pub fn run(&self) -> Result<(Summary, FileList), BackupError> {
        let Attempt { job, repository, stored_parts, previous, .. } = *self;
        self.work.clear()?;
        if let Some(previous) = previous {
            let on_damage = |part: &Part, damage| self.discard_previous_part(part, damage);
            self.download_metadata(previous, &self.work.previous(), &on_damage)?;
        }

        // With an empty root, the path of a known piece is `FOLDER/FILE`.
        let known = KnownPieces::of(previous.map(|list| &list.manifest), Path::new(""));
        let BackupContents { state, time, partitions, mut root_files, metadata, checkpointed } =
            job.open_source(&known)?;
        match self.pinning {
            Some(pinning) => dependencies::check(job, &partitions, pinning.bucket())?,
            None => dependencies::check_if_reachable(job, &partitions)?,
        }
        root_files.extend(SmallFile::read(&job.options.directory, member::FILE_NAME)?);
        let observations = partitions
            .iter()
            .map(|partition| (partition.name(), Observation::of(partition, job.is_member)))
            .collect();
        let settings = job.settings();

        let plans = parallel::try_map(partitions.into_iter(), THREADS, |partition| {
            reuse::plan(job, &known, partition, &|stored| self.is_sound(stored))
        })?;
        let mut summary = job.announce(state, time, &plans);
        let mut list = FileList {
            version: VERSION,
            keep: self.keep,
            allows_damage: job.options.tolerates_damage(),
            is_of_copy: self.is_of_copy,
            destination: Some(repository.bucket.location().to_string()),
            manifest: job.manifest(time, &settings),
            settings,
            folders: BTreeMap::new(),
        };
        part_uploader::with(&repository.bucket, stored_parts, job.options.rechecks, |uploader| {
            let mut upload = Upload { job, uploader, previous, list: &mut list };
            for plan in plans {
                summary.reused_bytes += upload.add_partition(plan)?;
            }
            if let Some(snapshot) = &metadata {
                add_snapshot(&mut upload, snapshot)?;
            }
            upload.add_folder(ROOT, &job.options.directory, &root_files)
        })?;

        self.download_metadata(&list, &job.stage(), &|part, _| self.fail_for_new_part(part))?;
        job.warn_of_secrets();
        let mut staged = StagedBackup::new(list.manifest.clone(), observations);
        staged.checkpointed = checkpointed;
        self.compare_with_previous(&list, staged)?;
        Ok((Summary { partitions: list.partitions(), ..summary }, list))
    }

    fn compare_with_previous(
        &self,
        list: &FileList,
        mut staged: StagedBackup,
    ) -> Result<(), BackupError> {
        let job = self.job;
        let Some(previous) = self.previous else { return Ok(()) };
        for (name, observation) in &mut staged.observations {
            observation.reported_losses = inventory::losses_in(&job.stage().join(name)).len();
            // The check of a damaged piece has stopped at the offset of the first damaged batch.
            let damaged_offsets = list.folders[name].damaged.iter().map(|piece| piece.next);
            staged.unrepaired.insert(name.clone(), damaged_offsets.collect());
        }

        let previous_backup = PreviousBackup {
            root: &self.work.previous(),
            manifest: Some(&previous.manifest),
            overlap: &|folder, end| self.find_overlap(previous, list, folder, end),
        };
        let regressions = inventory::regressions(job, previous_backup, staged)?;
        for warning in check_regressions(job.options, &self.repository.path(), regressions)? {
            job.warn(warning);
        }
        Ok(())
    }

    /// Compares a partition's batches before offset `end` in the two backups.
    fn find_overlap(
        &self,
        previous: &FileList,
        new: &FileList,
        folder: &str,
        end: u64,
    ) -> Result<overlap::Overlap, BackupError> {
        let search_previous = |offset| {
            let on_damage = |part: &Part, damage| self.discard_previous_part(part, damage);
            download::last_batch_before(self.repository, previous, folder, offset, &on_damage)
        };
        let search_new = |offset| {
            let on_damage = |part: &Part, _| self.fail_for_new_part(part);
            download::last_batch_before(self.repository, new, folder, offset, &on_damage)
        };
        overlap::compare_by(search_previous, search_new, end)
    }

    /// Downloads the files that `inventory` reads: the root, the metadata log and the loss reports.
    fn download_metadata(
        &self,
        list: &FileList,
        root: &Path,
        on_damage: OnDamage<'_>,
    ) -> Result<(), BackupError> {
        let metadata_folder = comparison::metadata_folder_name();
        let is_wanted = |folder: &str, name: &str| {
            folder == ROOT || folder == metadata_folder || name == loss_report::FILE_NAME
        };
        download::files(self.repository, list, root, is_wanted, |_, part, fetched| {
            match fetched.damage {
                Some(damage) => on_damage(part, damage),
                None => Ok(()),
            }
        })
    }

    /// Whether the bucket still has all parts of a piece of the previous backup.
    fn is_sound(&self, stored: &StoredPiece) -> Result<bool, BackupError> {
        let names = stored.path.to_str().and_then(|path| path.split_once('/'));
        let (folder, name) = names.expect("the path consists of two names of the manifest");
        let Some(file) = self.previous.and_then(|list| list.file(folder, name)) else {
            return Ok(false);
        };
        for part in file.parts(folder, name) {
            // A part that the listing lacks is fetched too, so that the warning can name its fault.
            if self.job.options.rechecks || !self.stored_parts.has(&part) {
                let FetchedPart { bytes, damage } = self.repository.fetch(&part)?;
                self.job.meter.add_to_total(part.bytes);
                self.job.meter.count_and_throttle(&bytes);
                if let Some(damage) = damage {
                    self.discard_previous_part(&part, damage)?;
                }
            }
            if !self.stored_parts.has(&part) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Handles a damaged part of the previous backup, which is then not reused.
    fn discard_previous_part(&self, part: &Part, damage: String) -> Result<(), BackupError> {
        self.stored_parts.note_damage(part);
        self.job.warn(damage + "; the new backup has its data from the source");
        Ok(())
    }

    /// Handles a damaged part of the new backup.
    fn fail_for_new_part(&self, part: &Part) -> Result<(), BackupError> {
        Err(BackupError::NotStored(self.repository.url(&part.key)))
    }
}

/// Adds the snapshot that replaces the metadata log of a running broker of a cluster.
fn add_snapshot(
    upload: &mut Upload<'_, '_>,
    snapshot: &MetadataSnapshot,
) -> Result<(), BackupError> {
    let folder_name = comparison::metadata_folder_name();
    let path = upload.job.stage().join(&folder_name);
    folder::write_metadata_snapshot(upload.job, snapshot)?;
    let file_names = [snapshot.file_name.as_str(), partition_metadata::FILE_NAME];
    let written_files = SmallFile::read_all(&path, &file_names)?;
    upload.add_folder(&folder_name, &path, &written_files)?;
    files::remove_folder(&path)
}
