//! The step before every command that writes to a directory: it refuses the wrong kind of
//! directory, and makes the command's new files fit the directory's owner.

mod kind;

mod purpose;

use std::io;
use std::path::{Path, PathBuf};

use super::args::convert::Convert;
use super::args::remote::Remote;
use super::args::{Command, Repair};
use crate::bucket::Location;
use crate::inspect::access::Access;
use crate::inspect::places::{partition_of, root_of};
use crate::internals::backup::is_backup;
use crate::internals::shell::shell_word;
use kind::Kind;
use purpose::Purpose;

/// Why a command does not begin. Nothing was changed.
#[derive(Debug, thiserror::Error)]
pub enum WrongDirectory {
    /// The directory is of a kind that the command must not write to.
    #[error("{} is {description}; {remedy}", .path.display())]
    Kind {
        /// The directory.
        path: PathBuf,
        /// The kind of the directory, in words.
        description: &'static str,
        /// Advice on what to do instead.
        remedy: String,
    },
    /// A new directory would lie in a data directory or a backup.
    #[error(
        "{} lies inside {}, which is {description}; name a place apart from it",
        .path.display(), .outer.display()
    )]
    Inside {
        /// The new directory.
        path: PathBuf,
        /// The directory that would hold it.
        outer: PathBuf,
        /// The kind of the outer directory, in words.
        description: &'static str,
    },
    /// The directory can't be listed.
    #[error("cannot read {}: {error}", .path.display())]
    Unreadable {
        /// The directory.
        path: PathBuf,
        /// The error of the system call.
        error: io::Error,
    },
    /// Root may not take the owner's id, as in a container without that capability.
    #[error(
        "cannot create files for user {user}, who owns {}: {error}; run the command as that user",
        .path.display()
    )]
    Owner {
        /// The directory.
        path: PathBuf,
        /// Its owner.
        user: u32,
        /// The error of the system call.
        error: io::Error,
    },
}

/// Checks an offline tool's directory, and sets the umask and the owner for its new files where
/// needed. This has to run before the tool starts any thread.
pub(super) fn enter(command: &Command) -> Result<(), WrongDirectory> {
    match command {
        Command::Recover(recover) => enter_as_owner(Purpose::Recover, &recover.dir),
        Command::Repair(repair) => enter_for_repair(repair),
        Command::Remote(
            Remote::Claim(target)
            | Remote::Download { target, .. }
            | Remote::Repair { target, .. }
            | Remote::TakeOver { target, .. },
        ) => enter_as_owner(Purpose::Remote, &target.dir),
        // `backup` and `restore` give each copied file the owner of its original.
        Command::Backup(backup) => {
            if is_local(&backup.dir) {
                check(Purpose::CopyFrom, &backup.dir)?;
            }
            enter_for_copy(Purpose::BackUpTo, &backup.dir, &backup.dest)
        }
        Command::Restore(restore) => match &restore.dir {
            Some(target) => enter_for_copy(Purpose::CopyTo, &restore.backup, target),
            None => Ok(()),
        },
        Command::Man(man) => check(Purpose::ManPages, &man.dir).map(drop),
        _ => Ok(()),
    }
}

/// Prepares `cluster found`, `seed`, `leave` or `accept`. One run may write to the directories of
/// several users, so these commands set the owner of each file themselves.
pub(super) fn enter_for_conversion(action: &Convert) -> Result<(), WrongDirectory> {
    let (purpose, directory) = match action {
        Convert::Found { dir, controller, .. } => {
            for path in controller {
                check(Purpose::Seed, path)?;
            }
            (Purpose::Found, dir)
        }
        Convert::Seed { dir, .. } => (Purpose::Seed, dir),
        Convert::Leave { dir, .. } => (Purpose::Leave, dir),
        Convert::Accept { dir, .. } => (Purpose::Accept, dir),
    };
    check(purpose, directory)?;
    if let Ok(access) = Access::of(directory) {
        access.set_umask();
    }
    Ok(())
}

