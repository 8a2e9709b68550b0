//! Copies folders and files, and preserves the holes of sparse files.

use std::fs;
use std::io::{self, Read, Seek, SeekFrom};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use super::{RepairError, io_error};
use crate::disk::log_file::{open_regular, written};
use crate::format::names::{PartitionDirectory, SegmentFile};
use crate::format::root_files;
use crate::logger;

/// Checks that a copy of `from` may be made at `to`, which must be new and lie outside `from`.
///
/// # Errors
/// [`RepairError::Exists`], [`RepairError::Inside`].
pub fn check(from: &Path, to: &Path) -> Result<(), RepairError> {
    if to.exists() {
        return Err(RepairError::Exists(to.to_owned()));
    }
    if resolve(to).starts_with(resolve(from)) {
        return Err(RepairError::Inside(to.to_owned()));
    }
    Ok(())
}

/// Resolves `..` and links in a path whose end need not exist yet. The longest prefix that exists
/// is canonicalised, and the rest is appended to it.
fn resolve(path: &Path) -> PathBuf {
    let absolute = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    for ancestor in absolute.ancestors() {
        if let Ok(canonical) = fs::canonicalize(ancestor) {
            let rest = absolute.strip_prefix(ancestor).unwrap_or(Path::new(""));
            return canonical.join(rest);
        }
    }
    absolute
}

/// Copies a folder recursively, except for lock files. Links are followed.
///
/// # Errors
/// [`RepairError::Io`].
pub fn tree(from: &Path, to: &Path) -> Result<(), RepairError> {
    copy_folder(from, to, &mut Vec::new())
}

/// `ancestors` has the canonical paths of the folders that the recursion is in. A link may lead
/// anywhere but back to one of these folders.
fn copy_folder(from: &Path, to: &Path, ancestors: &mut Vec<PathBuf>) -> Result<(), RepairError> {
    let canonical = fs::canonicalize(from).map_err(io_error("read", from))?;
    if ancestors.contains(&canonical) {
        let error = io::Error::other("it leads back to a folder that it lies in");
        return Err(io_error("copy", from)(error));
    }
    ancestors.push(canonical);

    let mode = from.metadata().map_err(io_error("read", from))?.mode() | 0o700;
    fs::DirBuilder::new().recursive(true).mode(mode).create(to).map_err(io_error("create", to))?;
    for entry in fs::read_dir(from).map_err(io_error("read", from))? {
        let source = entry.map_err(io_error("read", from))?.path();
        let name = source.file_name().unwrap_or_default();
        let target = to.join(name);
        if is_foreign_and_unreadable(&source) {
            logger::warn!("{source:?} is no part of a log and can't be read: it is not copied");
        } else if source.is_dir() {
            copy_folder(&source, &target, ancestors)?;
        } else if name != root_files::LOCK {
            file(&source, &target).map_err(io_error("copy", &source))?;
        }
    }

    ancestors.pop();
    Ok(())
}

/// Whether a path is no part of a log directory and can't be copied. Examples are another user's
/// `lost+found`, a socket, and a dangling link.
fn is_foreign_and_unreadable(path: &Path) -> bool {
    const KNOWN_ENDINGS: [&str; 4] = [".journal", ".metadata", ".properties", "checkpoint"];
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let is_ours = SegmentFile::parse(&name).is_some()
        || PartitionDirectory::parse(&name).is_ok()
        || KNOWN_ENDINGS.iter().any(|ending| name.ends_with(ending));
    !is_ours && !path.is_file() && fs::read_dir(path).is_err()
}

