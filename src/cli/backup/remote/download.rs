//! Reads the files of a backup in a bucket, and checks each part.

use std::cell::Cell;
use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::list::{FileList, PART_BYTES, Part};
use super::repository::{Fetched, Repository};
use crate::backup::error::{BackupError, failed};
use crate::backup::{THREADS, files, overlap, source};
use crate::format::batch::BatchHeader;
use crate::internals::parallel;
use crate::units::{u64_of, usize_of};

/// Handles a damaged part, given a sentence on the damage.
pub type OnDamage<'a> = &'a (dyn Fn(&Part, String) -> Result<(), BackupError> + Sync);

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
        let fetched = repository.fetch(part)?;
        let file = File::options().write(true).open(path);
        let written = file.and_then(|it| it.write_all_at(&fetched.bytes, part.at));
        written.map_err(failed("write", path))?;
        each(path, part, fetched)
    };
    parallel::try_map(parts.iter(), THREADS, write).map(drop)
}

/// Finds the header of a partition's last batch before offset `end`. `on_damage` decides whether a
/// damaged part is an error, or only ends the search in its segment.
pub fn last_batch_before(
    repository: &Repository,
    (list, folder): (&FileList, &str),
    end: u64,
    on_damage: OnDamage<'_>,
) -> Result<Option<BatchHeader>, BackupError> {
    let files = &list.folders[folder].files;
    let failure = Cell::new(None);
    let fetch = |part: &Part| {
        let intact = repository.fetch(part).and_then(|Fetched { bytes, damage }| match damage {
            Some(damage) => on_damage(part, damage).map(|()| None),
            None => Ok(Some(bytes)),
        });
        intact.map_err(|it| failure.set(Some(it))).ok()?
    };
    let segments = source::logs(Path::new(""), &Vec::from_iter(files.keys().cloned()));
    for (_, path) in segments.iter().rev().filter(|(base, _)| base.0 < end) {
        let name = &*path.to_string_lossy();
        match (last_header(&files[name].parts(folder, name), end, &fetch), failure.take()) {
            (_, Some(error)) => return Err(error),
            (None, None) => {}
            (found, None) => return Ok(found),
        }
    }
    Ok(None)
}

/// Walks a segment with one of its parts in memory. A header may span two parts.
fn last_header(
    parts: &[Part],
    end: u64,
    fetch: &dyn Fn(&Part) -> Option<Vec<u8>>,
) -> Option<BatchHeader> {
    let mut at = 0;
    let mut loaded = None;
    let mut bytes = Vec::new();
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