/// Refuses a directory that no server may run on. It changes nothing.
pub(super) fn check_for_server(path: &Path, joins: bool) -> Result<(), WrongDirectory> {
    let purpose = if joins { Purpose::Join } else { Purpose::Serve };
    let kind = match check(purpose, path) {
        // The server's start runs into the same error, and reports it with a remedy.
        Err(WrongDirectory::Unreadable { .. }) => return Ok(()),
        checked => checked?,
    };
    if kind == Kind::Empty
        && let Some(outer) = kind::enclosing(path)
        && is_backup(&outer)
    {
        return Err(inside(path, outer));
    }
    let Some((link, backup)) = kind::link_into_backup(path) else { return Ok(()) };
    let remedy = format!(
        "a server would delete its expired records through the link {}. Run `uringlog restore {} \
         NEW_DIR`, and replace the link with that folder of NEW_DIR",
        link.display(),
        shell_word(&backup.to_string_lossy())
    );
    Err(WrongDirectory::Kind { path: backup, description: Kind::Backup.description(), remedy })
}

fn check(purpose: Purpose, path: &Path) -> Result<Kind, WrongDirectory> {
    let unreadable = |error| WrongDirectory::Unreadable { path: path.to_owned(), error };
    let kind = Kind::of(path).map_err(unreadable)?;
    match purpose::remedy(purpose, kind, path) {
        Some(remedy) => {
            let description = kind.description();
            Err(WrongDirectory::Kind { path: path.to_owned(), description, remedy })
        }
        None => Ok(kind),
    }
}

fn enter_as_owner(purpose: Purpose, path: &Path) -> Result<(), WrongDirectory> {
    check(purpose, path)?;
    // The command itself reports a directory that is missing.
    let Ok(access) = Access::of(path) else { return Ok(()) };
    access.set_umask();
    let refused = |error| WrongDirectory::Owner { path: path.to_owned(), user: access.user, error };
    access.create_as_owner().map_err(refused)
}

fn enter_for_repair(repair: &Repair) -> Result<(), WrongDirectory> {
    let source = &repair.directory;
    let is_partition = partition_of(source).is_some()
        && Kind::of(source).is_ok_and(|kind| kind == Kind::Partition);
    let root = if is_partition { root_of(source) } else { source.clone() };
    let Some(copy) = &repair.to else { return enter_as_owner(Purpose::RepairInPlace, &root) };
    check_destination(Purpose::CopyTo, source, copy)?;
    enter_as_owner(Purpose::CopyFrom, &root)
}

fn enter_for_copy(purpose: Purpose, from: &Path, to: &Path) -> Result<(), WrongDirectory> {
    if is_local(to) {
        check_destination(purpose, from, to)?;
    }
    // Files from a bucket take their permissions from the directory that they are restored into.
    let model = if is_local(from) { Some(from) } else { to.ancestors().find(|path| path.exists()) };
    if let Ok(access) = Access::of(model.unwrap_or(Path::new("."))) {
        access.set_umask();
    }
    Ok(())
}

fn check_destination(purpose: Purpose, from: &Path, to: &Path) -> Result<(), WrongDirectory> {
    match check(purpose, to) {
        Ok(Kind::Empty) => {}
        // The command itself reports why it cannot use such a path.
        Ok(_) | Err(WrongDirectory::Unreadable { .. }) => return Ok(()),
        Err(wrong) => return Err(wrong),
    }
    match kind::enclosing(to) {
        // Each command has its own message for a copy inside its source.
        Some(outer) if from.canonicalize().is_ok_and(|source| source == outer) => Ok(()),
        Some(outer) => Err(inside(to, outer)),
        None => Ok(()),
    }
}

fn inside(path: &Path, outer: PathBuf) -> WrongDirectory {
    let description = Kind::of(&outer).map_or("a data directory", Kind::description);
    WrongDirectory::Inside { path: path.to_owned(), outer, description }
}

/// Whether `path` is a local path and not a bucket's URL. A malformed URL is not local either: it
/// may contain keys, so no message of this module may repeat it.
fn is_local(path: &Path) -> bool {
    matches!(Location::of(path), Ok(None))
}
