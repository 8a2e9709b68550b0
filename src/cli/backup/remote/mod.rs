//! A backup to a bucket.
//!
//! ```text
//! PREFIX/uringlog-backup/
//!     data/FOLDER/FILE.INDEX-HASH    the parts of the files, shared by all backups
//!     lists/NUMBER.json.zst          one backup's file list, written after its parts
//!     locks/HOLDER                   present while a backup runs
//!     claims/NUMBER                  present while a list is written
//! ```
//!
//! Records go from the source's files straight to the bucket, so a full disk can be backed up too.
//! The bucket therefore has no indexes or checkpoints: the restore makes them.

pub mod list;

pub mod repository;

mod lease;

mod pinning;

mod work;

mod uploader;

mod upload;

pub mod download;

mod attempt;

mod expiry;

mod prune;

use std::num::NonZeroUsize;

use self::attempt::Attempt;
use self::lease::Lease;
use self::list::FileList;
use self::pinning::Pinning;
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
    pinning: Option<&'a Pinning>,
}

pub fn run(
    options: &BackupOptions,
    identity: &MetaProperties,
    location: &Location,
) -> Result<Summary, BackupError> {
    let repository = &Repository::open(location, options.config.as_ref())?;
    let work = &WorkFolder::lock(options, location)?;
    if repository.is_foreign()? {
        return Err(BackupError::Foreign(repository.path()));
    }
    let opened = Pinning::open(options, location, &work.holder)?;
    let pinning = opened.as_ref().ok();
    let mut summary = lease::hold(repository, pinning, &work.holder, |lease| {
        let run = Run { options, identity, repository, work, lease, pinning };
        run.back_up().map_err(|it| work.explain(it))
    })?;
    if let (Err(why), Some(_)) = (&opened, &summary.tiered) {
        summary.warnings.push(format!(
            "the tiered segments of this backup are not protected from deletion ({why}); back up \
             to the bucket of the tiered topics, or raise uringlog.remote.delete.delay.ms"
        ));
    }
    Ok(summary)
}

impl Run<'_> {
    fn back_up(&self) -> Result<Summary, BackupError> {
        let Run { options, identity, repository, work, lease, pinning } = *self;
        let mut numbers = repository.confirmed_numbers()?;
        let (previous, regressions) = self.previous(&numbers)?;
        let accepted = accept(options, &repository.path(), regressions)?;
        let (previous, stock) = (previous.as_ref(), &Stock::new(repository.parts()?));
        // A run without the option must not delete the backups that an earlier run has kept.
        let keep = options.keep.or(previous.map(|it| it.keep)).or(NonZeroUsize::new(numbers.len()));
        let keep = keep.unwrap_or(NonZeroUsize::MIN);
        let setup = Setup { options, identity, work: &work.path, has_backup: previous.is_some() };
        let staged = setup
            .attempt(|job| Attempt { job, repository, work, stock, previous, keep, pinning }.run());
        if previous.is_some()
            && let Err(BackupError::Worse(..) | BackupError::Damaged(_)) = &staged
        {
            // A scheduled job would add parts with each refusal. The next backup deletes any rest.
            let added = stock.added().into_iter().collect();
            let _ = prune::run(repository, lease, &numbers, NonZeroUsize::MAX, added);
        }
        let ((mut summary, list), parts) = (staged?, repository.parts()?);
        if let Some(part) = list.parts().find(|it| parts.get(&it.key) != Some(&it.bytes)) {
            return Err(BackupError::NotStored(repository.url(&part.key)));
        }
        let newest = numbers.last().copied().unwrap_or(0);
        // The source was not compared with such a backup.
        if let Some(missed) = repository.numbers()?.pop().filter(|it| newest < *it) {
            return Err(BackupError::Unlisted(repository.url(&repository::list_key(missed))));
        }
        let number = lease.with_number_after(newest, |number| {
            pinning.map_or(Ok(()), |it| it.add(number, &list))?;
            lease.check()?;
            repository.write_list(number, &list)
        })?;
        numbers.push(number);
        let pruned = prune::run(repository, lease, &numbers, keep, parts.into_keys().collect());
        let unpin = || pinning.map_or(Ok(()), |it| it.prune(repository, lease));
        let pruned = pruned.and_then(|warning| unpin().map(|()| warning));
        let warning =
            pruned.unwrap_or_else(|it| Some(format!("old backups were not deleted: {it}")));
        summary.warnings.extend(accepted.into_iter().chain(warning));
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
                let url = self.repository.url(&repository::list_key(*number));
                if !self.options.accepts_loss {
                    return Err(BackupError::DamagedList(url));
                }
                regressions.push(Regression::Unreadable(url));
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
            let is_real = list.manifest.source.is_none_or(|it| it.has_directory_id);
            let id = found.directory_id.filter(|_| is_real);
            regressions.extend(comparison::of_directory_ids(id, own.directory_id));
            return Ok((Some(list), regressions));
        }
        Ok((None, regressions))
    }
}
