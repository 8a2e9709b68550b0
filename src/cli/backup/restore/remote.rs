//! Restores a backup from a bucket, which is only read.
//!
//! The files are downloaded into a work folder inside the new directory. There they get their
//! indexes and checkpoints, as in a backup to a directory, and then they move up.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use super::target::{Target, WORK_NAME};
use super::{NOT_COPIED, RestoreError, RestoreOptions, Restored, tiered_prefix};
use crate::backup::copy::Copied;
use crate::backup::error::{BackupError, failed};
use crate::backup::folder::{self, Assembled};
use crate::backup::job::{SCRATCH_NAME, STAGE_NAME, Setup};
use crate::backup::meter::Meter;
use crate::backup::remote::download;
use crate::backup::remote::list::{FileList, ROOT};
use crate::backup::remote::repository::{Repository, list_key};
use crate::backup::reuse::Stored;
use crate::backup::source::{Partition, SmallFile};
use crate::backup::tiered::{Dependency, Remote};
use crate::backup::{BackupOptions, THREADS, destination, files};
use crate::broker::files::member;
use crate::bucket::Location;
use crate::config::ServerConfig;
use crate::format::id;
use crate::format::names::{FileKind, PartitionDirectory};
use crate::format::remote::CATALOG_NAME;
use crate::inspect::access::Access;
use crate::internals::parallel;
use crate::units::{Offset, Timestamp, TopicId};

/// One of the backups in a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Listed {
    /// The number that selects it.
    pub number: u64,
    /// The instant that it shows; `None` if its file list is damaged.
    pub time: Option<Timestamp>,
    /// Those of internal topics and the metadata log included.
    pub partitions: usize,
    /// The size of its objects, including those that other backups share.
    pub bytes: u64,
}

/// The downloaded files that have a damaged part, each with a sentence on one such part.
type Damage = BTreeMap<PathBuf, String>;

/// Lists the backups in a bucket, oldest first.
///
/// # Errors
/// [`RestoreError`], also if there is no backup.
pub fn backups(url: &Path, config: Option<&ServerConfig>) -> Result<Vec<Listed>, RestoreError> {
    let location = Location::of(url).map_err(BackupError::from)?;
    let location = location.ok_or(BackupError::OnlyForBuckets("--list"))?;
    let repository = Repository::open(&location, config)?;
    parallel::try_map(numbers(&repository)?.into_iter(), THREADS, |number| {
        let list = repository.read_list(number)?;
        let time = list.as_ref().map(|it| Timestamp(it.manifest.time_ms));
        let (partitions, bytes) = list.map_or((0, 0), |it| (it.partitions(), it.bytes()));
        Ok(Listed { number, time, partitions, bytes })
    })
}

pub fn run(options: &RestoreOptions, location: &Location) -> Result<Restored, RestoreError> {
    let target = Target::check(&options.directory, None)?;
    let repository = Repository::open(location, options.config.as_ref())?;
    let (number, list) = choose(&repository, options.number)?;
    let unfinished = target.begin(list.folders[ROOT].mode)?;
    let root = unfinished.path();
    let work = unfinished.path().join(WORK_NAME);
    let stage = work.join(STAGE_NAME);
    let access = root.metadata().map_err(failed("read", root))?;
    let meter = Meter::new("restore", None, options.shows_progress);
    meter.say(&format!("downloading backup {number}"));
    meter.expect(list.bytes());
    let damage = Mutex::new(Damage::new());
    download::files(
        &repository,
        &list,
        &stage,
        |_, _| true,
        |path, _, fetched| {
            meter.count(&fetched.bytes);
            let Some(text) = fetched.damage else { return Ok(()) };
            if !repository.numbers()?.contains(&number) {
                return Err(RestoreError::Replaced(number));
            }
            if !options.allows_damage {
                return Err(RestoreError::DamagedObject(text));
            }
            damage.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned(), text);
            Ok(())
        },
    )?;
    let damage = damage.into_inner().unwrap_or_else(PoisonError::into_inner);
    meter.say("building the indexes");
    set_attributes(&list, &stage, &access)?;
    // The indexes and checkpoints get the permissions that the backed-up server's files had.
    Access::of(&stage).map_err(failed("read", &stage))?.set_umask();
    let repairs =
        match close_logs(&list, &work, &damage, options.allows_damage || list.allows_damage) {
            Err(BackupError::Damaged(text)) => return Err(RestoreError::DamagedObject(text)),
            closed => closed?,
        };
    let config = options.config.as_ref();
    let doubt = tiered_prefix::follow_copy(&stage, &repository.bucket, &list, config)?;
    destination::give_away(&stage, &access)?;
    let bytes = super::list(&stage)?.bytes;
    for name in files::names(&stage)?.iter().filter(|it| !NOT_COPIED.contains(&it.as_str())) {
        fs::rename(stage.join(name), root.join(name)).map_err(failed("write to", root))?;
    }
    unfinished.finish(&stage, &list.settings)?;
    Ok(Restored {
        number: Some(number),
        time: Some(Timestamp(list.manifest.time_ms)),
        is_store: false,
        is_member: list.file(ROOT, member::FILE_NAME).is_some(),
        partitions: list.partitions(),
        bytes,
        tiered: Dependency::of_restored(&options.directory, list.manifest.has_catalogs()),
        settings: list.settings,
        warnings: damage.into_values().chain(repairs).chain(doubt).collect(),
    })
}

