//! `uringlog restore`: verifies a backup and copies it into an empty directory. The backup is only
//! read, so it may lie on a read-only mount.
//!
//! `verify` checks the batches, indexes and checkpoints. The manifest allows two further checks:
//! that no folder or segment is missing, and that each segment has the bytes it was written with.

mod error;

mod target;

mod remote;

mod tiered_prefix;

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};

use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;

use super::error::{BackupError, failed};
use super::manifest::{self, Entry, Manifest, Piece};
use super::meter::Meter;
use super::{Dependency, THREADS, comparison, destination, files, inventory, served};
use crate::broker::files::directory::topic_id_in;
use crate::broker::files::settings_record::{self, SettingsRecord};
use crate::broker::files::{founding, member, store};
use crate::bucket::Location;
use crate::config::ServerConfig;
use crate::disk::lock::LOCK_FILE;
use crate::format::names::{DirectoryState, FileKind, PartitionDirectory};
use crate::format::remote::CATALOG_NAME;
use crate::format::{clean_shutdown, id, journal_count, properties, root_files};
use crate::inspect::verify::{self, VerifyOptions};
use crate::internals::parallel;
use crate::ring::affinity;
use crate::units::{Timestamp, u64_of, usize_of};
pub use error::RestoreError;
pub use remote::{Listed, backups};
use target::Target;

/// Files at the root that are not copied as they are.
const NOT_COPIED: [&str; 10] = [
    LOCK_FILE,
    properties::FILE_NAME,
    settings_record::FILE_NAME,
    journal_count::SETTINGS_MARKER_NAME,
    root_files::RESERVE,
    root_files::BACKUP_RESTORED,
    root_files::BACKUP_SERVED,
    root_files::REMOTE_GUARD,
    root_files::REMOTE_OWNER,
    root_files::REMOTE_DELETIONS,
];

/// The options of `uringlog restore`.
#[derive(Clone, Debug)]
pub struct RestoreOptions {
    /// The backup: a directory, or `s3://BUCKET/PREFIX`.
    pub backup: PathBuf,
    /// The number of the backup in a bucket; by default the newest backup is chosen.
    pub number: Option<u64>,
    /// The new data directory.
    pub directory: PathBuf,
    /// Whether damage in the backup is only a warning.
    pub allows_damage: bool,
    /// The settings with a bucket's endpoint and keys; by default those of the AWS tools.
    pub config: Option<ServerConfig>,
    /// Whether progress goes to standard error.
    pub shows_progress: bool,
}

/// A finished restore.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Restored {
    /// The number of the backup in its bucket.
    pub number: Option<u64>,
    /// The instant that the backup shows; `None` if its manifest is damaged.
    pub time: Option<Timestamp>,
    /// Whether the backup is that of a cluster's broker.
    pub is_member: bool,
    /// Whether the backup is that of a store of the library.
    pub is_store: bool,
    /// The number of partitions, including those of internal topics and the metadata log.
    pub partitions: usize,
    /// The size of all files together.
    pub bytes: u64,
    /// The settings of the backed-up server.
    pub settings: SettingsRecord,
    /// Set if that server had a bucket for tiered topics.
    pub tiered: Option<Dependency>,
    /// A line for each thing that is damaged or left out.
    pub warnings: Vec<String>,
}

/// The files and folders to copy, by their paths relative to the backup.
#[derive(Default)]
struct Listing {
    folders: Vec<String>,
    files: Vec<PathBuf>,
    bytes: u64,
    /// A warning for each entry that is not copied.
    left_out: Vec<String>,
}

struct DirectoryRestore<'a> {
    options: &'a RestoreOptions,
    /// `None` if the manifest is damaged, or if a server has run on the backup since it was
    /// written.
    manifest: Option<&'a Manifest>,
    meter: Meter,
}

