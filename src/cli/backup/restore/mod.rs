//! `uringlog restore`: verifies a backup and copies it into an empty directory. The backup is only
//! read, so it may lie on a read-only mount.
//!
//! `verify` checks the batches, indexes and checkpoints. The manifest shows what that can't: that
//! no folder or segment is missing, and that each segment has the bytes it was written with.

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
use super::manifest::{self, Manifest, Piece};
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
    /// Which backup of a bucket; by default the newest.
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
    /// Those of internal topics and the metadata log included.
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

/// The files and folders to copy, by paths below the backup.
#[derive(Default)]
struct Listing {
    folders: Vec<String>,
    files: Vec<PathBuf>,
    bytes: u64,
    left_out: Vec<String>,
}

struct Job<'a> {
    options: &'a RestoreOptions,
    /// `None` unless it describes the files: it may be damaged, or a server may have run since.
    manifest: Option<&'a Manifest>,
    meter: Meter,
}

/// Restores a backup.
///
/// # Errors
/// [`RestoreError`]; what was copied is removed again.
pub fn run(options: &RestoreOptions) -> Result<Restored, RestoreError> {
    let location = |path| Location::of(path).map_err(BackupError::from);
    match (location(&options.backup)?, location(&options.directory)?) {
        (_, Some(_)) => Err(BackupError::RemoteDirectory.into()),
        (Some(location), None) => remote::run(options, &location),
        (None, None) if options.number.is_some() => {
            Err(BackupError::OnlyForBuckets("--backup").into())
        }
        (None, None) => from_directory(options),
    }
}

fn from_directory(options: &RestoreOptions) -> Result<Restored, RestoreError> {
    let root = &options.backup;
    let _unchanging = lock_shared(root)?;
    let manifest = Manifest::read(root)?;
    let sign = served::sign(root, manifest.as_ref());
    let has = |name: &str| root.join(name).exists();
    if sign.is_some() && (!has(clean_shutdown::FILE_NAME) || has(journal_count::FILE_NAME)) {
        return Err(RestoreError::Crashed(root.clone()));
    }
    let listing = list(root)?;
    let target = Target::check(&options.directory, Some(root))?;
    let meter = Meter::new("restore", None, options.shows_progress);
    let job = Job { options, manifest: manifest.as_ref().filter(|_| sign.is_none()), meter };
    job.meter.say("verifying the backup");
    let mut damage = [job.missing(), job.findings(&listing)?].concat();
    let found = SettingsRecord::read(root);
    damage.extend(found.as_ref().err().map(ToString::to_string));
    damage.extend(manifest.is_none().then(|| format!("{} is damaged", manifest::FILE_NAME)));
    job.refuse(&damage)?;
    let settings = SettingsRecord::of_backup(found.clone().ok().flatten());
    let unfinished = target.begin(root.metadata().map_err(failed("read", root))?.mode())?;
    damage.extend(job.copy(&listing, unfinished.path())?);
    job.refuse(&damage)?;
    if let Some(manifest) = job.manifest {
        super::tiered::drop_all_misleading_epochs(unfinished.path(), manifest)?;
    }
    // A server that has run on the backup has changed the settings. Lost ones keep their checksum,
    // so that the first start is refused.
    let has_catalogs = manifest.as_ref().is_some_and(Manifest::has_catalogs);
    let time = manifest.as_ref().map(|it| Timestamp(it.time_ms));
    if let Some(manifest) = manifest.filter(|_| sign.is_some() && found.is_ok()) {
        unfinished.renew_manifest(manifest, &settings)?;
    }
    let is_store = store::is_store(root);
    if is_store {
        unfinished.finish_store()?;
    } else {
        unfinished.finish(root, &settings)?;
    }
    let mut warnings = [damage, listing.left_out].concat();
    warnings.extend(sign.map(|it| {
        format!("a server has run on the backup ({it}); what it has written is restored too")
    }));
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

/// Keeps servers and `uringlog backup` out, without writing anything. A copy of a backup may lack
/// the lock's file.
fn lock_shared(root: &Path) -> Result<Option<File>, RestoreError> {
    let path = root.join(LOCK_FILE);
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
    let file = match File::open(&path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed("read", &path))?,
    };
    let is_held = matches!(
        fcntl_lock(&file, FlockOperation::NonBlockingLockShared),
        Err(Errno::ACCESS | Errno::AGAIN)
    );
    // A new backup may just have taken the place of the one whose file is open.
    let inode = |found: std::io::Result<fs::Metadata>| found.ok().map(|it| it.ino());
    match is_held || inode(file.metadata()) != inode(path.metadata()) {
        true => Err(RestoreError::InUse(root.to_owned())),
        false => Ok(Some(file)),
    }
}

/// Kafka refuses a directory with a folder that is no partition's, so those stay behind.
fn list(root: &Path) -> Result<Listing, BackupError> {
    let mut listing = Listing::default();
    let mut paths = Vec::new();
    for name in files::names(root)? {
        match PartitionDirectory::parse(&name).map(|it| it.state) {
            Ok(DirectoryState::Deleted(_)) => {}
            Ok(_) if root.join(&name).is_dir() => {
                let inside = files::names(&root.join(&name))?;
                paths.extend(inside.iter().map(|it| Path::new(&name).join(it)));
                listing.folders.push(name);
            }
            _ if NOT_COPIED.contains(&name.as_str()) || name == root_files::LOST_AND_FOUND => {}
            _ => paths.push(name.into()),
        }
    }
    for path in paths {
        match root.join(&path).metadata() {
            Ok(found) if found.is_file() => {
                listing.bytes += found.len();
                listing.files.push(path);
            }
            _ => listing
                .left_out
                .push(format!("{} is no file of a server, and is left out", path.display())),
        }
    }
    Ok(listing)
}

