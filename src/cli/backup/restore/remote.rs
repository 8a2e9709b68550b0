//! Restores a backup from a bucket, which is only read.
//!
//! The files are downloaded into a work folder inside the new directory. There they get their
//! indexes and checkpoints, as in a backup to a directory, and then they move into the directory.

use std::collections::BTreeMap;
use std::fs::{self, File, Metadata};
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, UNIX_EPOCH};

use super::target::{Target, WORK_NAME};
use super::{NOT_COPIED, RestoreError, RestoreOptions, Restored, tiered_prefix};
use crate::backup::copy::CopiedPartition;
use crate::backup::error::{BackupError, failed};
use crate::backup::folder::{self, AssembledFolder};
use crate::backup::job::{SCRATCH_NAME, STAGE_NAME, Setup};
use crate::backup::meter::Meter;
use crate::backup::remote::download;
use crate::backup::remote::list::{FileList, ROOT};
use crate::backup::remote::repository::{Repository, list_key};
use crate::backup::reuse::StoredPiece;
use crate::backup::source::{Partition, SmallFile};
use crate::backup::tiered::{Dependency, TieredPart};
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
    /// The number that selects the backup.
    pub number: u64,
    /// The instant that the backup shows; `None` if its file list is damaged.
    pub time: Option<Timestamp>,
    /// The number of partitions, including those of internal topics and the metadata log.
    pub partitions: usize,
    /// The size of the backup's objects, including those that other backups share.
    pub bytes: u64,
}

/// The downloaded files that have a damaged part, each with a description of one such part.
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
        let Some(list) = repository.read_list(number)? else {
            return Ok(Listed { number, time: None, partitions: 0, bytes: 0 });
        };
        let time = Some(Timestamp(list.manifest.time_ms));
        let partitions = list.partitions();
        let bytes = list.bytes();
        Ok(Listed { number, time, partitions, bytes })
    })
}

pub fn run(options: &RestoreOptions, location: &Location) -> Result<Restored, RestoreError> {
    let config = options.config.as_ref();
    let target = Target::check(&options.directory, None)?;
    let repository = Repository::open(location, config)?;
    let (number, list) = choose(&repository, options.number)?;
    let unfinished = target.begin(list.folders[ROOT].mode)?;
    let root = unfinished.path();
    let work = root.join(WORK_NAME);
    let stage = work.join(STAGE_NAME);
    let access = root.metadata().map_err(failed("read", root))?;

    let meter = Meter::new("restore", None, options.shows_progress);
    meter.print(&format!("downloading backup {number}"));
    let damage = download_all(options, &repository, number, &list, &stage, &meter)?;

    meter.print("building the indexes");
    set_attributes(&list, &stage, &access)?;
    // The indexes and checkpoints get the permissions that the backed-up server's files had.
    Access::of(&stage).map_err(failed("read", &stage))?.set_umask();
    let allows_damage = options.allows_damage || list.allows_damage;
    let repairs = match close_logs(&list, &work, &damage, allows_damage) {
        Ok(repairs) => repairs,
        Err(BackupError::Damaged(text)) => return Err(RestoreError::DamagedObject(text)),
        Err(error) => return Err(error.into()),
    };
    let prefix_warning = tiered_prefix::follow_copy(&stage, &repository.bucket, &list, config)?;

    destination::copy_owner_to_new_files(&stage, &access)?;
    let bytes = super::list(&stage)?.bytes;
    for name in files::names(&stage)? {
        if !NOT_COPIED.contains(&name.as_str()) {
            fs::rename(stage.join(&name), root.join(&name)).map_err(failed("write to", root))?;
        }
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
        warnings: damage.into_values().chain(repairs).chain(prefix_warning).collect(),
    })
}

/// Downloads all files of backup `number` into `stage`. A damaged part is an error, unless the
/// operator allows damage.
fn download_all(
    options: &RestoreOptions,
    repository: &Repository,
    number: u64,
    list: &FileList,
    stage: &Path,
    meter: &Meter,
) -> Result<Damage, RestoreError> {
    meter.add_to_total(list.bytes());
    let damage = Mutex::new(Damage::new());
    let every_file = |_: &str, _: &str| true;
    download::files(repository, list, stage, every_file, |path, _, fetched| {
        meter.count_and_throttle(&fetched.bytes);
        let Some(text) = fetched.damage else { return Ok(()) };
        if !repository.numbers()?.contains(&number) {
            return Err(RestoreError::Replaced(number));
        }
        if !options.allows_damage {
            return Err(RestoreError::DamagedObject(text));
        }
        damage.lock().unwrap_or_else(PoisonError::into_inner).insert(path.to_owned(), text);
        Ok(())
    })?;
    Ok(damage.into_inner().unwrap_or_else(PoisonError::into_inner))
}

/// The numbers of the backups, oldest first. Fails if there is no backup.
fn numbers(repository: &Repository) -> Result<Vec<u64>, RestoreError> {
    let numbers = repository.numbers()?;
    if numbers.is_empty() {
        return Err(RestoreError::EmptyPrefix(repository.bucket.location().clone()));
    }
    Ok(numbers)
}

