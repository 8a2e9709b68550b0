//! A backup to a bucket.
//!
//! ```text
//! PREFIX/uringlog-backup/
//!     data/FOLDER/FILE.INDEX-HASH    the parts of the files, shared by all backups
//!     lists/NUMBER.json.zst          one backup's file list, written after its parts
//!     locks/OWNER-RUN-COUNT          present while a backup runs
//!     claims/NUMBER                  present while a list is written
//! ```
//!
//! Records go from the source's files straight to the bucket, so a full disk can be backed up too.
//! The bucket therefore has no indexes or checkpoints: the restore makes them.
//!
//! A source with tiered topics also has a *tiered prefix*, the place in a bucket where its server
//! keeps their old segments. A backup leaves *pins* there, which keep the server from deleting the
//! segments that the backup depends on.

pub mod list;

pub mod repository;

mod heartbeat;

mod lease;

pub mod pinning;

mod ownership;

mod work;

mod part_uploader;

mod upload;

pub mod download;

mod attempt;

mod prune;

use std::num::NonZeroUsize;
use std::path::Path;

use self::attempt::Attempt;
use self::lease::{Exclusion, Lease, Unlocked};
use self::list::FileList;
use self::ownership::Role;
use self::part_uploader::StoredParts;
use self::pinning::{Pinning, Unpinned};
use self::prune::Pruned;
use self::repository::{ListedParts, Repository};
use self::work::WorkFolder;
use super::comparison::{self, Regression};
use super::error::BackupError;
use super::job::Setup;
use super::reuse::KnownPieces;
use super::{BackupOptions, Summary, check_regressions, dependencies};
use crate::broker::files::{member, remote};
use crate::bucket::{BucketError, Location};
use crate::format::properties::MetaProperties;
use crate::inspect::words::plural;

/// A run that holds the lock of its work folder.
struct Run<'a> {
    options: &'a BackupOptions,
    identity: &'a MetaProperties,
    repository: &'a Repository,
    work: &'a WorkFolder,
    /// `None` if the source has no tiered prefix that this run can reach.
    pinning: Option<&'a Pinning>,
}

/// The backups in a destination that accepts the source.
struct ExistingBackups {
    /// The numbers of the backups, oldest first.
    numbers: Vec<u64>,
    /// The newest list that can be read.
    previous: Option<FileList>,
    /// The warnings about losses that the operator has accepted.
    loss_warnings: Vec<String>,
    /// See [`FileList::is_of_copy`].
    is_source_a_copy: bool,
}

pub fn run(
    options: &BackupOptions,
    identity: &MetaProperties,
    location: &Location,
) -> Result<Summary, BackupError> {
    let repository = &Repository::open_for_backup(location, options.config.as_ref())?;
    let work = &WorkFolder::lock(options, &repository.bucket)?;
    if repository.is_foreign()? {
        return Err(BackupError::Foreign(repository.path()));
    }
    let pinning: Result<Pinning, Unpinned> = Pinning::open(options, location)?;

    let run = Run { options, identity, repository, work, pinning: pinning.as_ref().ok() };
    let mut summary = match run.back_up_with_lock() {
        Err(BackupError::Bucket(error)) if error.is_full() => run.back_up_in_full_store(error)?,
        outcome => outcome?,
    };
    if summary.tiered.is_some()
        && let Err(why) = &pinning
    {
        summary.warnings.push(format!(
            "the tiered segments of this backup are not protected from deletion ({why}); back up \
             to the bucket of the tiered topics, or raise uringlog.remote.delete.delay.ms"
        ));
    }
    Ok(summary)
}