/// The manifest does not list the snapshot that stands for a running member's metadata log. A
/// broker that has founded a cluster has no such log until it has joined.
fn unreadable_metadata(root: &Path) -> Option<String> {
    let has_joined = member::is_member(root) && !root.join(founding::FILE_NAME).exists();
    (has_joined && inventory::image_in(root).is_none())
        .then(|| format!("{} cannot be read", comparison::metadata_name()))
}

impl Job<'_> {
    fn refuse(&self, damage: &[String]) -> Result<(), RestoreError> {
        match damage.is_empty() || self.options.allows_damage {
            true => Ok(()),
            false => Err(RestoreError::Damaged(self.options.backup.clone(), damage.to_vec())),
        }
    }

    /// Names the files that the manifest lists and the backup lacks.
    fn missing(&self) -> Vec<String> {
        let root = &self.options.backup;
        let mut found = Vec::new();
        for (name, entry) in self.manifest.iter().flat_map(|it| &it.partitions) {
            let folder = root.join(name);
            if !folder.is_dir() {
                found.push(format!("{} is missing", folder.display()));
                continue;
            }
            if topic_id_in(&folder).map(|it| id::encode(it.0)) != entry.topic_id {
                found.push(format!("{} has lost its topic id", folder.display()));
            }
            if entry.remote.is_some() && !folder.join(CATALOG_NAME).is_file() {
                found.push(format!("{} is missing", folder.join(CATALOG_NAME).display()));
            }
            for piece in &entry.pieces {
                let path = folder.join(piece.name(FileKind::Log));
                match path.metadata().map(|it| it.len()) {
                    Ok(bytes) if bytes == piece.bytes => {}
                    Ok(bytes) => {
                        found.push(format!(
                            "{} has {bytes} of {} bytes",
                            path.display(),
                            piece.bytes
                        ));
                    }
                    Err(error) => found.push(format!("{}: {error}", path.display())),
                }
            }
        }
        found.extend(unreadable_metadata(root));
        found
    }

    /// The findings of `uringlog verify` in the files that are copied.
    fn findings(&self, listing: &Listing) -> Result<Vec<String>, RestoreError> {
        let root = &self.options.backup;
        let threads = affinity::allowed_cores().len();
        let options =
            VerifyOptions { directory: root.clone(), threads, is_deep: false, json: false };
        let is_left_out = |path: &Path| {
            let name = path.strip_prefix(root).ok().and_then(|it| it.iter().next());
            name.is_some_and(|name| {
                root.join(name).is_dir() && !listing.folders.iter().any(|it| name == it.as_str())
            })
        };
        let mut problems = Vec::new();
        for finding in verify::findings(&options)? {
            if finding.kind != verify::Kind::Note && !is_left_out(&finding.path) {
                problems.push(format!("{}: {}", finding.path.display(), finding.what));
            }
        }
        Ok(problems)
    }

    /// Returns the segments whose checksums differ from the manifest's.
    fn copy(&self, listing: &Listing, to: &Path) -> Result<Vec<String>, BackupError> {
        let root = &self.options.backup;
        self.meter.expect(listing.bytes);
        for name in &listing.folders {
            fs::create_dir(to.join(name)).map_err(failed("make", &to.join(name)))?;
        }
        let damaged = parallel::try_map(listing.files.iter(), THREADS, |path| {
            let crc = self.copy_file(&root.join(path), &to.join(path))?;
            let is_changed = self.piece_at(path).is_some_and(|it| it.crc != crc);
            Ok::<_, BackupError>(is_changed.then(|| {
                format!(
                    "{} has another checksum than it was written with",
                    root.join(path).display()
                )
            }))
        })?;
        parallel::try_map(listing.folders.iter(), THREADS, |name| {
            let from = root.join(name);
            let to = to.join(name);
            let original = from.metadata().map_err(failed("read", &from))?;
            let folder = File::open(&to).map_err(failed("read", &to))?;
            files::set_access(&folder, &original, original.mode() | 0o700);
            folder.sync_all().map_err(failed("sync", &to))
        })?;
        Ok(damaged.into_iter().flatten().collect())
    }

    fn piece_at(&self, path: &Path) -> Option<&Piece> {
        let (folder, name) = path.to_str()?.split_once('/')?;
        let base: u64 = name.strip_suffix(".log")?.parse().ok()?;
        let pieces = &self.manifest?.partitions.get(folder)?.pieces;
        pieces.binary_search_by_key(&base, |it| it.base).ok().map(|number| &pieces[number])
    }

    /// Returns the CRC-32C of the bytes. A served backup has journals and indexes that are mostly
    /// zeros, which are not written.
    fn copy_file(&self, from: &Path, to: &Path) -> Result<u32, BackupError> {
        let mut source = File::open(from).map_err(failed("read", from))?;
        let original = source.metadata().map_err(failed("read", from))?;
        let target = files::create(to)?;
        let mut at = 0;
        let mut crc = 0;
        let mut buffer = Vec::new();
        while at < original.len() {
            buffer.resize(usize_of(self.meter.read_bytes().min(original.len() - at)), 0);
            source.read_exact(&mut buffer).map_err(failed("read", from))?;
            if buffer.iter().any(|byte| *byte != 0) {
                target.write_all_at(&buffer, at).map_err(failed("write", to))?;
            }
            self.meter.count(&buffer);
            at = at + u64_of(buffer.len());
            crc = crc32c::crc32c_append(crc, &buffer);
        }
        let finished = target.set_len(at).and_then(|()| files::finish(&target, &original));
        finished.map(|()| crc).map_err(failed("write", to))
    }
}
