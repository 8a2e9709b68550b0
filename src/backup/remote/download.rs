//! Reads the files of a backup in a bucket, and checks each part.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::list::{FileList, PART_BYTES, Part};
use super::repository::{Fetched, Repository};
use crate::backup::error::{BackupError, failed};
use crate::backup::overlap::{self, Overlap};
use crate::backup::{THREADS, files, source};
use crate::disk::parallel;
use crate::format::batch::BatchHeader;
use crate::units::{u64_of, usize_of};

/// Writes the files that `is_wanted` selects by folder and name below `root`, without a sync. Calls
/// `each` for every part, with the path of its file.
pub fn files<E: From<BackupError> + Send>(
    repository: &Repository,
    list: &FileList,
    root: &Path,
    is_wanted: impl Fn(&str, &str) -> bool,
    each: impl Fn(&Path, &Part, Fetched) -> Result<(), E> + Sync,
) -> Result<(), E> {
    let mut parts = Vec::<(PathBuf, Part)>::new();
    for (folder, name, file) in list.files().filter(|it| is_wanted(it.0, it.1)) {
        let path = root.join(folder).join(name);
        fs::create_dir_all(root.join(folder)).map_err(failed("make", &path))?;
        let written = files::create(&path)?.write_all(&file.inline().unwrap_or_default());
        written.map_err(failed("write", &path))?;
        parts.extend(file.parts(folder, name).into_iter().map(|it| (path.clone(), it)));
    }
    let write = |(path, part): &(PathBuf, Part)| {
        let (fetched, file) = (repository.fetch(part)?, File::options().write(true).open(path));
        let written = file.and_then(|it| it.write_all_at(&fetched.bytes, part.at));
        written.map_err(failed("write", path))?;
        each(path, part, fetched)
    };
    parallel::try_map(parts.iter(), THREADS, write).map(drop)
}

/// Compares a partition of two backups before offset `end`, as `overlap::compare` does.
pub fn overlap(
    repository: &Repository,
    [earlier, later]: [&FileList; 2],
    folder: &str,
    end: u64,
) -> Result<Overlap, BackupError> {
    let failure = Cell::new(None);
    let fetch = |part: &Part| {
        let fetched = failure.take().map_or_else(|| repository.fetch(part), Err);
        let fetched = fetched.map_err(|it| failure.set(Some(it))).ok()?;
        fetched.damage.is_none().then_some(fetched.bytes)
    };
    let last = |list: &FileList, end| {
        let files = &list.folders.get(folder)?.files;
        let segments = source::logs(Path::new(""), &Vec::from_iter(files.keys().cloned()));
        let mut newest_first = segments.iter().rev().filter(|(base, _)| base.0 < end);
        newest_first.find_map(|(_, path)| {
            let name = path.to_str()?;
            last_header(&files[name].parts(folder, name), end, &fetch)
        })
    };
    let found = overlap::compare_by(|it| last(earlier, it), |it| last(later, it), end);
    failure.take().map_or(Ok(found), Err)
}

/// Walks a segment with one of its parts in memory. A header may span two parts.
fn last_header(
    parts: &[Part],
    end: u64,
    fetch: &dyn Fn(&Part) -> Option<Vec<u8>>,
) -> Option<BatchHeader> {
    let (mut at, mut loaded, mut bytes) = (0, None, Vec::new());
    overlap::last_header(end, |skipped, mut header| {
        at += skipped;
        while !header.is_empty() {
            let part = parts.get(usize_of(at / PART_BYTES))?;
            if loaded.replace(part.at) != Some(part.at) {
                bytes = fetch(part)?;
            }
            let rest = bytes.get(usize_of(at - part.at)..).filter(|it| !it.is_empty())?;
            at += u64_of(header.write(rest).ok()?);
        }
        Some(())
    })
}