fn numbers(repository: &Repository) -> Result<Vec<u64>, RestoreError> {
    let numbers = Some(repository.numbers()?).filter(|it| !it.is_empty());
    numbers.ok_or_else(|| RestoreError::EmptyPrefix(repository.bucket.location().clone()))
}

/// A damaged newest backup is never passed over, because an older one lacks records.
fn choose(repository: &Repository, wanted: Option<u64>) -> Result<(u64, FileList), RestoreError> {
    let numbers = numbers(repository)?;
    let number = wanted.or(numbers.last().copied()).expect("there is a backup");
    if !numbers.contains(&number) {
        return Err(RestoreError::NoSuchBackup(repository.bucket.location().clone(), number));
    }
    let damaged = || RestoreError::DamagedList(repository.url(&list_key(number)));
    Ok((number, repository.read_list(number)?.ok_or_else(damaged)?))
}

/// Gives the files and folders their recorded modes and times, and the owner of `access`, durably.
fn set_attributes(list: &FileList, stage: &Path, access: &Metadata) -> Result<(), BackupError> {
    let of_files = list.files().map(|(folder, name, it)| {
        (stage.join(folder).join(name), it.mode | 0o600, Some(it.modified_ns))
    });
    let of_folders =
        list.folders.iter().map(|(name, it)| (stage.join(name), it.mode | 0o700, None));
    let set = |(path, mode, time): (PathBuf, u32, Option<u64>)| {
        let done = File::open(&path).and_then(|file| {
            files::set_access(&file, access, mode);
            time.map_or(Ok(()), |it| file.set_modified(UNIX_EPOCH + Duration::from_nanos(it)))?;
            file.sync_all()
        });
        done.map_err(failed("write", &path))
    };
    let all = Vec::from_iter(of_files.chain(of_folders));
    parallel::try_map(all.into_iter(), THREADS, set).map(drop)
}

/// Makes the downloaded files a cleanly stopped directory. Returns a line for each repair.
fn close_logs(
    list: &FileList,
    work: &Path,
    damage: &Damage,
    allows_damage: bool,
) -> Result<Vec<String>, BackupError> {
    // The steps of a backup take the root's files from their source, for which this folder stands.
    let stage = work.join(STAGE_NAME);
    let source = work.join(SCRATCH_NAME);
    let mut names = Vec::from_iter(list.folders[ROOT].files.keys().map(String::as_str));
    fs::create_dir(&source).map_err(failed("make", &source))?;
    for name in &names {
        fs::rename(stage.join(name), source.join(name)).map_err(failed("write to", &source))?;
    }
    names.retain(|it| *it != member::FILE_NAME);
    let root_files = SmallFile::read_all(&source, &names)?;
    let options = &BackupOptions { directory: source, allows_damage, ..Default::default() };
    let identity = &list.identity().expect("a decoded list has an identity");
    let job = Setup { options, identity, work, has_backup: false }.job();
    let closed = parallel::try_map(list.manifest.partitions.keys(), THREADS, |name| {
        folder::close(&job, assembled(list, &stage, name, damage)?)
    })?;
    job.finish_root(&root_files, closed, list.manifest.clone())?;
    super::unreadable_metadata(&stage).map_or(Ok(()), |it| job.damage(it))?;
    Ok(job.into_warnings())
}

fn assembled(
    list: &FileList,
    stage: &Path,
    name: &str,
    damage: &Damage,
) -> Result<Assembled, BackupError> {
    let entry = &list.manifest.partitions[name];
    let folder = &list.folders[name];
    let named = PartitionDirectory::parse(name).expect("a decoded list has only partitions");
    let reached = Offset(folder.reached.max(entry.log_end));
    let partition = Partition {
        topic_id: entry.topic_id.as_deref().and_then(|it| id::decode(it).ok()).map(TopicId),
        log_start: Offset(entry.log_start),
        source_end: entry.source_end.map(Offset),
        first_dirty: folder.first_dirty.map(Offset),
        remote: Remote { bases: entry.remote.clone(), ..Remote::default() },
        ..Partition::empty((named.topic, named.partition), stage, reached)?
    };
    // Recovery refuses a damaged catalog, and `remote repair` rebuilds a missing one.
    let catalog = stage.join(name).join(CATALOG_NAME);
    if damage.contains_key(&catalog) {
        fs::remove_file(&catalog).map_err(failed("remove", &catalog))?;
    }
    let mut pieces = BTreeMap::new();
    let mut damaged = Vec::new();
    for piece in entry.pieces.iter().chain(&folder.damaged).cloned() {
        let path = stage.join(name).join(piece.name(FileKind::Log));
        if folder.damaged.contains(&piece) || damage.contains_key(&path) {
            damaged.push(piece.base);
        }
        let topic_id = entry.topic_id.clone();
        pieces.insert(piece.base, Stored { piece, topic_id, path, is_previous: false });
    }
    let copied = Copied { partition, pieces: pieces.into_values().collect(), damaged };
    Ok(Assembled::downloaded(copied, stage.join(name)))
}
