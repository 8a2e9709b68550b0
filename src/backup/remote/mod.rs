//! A backup to a bucket.
//!
//! ```text
//! PREFIX/uringlog-backup/
//!     data/FOLDER/FILE.INDEX-HASH    the parts of the files, shared by all backups
//!     lists/NUMBER.json.zst          one backup's file list, written after its parts
//!     locks/HOLDER                   present while a backup runs
//! ```
//!
//! Records go from the source's files straight to the bucket, so a full disk can be backed up too.
//! The bucket therefore has no indexes or checkpoints: the restore makes them.

pub mod list;

pub mod repository;

mod lease;

mod work;

mod uploader;

mod upload;

pub mod download;

mod attempt;

mod prune;

use std::num::NonZeroUsize;

use self::attempt::Attempt;
use self::lease::Lease;
use self::list::FileList;
use self::repository::Repository;
use self::uploader::Stock;
use self::work::WorkFolder;
use super::comparison::{self, Regression};
use super::error::BackupError;
use super::job::Setup;
use super::{BackupOptions, Summary, accept};
use crate::broker::files::member;
use crate::bucket::Location;
use crate::format::properties::MetaProperties;

/// A run that holds both locks.
struct Run<'a> {
    options: &'a BackupOptions,
    identity: &'a MetaProperties,
    repository: &'a Repository,
    work: &'a WorkFolder,
    lease: &'a Lease<'a>,
}

pub fn run(
    options: &BackupOptions,
    identity: &MetaProperties,
    location: &Location,
) -> Result<Summary, BackupError> {
    let (repository, work) = (&Repository::open(location)?, &WorkFolder::lock(options, location)?);
    if repository.is_foreign()? {
        return Err(BackupError::Foreign(repository.path()));
    }
    lease::hold(repository, &work.holder, |lease| {
        Run { options, identity, repository, work, lease }.back_up().map_err(|it| work.explain(it))
    })
}

impl Run<'_> {
    fn back_up(&self) -> Result<Summary, BackupError> {
        let Run { options, identity, repository, work, lease } = *self;
        let numbers = repository.numbers()?;
        let (previous, regressions) = self.previous(&numbers)?;
        let accepted = accept(options, &repository.path(), regressions)?;
        let (previous, stock) = (previous.as_ref(), &Stock::new(repository.parts()?));
        // A run without the option must not delete the backups that an earlier run has kept.
        let keep = options.keep.or(previous.map(|it| it.keep)).or(NonZeroUsize::new(numbers.len()));
        let keep = keep.unwrap_or(NonZeroUsize::MIN);
        let setup = Setup { options, identity, work: &work.path, has_backup: previous.is_some() };
        let staged =
            setup.attempt(|job| Attempt { job, repository, work, stock, previous, keep }.run());
        if let Err(BackupError::Worse(..) | BackupError::Damaged(_)) = &staged {
            // A scheduled job would add parts with each refusal. The next backup deletes any rest.
            let added = stock.added().into_iter().collect();
            let _ = prune::unlisted_parts(repository, lease, &numbers, added);
        }
        let ((mut summary, list), number) = (staged?, numbers.last().map_or(1, |it| it + 1));
        summary.warnings.extend(accepted.into_iter().chain(self.commit(number, &list)?));
        Ok(Summary { number: Some(number), ..summary })
    }

    /// The newest list that can be read, and the reasons against the run that show before the copy.
    fn previous(
        &self,
        numbers: &[u64],
    ) -> Result<(Option<FileList>, Vec<Regression>), BackupError> {
        let (own, path, mut regressions) = (self.identity, self.repository.path(), Vec::new());
        for number in numbers.iter().rev() {
            let Some(list) = self.repository.read_list(*number)? else {
                regressions.push(Regression::Unreadable(*number));
                continue;
            };
            let found = list.identity().expect("a decoded list has an identity");
            if found.cluster_id != own.cluster_id {
                let (found, own) = (found.cluster_id, own.cluster_id.clone());
                return Err(BackupError::OtherCluster { path, found, own });
            }
            if member::is_member(&self.options.directory) && found.node_id != own.node_id {
                return Err(BackupError::OtherBroker(path, found.node_id.0));
            }
            regressions.extend(comparison::of_directory_ids(found.directory_id, own.directory_id));
            return Ok((Some(list), regressions));
        }
        Ok((None, regressions))
    }

    /// Completes the backup, and deletes old ones. A failure of the deletion is only a warning.
    fn commit(&self, number: u64, list: &FileList) -> Result<Option<String>, BackupError> {
        let (repository, parts) = (self.repository, self.repository.parts()?);
        if let Some(part) = list.parts().find(|it| parts.get(&it.key) != Some(&it.bytes)) {
            return Err(BackupError::NotStored(repository.url(&part.key)));
        }
        self.lease.check()?;
        repository.write_list(number, list)?;
        let parts = parts.into_keys().collect();
        let pruned = prune::old_backups(repository, self.lease, (number, list.keep), parts);
        Ok(pruned.unwrap_or_else(|error| Some(format!("old backups were not deleted: {error}"))))
    }
}