/// Copies a file durably. Only the ranges with data are copied, so that a sparse index stays
/// sparse.
pub fn file(from: &Path, to: &Path) -> io::Result<()> {
    let (mut source, length) = open_regular(from)?;
    let mode = (source.metadata()?.mode() & 0o666) | 0o600;
    let mut target = fs::File::options().write(true).create_new(true).mode(mode).open(to)?;
    target.set_len(length)?;

    let mut at = 0;
    while let Some((start, end)) = written(&source, at, length)? {
        source.seek(SeekFrom::Start(start))?;
        target.seek(SeekFrom::Start(start))?;
        io::copy(&mut source.by_ref().take(end - start), &mut target)?;
        at = end;
    }

    // Retention uses the modification time for records that have no timestamps.
    target.set_modified(source.metadata()?.modified()?)?;
    target.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_has_the_bytes_and_the_holes() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let from = directory.path().join("a");
        fs::create_dir(&from).expect("created");
        let file = fs::File::create(from.join("sparse")).expect("created");
        file.set_len(10 << 20).expect("sparse");
        std::os::unix::fs::FileExt::write_all_at(&file, b"x", 5 << 20).expect("written");
        fs::write(from.join(".lock"), "").expect("written");
        let to = directory.path().join("b");
        check(&from, &to).expect("nothing is there");
        tree(&from, &to).expect("copied");
        let before = fs::read(from.join("sparse"));
        let after = fs::read(to.join("sparse"));
        assert_eq!(before.expect("readable"), after.expect("readable"));
        assert!(fs::metadata(to.join("sparse")).expect("there").blocks() < 100);
        assert!(!to.join(".lock").exists());
        assert!(matches!(check(&from, &to), Err(RepairError::Exists(_))));
        assert!(matches!(check(&from, &from.join("c")), Err(RepairError::Inside(_))));
    }

    #[test]
    fn links_are_followed_but_not_round_and_round() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let from = directory.path().join("a");
        let elsewhere = directory.path().join("elsewhere");
        fs::create_dir_all(&elsewhere).expect("created");
        fs::create_dir(&from).expect("created");
        fs::write(elsewhere.join("file"), "bytes").expect("written");
        for name in ["topic-0", "topic-1"] {
            std::os::unix::fs::symlink(&elsewhere, from.join(name)).expect("linked");
        }
        let to = directory.path().join("b");
        tree(&from, &to).expect("copied");
        assert_eq!(fs::read(to.join("topic-1/file")).expect("copied"), b"bytes");
        assert!(!to.join("topic-1").is_symlink());
        std::os::unix::fs::symlink(&from, elsewhere.join("back")).expect("linked");
        let refused = tree(&from, &directory.path().join("c")).expect_err("a circle");
        assert!(refused.to_string().contains("leads back"), "{refused}");
    }

    #[test]
    fn a_pipe_is_not_waited_for() {
        use rustix::fs::{CWD, FileType, Mode, mknodat};
        let directory = tempfile::tempdir().expect("a temporary directory");
        let pipe = directory.path().join("a/00000000000000000000.log");
        fs::create_dir(directory.path().join("a")).expect("created");
        mknodat(CWD, &pipe, FileType::Fifo, Mode::from(0o600), 0).expect("made");
        let refused = tree(&directory.path().join("a"), &directory.path().join("b"));
        assert!(matches!(refused, Err(RepairError::Io { what: "copy", .. })));
        assert_eq!(
            crate::disk::log_file::read_whole(&pipe).expect_err("no bytes").kind(),
            io::ErrorKind::InvalidInput
        );
    }

    #[test]
    fn a_target_is_looked_at_where_it_really_lies() {
        let directory = tempfile::tempdir().expect("a temporary directory");
        let from = directory.path().join("a");
        fs::create_dir_all(from.join("inside")).expect("created");
        std::os::unix::fs::symlink(from.join("inside"), directory.path().join("link"))
            .expect("linked");
        check(&from, &from.join("../repaired")).expect("beside it");
        check(&from, &from.join("inside/../../repaired")).expect("beside it");
        for inside in ["a/../a/new", "link/new", "a/inside/deeper/new", "link/../new"] {
            let refused = check(&from, &directory.path().join(inside));
            assert!(matches!(refused, Err(RepairError::Inside(_))), "{inside}");
        }
    }
}