/// Restores a backup.
///
/// # Errors
/// [`RestoreError`]. The files that were copied are then removed again.
pub fn run(options: &RestoreOptions) -> Result<Restored, RestoreError> {
    let backup_location = Location::of(&options.backup).map_err(BackupError::from)?;
    let directory_location = Location::of(&options.directory).map_err(BackupError::from)?;
    if directory_location.is_some() {
        return Err(BackupError::RemoteDirectory.into());
    }
    match backup_location {
        Some(location) => remote::run(options, &location),
        None if options.number.is_some() => Err(BackupError::OnlyForBuckets("--backup").into()),
        None => from_directory(options),
    }
}

fn from_directory(options: &RestoreOptions) -> Result<Restored, RestoreError> {
    let root = &options.backup;
    let _backup_lock = lock_shared(root)?;
    let manifest = Manifest::read(root)?;
    let server_evidence = served::evidence(root, manifest.as_ref());
    let was_served = server_evidence.is_some();
    if was_served && !was_stopped_cleanly(root) {
        return Err(RestoreError::Crashed(root.clone()));
    }
    let listing = list(root)?;
    let target = Target::check(&options.directory, Some(root))?;
    let restore = DirectoryRestore {
        options,
        manifest: if was_served { None } else { manifest.as_ref() },
        meter: Meter::new("restore", None, options.shows_progress),
    };

    restore.meter.print("verifying the backup");
    let mut damage = restore.find_missing();
    damage.extend(restore.verify(&listing)?);
    let recorded_settings = SettingsRecord::read(root);
    let are_settings_readable = recorded_settings.is_ok();
    if let Err(error) = &recorded_settings {
        damage.push(error.to_string());
    }
    if manifest.is_none() {
        damage.push(format!("{} is damaged", manifest::FILE_NAME));
    }
    restore.refuse_damage(&damage)?;
    let settings = SettingsRecord::of_backup(recorded_settings.ok().flatten());

    let backup_mode = root.metadata().map_err(failed("read", root))?.mode();
    let unfinished = target.begin(backup_mode)?;
    damage.extend(restore.copy(&listing, unfinished.path())?);
    restore.refuse_damage(&damage)?;
    if let Some(manifest) = restore.manifest {
        super::tiered::drop_all_misleading_epochs(unfinished.path(), manifest)?;
    }

    let has_catalogs = manifest.as_ref().is_some_and(Manifest::has_catalogs);
    let time = manifest.as_ref().map(|manifest| Timestamp(manifest.time_ms));
    // A server that has run on the backup has changed the settings, so the manifest needs their new
    // checksum. If the settings are lost, the old checksum stays, and the first start is refused.
    if was_served
        && are_settings_readable
        && let Some(manifest) = manifest
    {
        unfinished.renew_manifest(manifest, &settings)?;
    }
    let is_store = store::is_store(root);
    if is_store {
        unfinished.finish_store()?;
    } else {
        unfinished.finish(root, &settings)?;
    }

    let mut warnings = [damage, listing.left_out].concat();
    if let Some(evidence) = server_evidence {
        warnings.push(format!(
            "a server has run on the backup ({evidence}); what it has written is restored too"
        ));
    }
    Ok(Restored {
        number: None,
        time,
        is_member: member::is_member(root),
        is_store,
        partitions: listing.folders.len(),
        bytes: listing.bytes,
        tiered: Dependency::of_restored(root, has_catalogs),
        settings,
        warnings,
    })
}

fn was_stopped_cleanly(root: &Path) -> bool {
    root.join(clean_shutdown::FILE_NAME).exists() && !root.join(journal_count::FILE_NAME).exists()
}

/// Checks that `root` is a backup, and keeps servers and `uringlog backup` out of it, without
/// writing anything. Returns `None` if the lock file is absent, as it may be in a copy of a backup.
fn lock_shared(root: &Path) -> Result<Option<File>, RestoreError> {
    if let Some(aside) = destination::moved_aside(root) {
        return Err(RestoreError::MovedAside(aside));
    }
    fs::read_dir(root).map_err(failed("read", root))?;
    if !root.join(manifest::FILE_NAME).is_file() {
        return Err(RestoreError::NoBackup(root.to_owned()));
    }
    if !store::is_store(root) {
        let identity = root.join(properties::FILE_NAME);
        identity.metadata().map_err(failed("read", &identity))?;
    }

    let path = root.join(LOCK_FILE);
    let file = match File::open(&path) {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(failed("read", &path)(error).into()),
    };
    let outcome = fcntl_lock(&file, FlockOperation::NonBlockingLockShared);
    if matches!(outcome, Err(Errno::ACCESS | Errno::AGAIN)) {
        return Err(RestoreError::InUse(root.to_owned()));
    }

    // A new backup may just have replaced the one whose lock file is open.
    let locked_inode = file.metadata().ok().map(|metadata| metadata.ino());
    let current_inode = path.metadata().ok().map(|metadata| metadata.ino());
    if locked_inode != current_inode {
        return Err(RestoreError::InUse(root.to_owned()));
    }
    Ok(Some(file))
}