impl Run<'_> {
    fn back_up_with_lock(&self) -> Result<Summary, BackupError> {
        lease::with_lock(self.repository, self.pinning, &self.work.owner, |lease| {
            self.back_up(lease).map_err(|error| self.work.explain(error))
        })
    }

    /// Deletes the backups that `--keep` does not keep, and tries once more.
    fn back_up_in_full_store(&self, error: BucketError) -> Result<Summary, BackupError> {
        let Some(Pruned { backups: deleted, .. }) = self.make_room()? else {
            return Err(BackupError::StoreFull { error, deleted: 0 });
        };
        let mut summary = match self.back_up_with_lock() {
            Err(BackupError::Bucket(error)) if error.is_full() => {
                // The parts of this attempt would keep the store full for the server too.
                let _ = self.make_room();
                return Err(BackupError::StoreFull { error, deleted });
            }
            outcome => outcome?,
        };
        summary.warnings.push(format!(
            "the store was full, so the run first deleted {} and all unused data",
            plural(deleted, "old backup")
        ));
        Ok(summary)
    }

    /// Deletes old backups and unused parts without taking the lock, which a full store would
    /// refuse. Returns `None` if nothing was deleted.
    ///
    /// The new backup may still fail, so it does not count as one of those to keep.
    fn make_room(&self) -> Result<Option<Pruned>, BackupError> {
        let Some(keep) = self.options.keep else { return Ok(None) };
        let unlocked = Unlocked { repository: self.repository, owner: &self.work.owner };
        unlocked.check()?;
        let parts = self.repository.parts()?;
        let ExistingBackups { numbers, previous, .. } = self.admit()?;
        // If the newest backup is incomplete, an older one may be the only one that is usable.
        let is_complete = previous.is_some_and(|list| parts.first_unusable(&list).is_none());
        if !is_complete {
            return Ok(None);
        }
        self.check_tiered_objects()?;
        let pruned = self.prune(&unlocked, &numbers, keep, parts)?;
        Ok(if pruned.backups + pruned.parts == 0 { None } else { Some(pruned) })
    }

    /// Checks that the source's tiered objects can be read, before older backups are deleted. An
    /// older backup may have the only readable copy of a segment that has left the disk since.
    fn check_tiered_objects(&self) -> Result<(), BackupError> {
        let Run { options, identity, work, pinning, .. } = *self;
        if remote::location(&options.directory).is_none() {
            return Ok(());
        }
        work.clear()?;
        let setup = Setup { options, identity, work: &work.path, has_backup: true };
        let job = &setup.job();
        let source = job.open_source(&KnownPieces::of(None, Path::new("")))?;
        match pinning {
            Some(pinning) => dependencies::check(job, &source.partitions, pinning.bucket()),
            None => dependencies::check_if_reachable(job, &source.partitions),
        }
    }

    /// Uploads the new backup, writes its list, and deletes the backups that are not kept.
    fn back_up(&self, lease: &Lease<'_>) -> Result<Summary, BackupError> {
        let existing = self.admit()?;
        // A run without `--keep` must not delete the backups that an earlier run has kept.
        let previous_keep = match &existing.previous {
            Some(list) => list.keep,
            None => NonZeroUsize::new(existing.numbers.len()).unwrap_or(NonZeroUsize::MIN),
        };
        let keep = self.options.keep.unwrap_or(previous_keep);

        let (mut summary, list) = self.upload(lease, &existing, keep)?;
        let parts = self.repository.parts()?;
        if let Some(part) = parts.first_unusable(&list) {
            return Err(BackupError::NotStored(self.repository.url(&part.key)));
        }

        let ExistingBackups { mut numbers, loss_warnings, .. } = existing;
        let newest = numbers.last().copied().unwrap_or(0);
        let number = self.write_list(lease, newest, &list)?;
        numbers.push(number);
        summary.warnings.extend(loss_warnings);

        match self.prune(lease, &numbers, keep, parts) {
            Ok(pruned) => summary.warnings.extend(pruned.warning),
            Err(error) => summary.warnings.push(format!("old backups were not deleted: {error}")),
        }
        Ok(Summary { number: Some(number), ..summary })
    }

    /// Finds the existing backups, and checks that the source may add to them. These are the checks
    /// that need no copy of the source.
    fn admit(&self) -> Result<ExistingBackups, BackupError> {
        let Run { options, identity, repository, pinning, .. } = *self;
        let numbers = repository.confirmed_numbers()?;
        let (previous, regressions) = self.read_previous(&numbers)?;
        let role = Role::find(options, identity, repository, pinning)?;
        role.admit(options, repository.bucket.location(), &numbers, previous.as_ref())?;
        if let Some(previous) = &previous {
            ownership::refuse_other_prefix(options, identity, repository, previous)?;
        }
        let loss_warnings = check_regressions(options, &repository.path(), regressions)?;
        Ok(ExistingBackups { numbers, previous, loss_warnings, is_source_a_copy: role.is_copy() })
    }

    /// Uploads the parts of the new backup, and returns its list.
    fn upload(
        &self,
        lease: &Lease<'_>,
        existing: &ExistingBackups,
        keep: NonZeroUsize,
    ) -> Result<(Summary, FileList), BackupError> {
        let Run { options, identity, repository, work, pinning } = *self;
        let previous = existing.previous.as_ref();
        let is_of_copy = existing.is_source_a_copy;
        let stored_parts = &StoredParts::new(repository.parts()?);
        let setup = Setup { options, identity, work: &work.path, has_backup: previous.is_some() };
        let outcome = setup.attempt(|job| {
            Attempt { job, repository, work, stored_parts, previous, keep, pinning, is_of_copy }
                .run()
        });
        let is_refused = matches!(outcome, Err(BackupError::Worse(..) | BackupError::Damaged(_)));
        if is_refused && previous.is_some() {
            // The new parts are deleted, or a scheduled job would add more with each refusal. If
            // that fails, the next backup deletes them.
            let new_parts = stored_parts.added().into_iter().collect();
            let _ = prune::run(repository, lease, &existing.numbers, NonZeroUsize::MAX, new_parts);
        }
        outcome
    }

    /// Completes the backup, and returns its number.
    fn write_list(
        &self,
        lease: &Lease<'_>,
        newest: u64,
        list: &FileList,
    ) -> Result<u64, BackupError> {
        let repository = self.repository;
        // If a newer backup shows up only now, the source was not compared with it.
        if let Some(missed) = repository.numbers()?.pop().filter(|last| newest < *last) {
            return Err(BackupError::Unlisted(repository.url(&repository::list_key(missed))));
        }
        lease.with_number_after(newest, |number| {
            if let Some(pinning) = self.pinning {
                pinning.add(number, list)?;
            }
            lease.check()?;
            repository.write_list(number, list)
        })
    }

    /// Deletes the backups that are not kept, with their parts and their pins.
    fn prune(
        &self,
        exclusion: &dyn Exclusion,
        numbers: &[u64],
        keep: NonZeroUsize,
        parts: ListedParts,
    ) -> Result<Pruned, BackupError> {
        let pruned = prune::run(self.repository, exclusion, numbers, keep, parts.into_keys())?;
        if let Some(pinning) = self.pinning {
            pinning.prune(self.repository, exclusion)?;
        }
        Ok(pruned)
    }

    /// Returns the newest list that can be read, and those reasons against replacing it that are
    /// known before anything is copied.
    fn read_previous(
        &self,
        numbers: &[u64],
    ) -> Result<(Option<FileList>, Vec<Regression>), BackupError> {
        let mut regressions = Vec::new();
        for &number in numbers.iter().rev() {
            if let Some(list) = self.repository.read_list(number)? {
                regressions.extend(self.compare_identity(&list)?);
                return Ok((Some(list), regressions));
            }
            let url = self.repository.url(&repository::list_key(number));
            if !self.options.accepts_loss {
                return Err(BackupError::DamagedList(url));
            }
            regressions.push(Regression::Unreadable(url));
        }
        Ok((None, regressions))
    }

    /// Refuses the backup of another cluster or broker. Another directory id is only a regression.
    fn compare_identity(&self, previous: &FileList) -> Result<Option<Regression>, BackupError> {
        let source = self.identity;
        let backup = previous.identity().expect("a decoded list has an identity");
        let path = self.repository.path();
        if backup.cluster_id != source.cluster_id {
            return Err(BackupError::OtherCluster {
                path,
                backup_cluster: backup.cluster_id,
                source_cluster: source.cluster_id.clone(),
            });
        }
        if member::is_member(&self.options.directory) && backup.node_id != source.node_id {
            return Err(BackupError::OtherBroker(path, backup.node_id.0));
        }
        if previous.manifest.has_made_up_directory_id() {
            return Ok(None);
        }
        Ok(comparison::compare_directory_ids(backup.directory_id, source.directory_id))
    }
}
