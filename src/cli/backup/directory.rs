//! Runs the steps of a backup to a directory.

use super::destination::Destination;
use super::error::BackupError;
use super::folder::ClosedFolder;
use super::inventory::{self, PreviousBackup, StagedBackup};
use super::job::{Job, Setup};
use super::pool::Pool;
use super::reuse::CopyPlan;
use super::source::{BackupContents, Partition};
use super::{
    BackupOptions, Summary, THREADS, check_regressions, copy, dependencies, folder, overlap, reuse,
    store,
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

/// Makes the new backup, and puts it in the place of the previous one.
fn replace(
    options: &BackupOptions,
    identity: &MetaProperties,
    destination: &Destination,
) -> Result<Summary, BackupError> {
    if member::is_member(&options.directory) {
        destination.refuse_other_broker(identity.node_id)?;
    }
    let regressions = destination.regressions(identity);
    let loss_warnings = check_regressions(options, &destination.path, regressions)?;

    let has_backup = destination.has_backup();
    let setup = Setup { options, identity, work: &destination.work, has_backup };
    let (mut summary, _new_backup_lock) = setup.attempt(|job| stage(job, destination))?;
    destination.switch(&options.directory)?;

    summary.warnings.extend(loss_warnings);
    if let Some(parent) = &destination.made_parent {
        summary.warnings.push(format!(
            "{} did not exist and was made; is the path right, and its disk mounted?",
            parent.display()
        ));
    }
    Ok(summary)
}

/// Puts the new backup together in the work folder, and compares it with the previous one. Returns
/// the new backup's summary and its lock.
fn stage(
    job: &Job<'_>,
    destination: &Destination,
) -> Result<(Summary, DirectoryLock), BackupError> {
    let source = &job.options.directory;
    destination.clear()?;
    let pool = Pool::load(destination)?;
    let is_store = is_store(source);
    let contents =
        if is_store { store::open(job, &pool.known)? } else { job.open_source(&pool.known)? };
    let BackupContents { state, time, partitions, root_files, metadata, checkpointed } = contents;
    let server_settings = if is_store { None } else { Some(job.settings()) };

    for partition in &partitions {
        destination.refuse_inside(&partition.folder)?;
    }
    dependencies::check_if_reachable(job, &partitions)?;

    let plans = plan_copies(job, &pool, partitions)?;
    let mut summary = job.announce(state, time, &plans);
    let folders = build_folders(job, destination, &pool, plans)?;
    summary.partitions = folders.len();
    if let Some(snapshot) = &metadata {
        folder::write_metadata_snapshot(job, snapshot)?;
        summary.partitions += 1;
    }

    let (lock, staged) = match server_settings {
        Some(settings) => {
            job.write_settings(&settings)?;
            let manifest = job.manifest(time, &settings);
            let (root, staged) = job.finish_root(&root_files, folders, manifest)?;
            (root.into_lock(), staged)
        }
        None => store::finish_root(job, &root_files, folders, time)?,
    };
    job.warn_of_secrets();

    if destination.has_backup() {
        compare_with_previous(job, destination, StagedBackup { checkpointed, ..staged })?;
    }
    summary.cloned_bytes = job.meter.cloned_bytes();
    Ok((summary, lock))
}

/// Chooses the pieces of earlier runs to reuse, and removes the others from the work folder.
fn plan_copies(
    job: &Job<'_>,
    pool: &Pool,
    partitions: Vec<Partition>,
) -> Result<Vec<CopyPlan>, BackupError> {
    let plans = parallel::try_map(partitions.into_iter(), THREADS, |partition| {
        reuse::plan(job, &pool.known, partition, &|stored| Ok(reuse::is_file_sound(job, stored)))
    })?;
    pool.prune(plans.iter().flat_map(CopyPlan::kept_pieces))?;
    Ok(plans)
}

fn build_folders(
    job: &Job<'_>,
    destination: &Destination,
    pool: &Pool,
    plans: Vec<CopyPlan>,
) -> Result<Vec<ClosedFolder>, BackupError> {
    let assembled = parallel::try_map(plans.into_iter(), THREADS, |plan| {
        let copied = copy::to_pool(job, pool, plan)?;
        folder::assemble(job, destination, copied)
    })?;
    // All folders are assembled before any is closed, because the repair of a damaged partition
    // reads the transaction coordinator's log.
    parallel::try_map(assembled.into_iter(), THREADS, |assembled| folder::close(job, assembled))
}

fn compare_with_previous(
    job: &Job<'_>,
    destination: &Destination,
    staged: StagedBackup,
) -> Result<(), BackupError> {
    let root = &destination.path;
    let previous = PreviousBackup {
        root,
        manifest: destination.previous.as_ref(),
        overlap: &|name, end| Ok(overlap::compare(&root.join(name), &job.stage().join(name), end)),
    };
    let regressions = inventory::regressions(job, previous, staged)?;
    for warning in check_regressions(job.options, root, regressions)? {
        job.warn(warning);
    }
    Ok(())
}