/// Lists the files to copy. A folder that is no partition's is left out, because Kafka refuses a
/// data directory that has one.
fn list(root: &Path) -> Result<Listing, BackupError> {
    let mut listing = Listing::default();
    let mut paths = Vec::new();
    for name in files::names(root)? {
        let state = PartitionDirectory::parse(&name).ok().map(|directory| directory.state);
        if matches!(state, Some(DirectoryState::Deleted(_))) {
            continue;
        }
        if state.is_some() && root.join(&name).is_dir() {
            for file_name in files::names(&root.join(&name))? {
                paths.push(Path::new(&name).join(file_name));
            }
            listing.folders.push(name);
        } else if !NOT_COPIED.contains(&name.as_str()) && name != root_files::LOST_AND_FOUND {
            paths.push(name.into());
        }
    }

    for path in paths {
        if let Ok(metadata) = root.join(&path).metadata()
            && metadata.is_file()
        {
            listing.bytes += metadata.len();
            listing.files.push(path);
        } else {
            let warning = format!("{} is no file of a server, and is left out", path.display());
            listing.left_out.push(warning);
        }
    }
    Ok(listing)
}

/// Describes the damage if the backup of a cluster's broker has no readable metadata. This needs a
/// check of its own, because the manifest does not list the snapshot of a running broker's
/// metadata.
fn unreadable_metadata(root: &Path) -> Option<String> {
    // A broker that has founded a cluster has no metadata log until it has joined that cluster.
    let has_joined = member::is_member(root) && !root.join(founding::FILE_NAME).exists();
    if has_joined && inventory::image_in(root).is_none() {
        return Some(format!("{} cannot be read", comparison::metadata_folder_name()));
    }
    None
}

/// Adds a line to `damage` for each way in which a folder falls short of its manifest entry.
fn check_folder(folder: &Path, entry: &Entry, damage: &mut Vec<String>) {
    if !folder.is_dir() {
        damage.push(format!("{} is missing", folder.display()));
        return;
    }
    let topic_id = topic_id_in(folder).map(|topic_id| id::encode(topic_id.0));
    if topic_id != entry.topic_id {
        damage.push(format!("{} has lost its topic id", folder.display()));
    }
    let catalog = folder.join(CATALOG_NAME);
    if entry.remote.is_some() && !catalog.is_file() {
        damage.push(format!("{} is missing", catalog.display()));
    }

    for piece in &entry.pieces {
        let path = folder.join(piece.name(FileKind::Log));
        match path.metadata().map(|metadata| metadata.len()) {
            Ok(bytes) if bytes == piece.bytes => {}
            Ok(bytes) => {
                damage.push(format!("{} has {bytes} of {} bytes", path.display(), piece.bytes));
            }
            Err(error) => damage.push(format!("{}: {error}", path.display())),
        }
    }
}