/// Returns the number and the file list of the `requested` backup, or of the newest. If the newest
/// backup is damaged, no older one is chosen instead, because that one would lack records.
fn choose(
    repository: &Repository,
    requested: Option<u64>,
) -> Result<(u64, FileList), RestoreError> {
    let numbers = numbers(repository)?;
    let number = requested.or(numbers.last().copied()).expect("there is a backup");
    if !numbers.contains(&number) {
        return Err(RestoreError::NoSuchBackup(repository.bucket.location().clone(), number));
    }
    let Some(list) = repository.read_list(number)? else {
        return Err(RestoreError::DamagedList(repository.url(&list_key(number))));
    };
    Ok((number, list))
}

/// The recorded attributes of a downloaded file or folder.
struct Attributes {
    path: PathBuf,
    mode: u32,
    /// `None` for a folder.
    modified_ns: Option<u64>,
}

impl Attributes {
    /// Sets the attributes and the owner of `access`, and syncs the file or folder.
    fn apply(&self, access: &Metadata) -> std::io::Result<()> {
        let file = File::open(&self.path)?;
        files::set_access(&file, access, self.mode);
        if let Some(modified_ns) = self.modified_ns {
            file.set_modified(UNIX_EPOCH + Duration::from_nanos(modified_ns))?;
        }
        file.sync_all()
    }
}

/// Gives the files and folders their recorded modes and times, and the owner of `access`, durably.
fn set_attributes(list: &FileList, stage: &Path, access: &Metadata) -> Result<(), BackupError> {
    let mut entries = Vec::new();
    for (folder, name, file) in list.files() {
        let path = stage.join(folder).join(name);
        let modified_ns = Some(file.modified_ns);
        entries.push(Attributes { path, mode: file.mode | 0o600, modified_ns });
    }
    for (name, folder) in &list.folders {
        let path = stage.join(name);
        entries.push(Attributes { path, mode: folder.mode | 0o700, modified_ns: None });
    }
    parallel::try_map(entries.iter(), THREADS, |attributes| {
        attributes.apply(access).map_err(failed("write", &attributes.path))
    })?;
    Ok(())
}

/// Turns the downloaded files into a cleanly stopped directory, by running the last steps of a
/// backup to a directory. Returns a line for each repair.
fn close_logs(
    list: &FileList,
    work: &Path,
    damage: &Damage,
    allows_damage: bool,
) -> Result<Vec<String>, BackupError> {
    // Those steps copy the root's files from a source directory, so the files are moved into a
    // folder that stands for the source.
    let stage = work.join(STAGE_NAME);
    let source = work.join(SCRATCH_NAME);
    let mut names: Vec<&str> = list.folders[ROOT].files.keys().map(String::as_str).collect();
    fs::create_dir(&source).map_err(failed("make", &source))?;
    for name in &names {
        fs::rename(stage.join(name), source.join(name)).map_err(failed("write to", &source))?;
    }
    // `finish_root` copies this file itself.
    names.retain(|name| *name != member::FILE_NAME);
    let root_files = SmallFile::read_all(&source, &names)?;

    let options = &BackupOptions { directory: source, allows_damage, ..Default::default() };
    let identity = &list.identity().expect("a decoded list has an identity");
    let job = Setup { options, identity, work, has_backup: false }.job();
    let folders = parallel::try_map(list.manifest.partitions.keys(), THREADS, |name| {
        let assembled = downloaded_folder(list, &stage, name, damage)?;
        folder::close(&job, assembled)
    })?;
    job.finish_root(&root_files, folders, list.manifest.clone())?;
    if let Some(text) = super::unreadable_metadata(&stage) {
        job.report_damage(text)?;
    }
    Ok(job.into_warnings())
}

/// Describes a downloaded partition for [`folder::close`], and removes its catalog if it is
/// damaged.
fn downloaded_folder(
    list: &FileList,
    stage: &Path,
    name: &str,
    damage: &Damage,
) -> Result<AssembledFolder, BackupError> {
    let entry = &list.manifest.partitions[name];
    let folder = &list.folders[name];
    let directory = PartitionDirectory::parse(name).expect("a decoded list has only partitions");
    let reached = Offset(folder.reached.max(entry.log_end));
    let partition = Partition {
        topic_id: entry.topic_id.as_deref().and_then(|text| id::decode(text).ok()).map(TopicId),
        log_start: Offset(entry.log_start),
        source_end: entry.source_end.map(Offset),
        first_dirty: folder.first_dirty.map(Offset),
        remote: TieredPart { bases: entry.remote.clone(), ..TieredPart::default() },
        ..Partition::empty((directory.topic, directory.partition), stage, reached)?
    };
    // Recovery refuses a damaged catalog, and `remote repair` rebuilds a missing one.
    let catalog = stage.join(name).join(CATALOG_NAME);
    if damage.contains_key(&catalog) {
        fs::remove_file(&catalog).map_err(failed("remove", &catalog))?;
    }

    // The map puts the intact and the damaged pieces in the order of their offsets.
    let mut pieces = BTreeMap::new();
    let mut damaged = Vec::new();
    for piece in entry.pieces.iter().chain(&folder.damaged).cloned() {
        let path = stage.join(name).join(piece.name(FileKind::Log));
        if folder.damaged.contains(&piece) || damage.contains_key(&path) {
            damaged.push(piece.base);
        }
        let topic_id = entry.topic_id.clone();
        pieces.insert(piece.base, StoredPiece { piece, topic_id, path, is_previous: false });
    }
    let copied = CopiedPartition { partition, pieces: pieces.into_values().collect(), damaged };
    Ok(AssembledFolder::downloaded(copied, stage.join(name)))
}
