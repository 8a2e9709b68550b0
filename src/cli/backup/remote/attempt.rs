//! One attempt at a backup to a bucket: everything before its file list is written.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::path::Path;

use super::download::{self, OnDamage};
use super::list::{FileList, Part, ROOT, VERSION};
use super::pinning::Pinning;
use super::repository::{Fetched, Repository};
use super::upload::Upload;
use super::uploader::{self, Stock};
use super::work::WorkFolder;
use crate::backup::comparison::{self, Observed};
use crate::backup::error::BackupError;
use crate::backup::inventory::{self, Previous, Staged};
use crate::backup::reuse::{self, Known, Stored};
use crate::backup::source::{BackupContents, SmallFile};
use crate::backup::{Job, Summary, THREADS, accept, dependencies, files, folder, overlap};
use crate::broker::files::member;
use crate::format::{loss_report, partition_metadata};
use crate::internals::parallel;

pub struct Attempt<'a> {
    pub job: &'a Job<'a>,
    pub repository: &'a Repository,
    pub work: &'a WorkFolder,
    pub stock: &'a Stock,
    pub previous: Option<&'a FileList>,
    pub keep: NonZeroUsize,
    pub pinning: Option<&'a Pinning>,
    /// See [`FileList::is_of_copy`].
    pub is_of_copy: bool,
}

impl Attempt<'_> {
    /// Uploads the new parts, and compares the result with the previous backup.
    pub fn run(&self) -> Result<(Summary, FileList), BackupError> {
        let Attempt { job, repository, stock, previous, keep, is_of_copy, .. } = *self;
        self.work.clear()?;
        if let Some(previous) = previous {
            self.download_metadata(previous, &self.work.previous(), &|it, why| {
                self.replace(it, why)
            })?;
        }
        let known = Known::of(previous.map(|it| &it.manifest), Path::new(""));
        let BackupContents { state, time, partitions, mut root_files, metadata, checkpointed } =
            job.open_source(&known)?;
        match self.pinning {
            Some(pinning) => dependencies::check(job, &partitions, pinning.bucket())?,
            None => dependencies::check_if_reachable(job, &partitions)?,
        }
        root_files.extend(SmallFile::read(&job.options.directory, member::FILE_NAME)?);
        let observed = partitions.iter().map(|it| (it.name(), Observed::of(it, job.is_member)));
        let observed = observed.collect();
        let settings = job.settings();
        let plans = parallel::try_map(partitions.into_iter(), THREADS, |it| {
            reuse::plan(job, &known, it, &|stored| self.is_sound(stored))
        })?;
        let mut summary = job.announce(state, time, &plans);
        let manifest = job.manifest(time, &settings);
        let folders = BTreeMap::new();
        let allows_damage = job.options.tolerates_damage();
        let mut list = FileList {
            version: VERSION,
            keep,
            allows_damage,
            is_of_copy,
            destination: Some(repository.bucket.location().to_string()),
            manifest,
            settings,
            folders,
        };
        uploader::with(&repository.bucket, stock, job.options.rechecks, |uploader| {
            let mut upload = Upload { job, uploader, previous, list: &mut list };
            for plan in plans {
                summary.reused_bytes += upload.partition(plan)?;
            }
            metadata.iter().try_for_each(|(name, bytes)| add_snapshot(&mut upload, name, bytes))?;
            upload.folder(ROOT, &job.options.directory, &root_files)
        })?;
        self.download_metadata(&list, &job.stage(), &|it, _| self.refuse(it))?;
        job.warn_of_secrets();
        let staged = Staged { checkpointed, ..Staged::new(list.manifest.clone(), observed) };
        self.compare(&list, staged)?;
        Ok((Summary { partitions: list.partitions(), ..summary }, list))
    }

    fn compare(&self, list: &FileList, mut staged: Staged) -> Result<(), BackupError> {
        let (job, Some(previous)) = (self.job, self.previous) else { return Ok(()) };
        for (name, observed) in &mut staged.observed {
            observed.reported_losses = inventory::losses_in(&job.stage().join(name)).len();
            let damaged = list.folders[name].damaged.iter().map(|it| it.next);
            staged.unrepaired.insert(name.clone(), damaged.collect());
        }
        let before = Previous {
            root: &self.work.previous(),
            manifest: Some(&previous.manifest),
            overlap: &|name, end| {
                let last = |list, end, on_damage: OnDamage<'_>| {
                    download::last_batch_before(self.repository, (list, name), end, on_damage)
                };
                let earlier = |end| last(previous, end, &|it, why| self.replace(it, why));
                overlap::compare_by(earlier, |end| last(list, end, &|it, _| self.refuse(it)), end)
            },
        };
        let found = inventory::regressions(job, before, staged)?;
        let accepted = accept(job.options, &self.repository.path(), found)?;
        accepted.into_iter().for_each(|it| job.warn(it));
        Ok(())
    }

    /// Downloads the files that `inventory` reads: the root, the metadata log and the loss reports.
    fn download_metadata(
        &self,
        list: &FileList,
        root: &Path,
        on_damage: OnDamage<'_>,
    ) -> Result<(), BackupError> {
        let metadata = comparison::metadata_name();
        let is_wanted = |folder: &str, name: &str| {
            folder == ROOT || folder == metadata || name == loss_report::FILE_NAME
        };
        download::files(self.repository, list, root, is_wanted, |_, part, fetched| {
            fetched.damage.map_or(Ok(()), |it| on_damage(part, it))
        })
    }

    /// Whether the bucket still has all parts of a piece of the previous backup.
    fn is_sound(&self, stored: &Stored) -> Result<bool, BackupError> {
        let place = stored.path.to_str().and_then(|it| it.split_once('/'));
        let (folder, name) = place.expect("the path consists of two names of the manifest");
        let Some(file) = self.previous.and_then(|it| it.file(folder, name)) else {
            return Ok(false);
        };
        for part in file.parts(folder, name) {
            // A part that the listing lacks is fetched too, to say what is wrong with it.
            if self.job.options.rechecks || !self.stock.has(&part) {
                let Fetched { bytes, damage } = self.repository.fetch(&part)?;
                self.job.meter.expect(part.bytes);
                self.job.meter.count(&bytes);
                damage.map_or(Ok(()), |it| self.replace(&part, it))?;
            }
            if !self.stock.has(&part) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Handles a damaged part of the previous backup, which is then not reused.
    fn replace(&self, part: &Part, damage: String) -> Result<(), BackupError> {
        self.stock.note_damage(part);
        self.job.warn(damage + "; the new backup has its data from the source");
        Ok(())
    }

    /// Handles a damaged part of the new backup.
    fn refuse(&self, part: &Part) -> Result<(), BackupError> {
        Err(BackupError::NotStored(self.repository.url(&part.key)))
    }
}

/// Adds the snapshot that stands for a running member's metadata log.
fn add_snapshot(upload: &mut Upload<'_, '_>, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
    let own = comparison::metadata_name();
    let path = upload.job.stage().join(&own);
    folder::of_metadata(upload.job, name, bytes)?;
    let written = SmallFile::read_all(&path, &[name, partition_metadata::FILE_NAME])?;
    upload.folder(&own, &path, &written)?;
    files::remove_folder(&path)
}