impl DirectoryRestore<'_> {
    /// Fails if there is any damage, unless the operator allows it.
    fn refuse_damage(&self, damage: &[String]) -> Result<(), RestoreError> {
        if damage.is_empty() || self.options.allows_damage {
            return Ok(());
        }
        Err(RestoreError::Damaged(self.options.backup.clone(), damage.to_vec()))
    }

    /// Returns a line for each file that the backup should have, and lacks wholly or in part.
    fn find_missing(&self) -> Vec<String> {
        let root = &self.options.backup;
        let mut damage = Vec::new();
        if let Some(manifest) = self.manifest {
            for (name, entry) in &manifest.partitions {
                check_folder(&root.join(name), entry, &mut damage);
            }
        }
        damage.extend(unreadable_metadata(root));
        damage
    }

    /// The findings of `uringlog verify` in the files that are copied.
    fn verify(&self, listing: &Listing) -> Result<Vec<String>, RestoreError> {
        let root = &self.options.backup;
        let threads = affinity::allowed_cores().len();
        let options =
            VerifyOptions { directory: root.clone(), threads, is_deep: false, json: false };
        let is_left_out = |path: &Path| {
            let Ok(relative) = path.strip_prefix(root) else { return false };
            let Some(name) = relative.iter().next() else { return false };
            root.join(name).is_dir()
                && !listing.folders.iter().any(|folder| name == folder.as_str())
        };
        let mut problems = Vec::new();
        for finding in verify::findings(&options)? {
            if finding.kind != verify::Kind::Note && !is_left_out(&finding.path) {
                problems.push(format!("{}: {}", finding.path.display(), finding.what));
            }
        }
        Ok(problems)
    }

    /// Copies the listed files into `to`. Returns a line for each segment whose checksum differs
    /// from the one in the manifest.
    fn copy(&self, listing: &Listing, to: &Path) -> Result<Vec<String>, BackupError> {
        let root = &self.options.backup;
        self.meter.add_to_total(listing.bytes);
        for name in &listing.folders {
            let folder = to.join(name);
            fs::create_dir(&folder).map_err(failed("make", &folder))?;
        }

        let checksums = parallel::try_map(listing.files.iter(), THREADS, |path| {
            self.copy_file(&root.join(path), &to.join(path))
        })?;
        let mut damage = Vec::new();
        for (path, crc) in listing.files.iter().zip(checksums) {
            if self.piece_at(path).is_some_and(|piece| piece.crc != crc) {
                let path = root.join(path);
                damage.push(format!(
                    "{} has another checksum than it was written with",
                    path.display()
                ));
            }
        }

        parallel::try_map(listing.folders.iter(), THREADS, |name| {
            let from = root.join(name);
            let to = to.join(name);
            let original = from.metadata().map_err(failed("read", &from))?;
            let folder = File::open(&to).map_err(failed("read", &to))?;
            files::set_access(&folder, &original, original.mode() | 0o700);
            folder.sync_all().map_err(failed("sync", &to))
        })?;
        Ok(damage)
    }

    /// The manifest's description of the segment at a path of the form `FOLDER/BASE.log`.
    fn piece_at(&self, path: &Path) -> Option<&Piece> {
        let (folder, name) = path.to_str()?.split_once('/')?;
        let base: u64 = name.strip_suffix(".log")?.parse().ok()?;
        let pieces = &self.manifest?.partitions.get(folder)?.pieces;
        let index = pieces.binary_search_by_key(&base, |piece| piece.base).ok()?;
        Some(&pieces[index])
    }

    /// Copies a file, and returns the CRC-32C of its bytes. Chunks of zeros are not written: a
    /// backup on which a server has run has journals and indexes that are mostly zeros.
    fn copy_file(&self, from: &Path, to: &Path) -> Result<u32, BackupError> {
        let mut source = File::open(from).map_err(failed("read", from))?;
        let original = source.metadata().map_err(failed("read", from))?;
        let target = files::create(to)?;
        let mut at = 0;
        let mut crc = 0;
        let mut buffer = Vec::new();
        while at < original.len() {
            buffer.resize(usize_of(self.meter.chunk_bytes().min(original.len() - at)), 0);
            source.read_exact(&mut buffer).map_err(failed("read", from))?;
            if buffer.iter().any(|byte| *byte != 0) {
                target.write_all_at(&buffer, at).map_err(failed("write", to))?;
            }
            self.meter.count_and_throttle(&buffer);
            at += u64_of(buffer.len());
            crc = crc32c::crc32c_append(crc, &buffer);
        }
        target.set_len(at).map_err(failed("write", to))?;
        files::finish_copy(&target, &original).map_err(failed("write", to))?;
        Ok(crc)
    }
}
