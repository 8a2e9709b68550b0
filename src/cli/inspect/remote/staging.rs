//! Stages the files of a downloaded segment: they have the suffix `.cleaned` until they join the
//! log. A start of this server or of Kafka removes such files, and a second download uses them.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use indicatif::ProgressBar;
use md5::{Digest, Md5};

use super::directory::remove;
use super::side_files::SideFiles;
use super::{RANGE_BYTES, RemoteError, failed};
use crate::broker::files::directory::sync_directory;
use crate::disk::log_file::open_regular;
use crate::disk::plain::set_modified;
use crate::format::names::{FileKind, SegmentFile, Suffix};
use crate::format::remote::{ObjectKind, RemoteSegment, Span};
use crate::inspect::convert::root::give_to_owner;
use crate::shard::now;
use crate::tiered::objects::{ObjectError, Objects};
use crate::units::{Offset, u64_of, usize_of};

pub(super) fn log_path(folder: &Path, segment: &RemoteSegment) -> PathBuf {
    staged(folder, SegmentFile::new(segment.base, FileKind::Log))
}

/// Stages a `.log` object, unless an earlier run has.
pub(super) fn fetch_log(
    objects: Objects<'_>,
    folder: &Path,
    segment: &RemoteSegment,
    bar: &ProgressBar,
) -> Result<(), RemoteError> {
    let path = log_path(folder, segment);
    if !path.is_symlink() && has_bytes_of(&path, segment).unwrap_or(false) {
        bar.inc(segment.size.0);
        return Ok(());
    }
    let mut file = create(&path)?;
    let mut written = Ok(());
    let read = objects.read(segment, ObjectKind::Log, RANGE_BYTES, &mut |bytes| {
        if written.is_ok() {
            written = file.write_all(bytes);
        }
        bar.inc(u64_of(bytes.len()));
    });
    let outcome = match read {
        Ok(()) => written.and_then(|()| file.sync_all()).map_err(failed(&path)),
        Err(ObjectError::Store(error)) => Err(error.into()),
        Err(damage) => Err(RemoteError::Damaged(damage)),
    };
    // After a failed sync the page cache would pass the next run's check.
    outcome.inspect_err(|_| drop(remove(&path)))
}

/// Cuts the staged `.log` to its span, and stages the other files, all durably.
pub(super) fn complete(
    folder: &Path,
    segment: &RemoteSegment,
    files: &SideFiles,
) -> Result<(), RemoteError> {
    let path = log_path(folder, segment);
    let cut = || -> io::Result<()> {
        let log = File::options().write(true).open(&path)?;
        log.set_len(files.log_bytes)?;
        // Retention goes by the file's time if the records have none.
        set_modified(&path, segment.max_timestamp.min(now()).0)?;
        log.sync_all()
    };
    cut().map_err(failed(&path))?;
    let contents = [&files.offsets, &files.times, &files.transactions, &files.snapshot];
    for (name, bytes) in side_names(segment.base, files.end).into_iter().zip(contents) {
        let path = staged(folder, name);
        let is_needed = match name.kind {
            FileKind::TxnIndex => !bytes.is_empty(),
            FileKind::Snapshot => !folder.join(name.to_string()).exists(),
            FileKind::Log | FileKind::Index | FileKind::TimeIndex => true,
        };
        if is_needed {
            let mut file = create(&path)?;
            file.write_all(bytes).and_then(|()| file.sync_all()).map_err(failed(&path))?;
        } else {
            remove(&path)?;
        }
    }
    Ok(())
}

/// Gives the staged files their final names. A segment exists once its `.log` does, so the `.log`
/// is renamed last.
pub(super) fn publish(folder: &Path, Span { segment, end }: Span) -> Result<(), RemoteError> {
    let rename = |name: SegmentFile| {
        let to = folder.join(name.to_string());
        fs::rename(staged(folder, name), &to).map_err(failed(&to))
    };
    for name in side_names(segment.base, end) {
        if staged(folder, name).exists() {
            rename(name)?;
        } else if name.kind == FileKind::TxnIndex {
            // An interrupted eviction may have left the `.txnindex` of a segment with another end.
            remove(&folder.join(name.to_string()))?;
        }
    }
    sync_directory(folder)?;
    rename(SegmentFile::new(segment.base, FileKind::Log))?;
    Ok(sync_directory(folder)?)
}

fn side_names(base: Offset, end: Offset) -> [SegmentFile; 4] {
    [
        SegmentFile::new(base, FileKind::Index),
        SegmentFile::new(base, FileKind::TimeIndex),
        SegmentFile::new(base, FileKind::TxnIndex),
        SegmentFile::new(end, FileKind::Snapshot),
    ]
}

fn staged(folder: &Path, name: SegmentFile) -> PathBuf {
    folder.join(name.with(Suffix::Cleaned).to_string())
}

fn create(path: &Path) -> Result<File, RemoteError> {
    remove(path)?;
    let file = File::create_new(path).map_err(failed(path))?;
    give_to_owner(path).map(|()| file).map_err(failed(path))
}

/// Whether a file equals the segment's `.log` object.
pub(super) fn has_bytes_of(path: &Path, segment: &RemoteSegment) -> io::Result<bool> {
    let (file, length) = open_regular(path)?;
    Ok(length == segment.size.0 && md5_of(&file)?.starts_with(&segment.id.log))
}

/// The MD5 of a file that has just been opened.
pub(super) fn md5_of(mut file: &File) -> io::Result<[u8; 16]> {
    let mut md5 = Md5::new();
    let mut buffer = vec![0; usize_of(RANGE_BYTES.min(file.metadata()?.len()))];
    while let count @ 1.. = file.read(&mut buffer)? {
        md5.update(&buffer[..count]);
    }
    Ok(md5.finalize().into())
}
