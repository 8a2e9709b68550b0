//! A backup to a directory.

use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Mutex;

use super::destination::Destination;
use super::error::BackupError;
use super::inventory::{self, Previous, Staged};
use super::job::{Job, Setup};
use super::pool::Pool;
use super::source::{BackupContents, SourceState};
use super::{
    BackupOptions, Summary, THREADS, accept, copy, dependencies, folder, overlap, reuse, store,
};
use crate::broker::files::member;
use crate::broker::files::store::is_store;
use crate::disk::lock::DirectoryLock;
use crate::format::properties::MetaProperties;
use crate::internals::parallel;

pub fn run(options: &BackupOptions, identity: &MetaProperties) -> Result<Summary, BackupError> {
    let mut destination = Destination::lock(&options.destination, &options.directory)?;
    let outcome =
        destination.inspect(identity).and_then(|()| replace(options, identity, &destination));
    destination.clean_up(outcome.as_ref().is_err_and(BackupError::is_worth_resuming));
    outcome
}

fn replace(
    options: &BackupOptions,
    identity: &MetaProperties,
    destination: &Destination,
) -> Result<Summary, BackupError> {
    if member::is_member(&options.directory) {
        destination.refuse_other_broker(identity.node_id)?;
    }
    let accepted = accept(options, &destination.path, destination.regressions(identity))?;
    let work = &destination.work;
    let has_backup = destination.has_backup();
    let setup = Setup { options, identity, work, has_backup };
    let (mut summary, _locked) = setup.attempt(|job| stage(job, destination))?;
    destination.switch(&options.directory)?;
    summary.warnings.extend(accepted);
    summary.warnings.extend(destination.made_parent.as_ref().map(|it| {
        let made = it.display();
        format!("{made} did not exist and was made; is the path right, and its disk mounted?")
    }));
    Ok(summary)
}

/// Puts the new backup together in the work folder, and compares it with the previous one.
fn stage(
    job: &Job<'_>,
    destination: &Destination,
) -> Result<(Summary, DirectoryLock), BackupError> {
    destination.clear()?;
    let pool = Pool::load(destination)?;
    let is_store = is_store(&job.options.directory);
    let BackupContents { state, time, partitions, root_files, metadata, checkpointed } =
        match is_store {
            true => store::open(job, &pool.known)?,
            false => job.open_source(&pool.known)?,
        };
    let settings = (!is_store).then(|| job.settings());
    partitions.iter().try_for_each(|it| destination.refuse_inside(&it.folder))?;
    dependencies::check_if_reachable(job, &partitions)?;
    let device = |path: &Path| path.metadata().ok().map(|it| it.dev());
    if state == SourceState::Running && device(&job.options.directory) == device(&job.stage()) {
        job.shared_disk.get_or_init(Mutex::default);
    }
    let plans = parallel::try_map(partitions.into_iter(), THREADS, |it| {
        reuse::plan(job, &pool.known, it, &|stored| Ok(reuse::is_file_sound(job, stored)))
    })?;
    pool.prune(plans.iter().flat_map(|it| &it.kept).flatten())?;
    let summary = job.announce(state, time, &plans);
    let folders = parallel::try_map(plans.into_iter(), THREADS, |it| {
        folder::assemble(job, destination, copy::to_pool(job, &pool, it)?)
    })?;
    // Only now: the repair of a damaged partition reads the transaction coordinator's log.
    let closed = parallel::try_map(folders.into_iter(), THREADS, |it| folder::close(job, it))?;
    let partitions = closed.len() + usize::from(metadata.is_some());
    metadata.iter().try_for_each(|(name, bytes)| folder::of_metadata(job, name, bytes))?;
    let (locked, staged) = match settings {
        Some(settings) => {
            job.write_settings(&settings)?;
            let manifest = job.manifest(time, &settings);
            let (root, staged) = job.finish_root(&root_files, closed, manifest)?;
            (root.into_lock(), staged)
        }
        None => store::finish_root(job, &root_files, closed, time)?,
    };
    job.warn_of_secrets();
    if destination.has_backup() {
        let root = &destination.path;
        let manifest = destination.previous.as_ref();
        let overlap =
            &|name: &str, end| Ok(overlap::compare(&root.join(name), &job.stage().join(name), end));
        let staged = Staged { checkpointed, ..staged };
        let found = inventory::regressions(job, Previous { root, manifest, overlap }, staged)?;
        accept(job.options, root, found)?.into_iter().for_each(|it| job.warn(it));
    }
    Ok((Summary { partitions, cloned_bytes: job.meter.cloned(), ..summary }, locked))
}
