//! Reads the files of a backup in a bucket, and checks each part.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use super::list::{FileList, PART_BYTES, Part};
use super::repository::{FetchedPart, Repository};
use crate::backup::error::{BackupError, failed};
use crate::backup::{THREADS, files, overlap, source};
use crate::format::batch::BatchHeader;
use crate::internals::parallel;
use crate::units::{u64_of, usize_of};

/// Handles a damaged part, given a sentence on the damage.
pub type OnDamage<'a> = &'a (dyn Fn(&Part, String) -> Result<(), BackupError> + Sync);

/// Downloads files into `root`, without a sync. `is_wanted` selects them by folder and name.
/// `on_part` is called for every part, with the path of the part's file.
pub fn files<E: From<BackupError> + Send>(
    repository: &Repository,
    list: &FileList,
    root: &Path,
    is_wanted: impl Fn(&str, &str) -> bool,
    on_part: impl Fn(&Path, &Part, FetchedPart) -> Result<(), E> + Sync,
) -> Result<(), E> {
    // Create all files first. Those that the list itself holds are then complete.
    let mut parts = Vec::<(PathBuf, Part)>::new();
    for (folder, name, file) in list.files() {
        if !is_wanted(folder, name) {
            continue;
        }
        let path = root.join(folder).join(name);
        fs::create_dir_all(root.join(folder)).map_err(failed("make", &path))?;
        let inline_bytes = file.inline().unwrap_or_default();
        files::create(&path)?.write_all(&inline_bytes).map_err(failed("write", &path))?;
        for part in file.parts(folder, name) {
            parts.push((path.clone(), part));
        }
    }

    parallel::try_map(parts.iter(), THREADS, |(path, part)| {
        let fetched = repository.fetch(part)?;
        File::options()
            .write(true)
            .open(path)
            .and_then(|file| file.write_all_at(&fetched.bytes, part.at))
            .map_err(failed("write", path))?;
        on_part(path, part, fetched)
    })?;
    Ok(())
}

/// Finds the header of a partition's last batch before offset `end`. `on_damage` decides whether a
/// damaged part is an error, or only ends the search in its segment.
pub fn last_batch_before(
    repository: &Repository,
    list: &FileList,
    folder: &str,
    end: u64,
    on_damage: OnDamage<'_>,
) -> Result<Option<BatchHeader>, BackupError> {
    let fetch_intact = |part: &Part| {
        let FetchedPart { bytes, damage } = repository.fetch(part)?;
        if let Some(damage) = damage {
            on_damage(part, damage)?;
            return Ok(None);
        }
        Ok(Some(bytes))
    };

    let files = &list.folders[folder].files;
    let names: Vec<String> = files.keys().cloned().collect();
    let segments = source::segment_paths(Path::new(""), &names);
    for (_, path) in segments.iter().rev().filter(|(base, _)| base.0 < end) {
        let name = &*path.to_string_lossy();
        let parts = files[name].parts(folder, name);
        if let Some(header) = last_header(&parts, end, fetch_intact)? {
            return Ok(Some(header));
        }
    }
    Ok(None)
}

/// Searches one segment, with one of its parts in memory at a time. `fetch_intact` returns `None`
/// for a damaged part, which ends the search.
fn last_header(
    parts: &[Part],
    end: u64,
    fetch_intact: impl Fn(&Part) -> Result<Option<Vec<u8>>, BackupError>,
) -> Result<Option<BatchHeader>, BackupError> {
    let mut at = 0;
    let mut loaded_part_at = None;
    let mut loaded_bytes = Vec::new();
    let mut failure = None;
    let header = overlap::last_header(end, |skipped, mut unfilled| {
        at += skipped;
        // A header may span two parts. Each write to `unfilled` shortens that slice.
        while !unfilled.is_empty() {
            let part = parts.get(usize_of(at / PART_BYTES))?;
            if loaded_part_at != Some(part.at) {
                loaded_part_at = Some(part.at);
                match fetch_intact(part) {
                    Ok(bytes) => loaded_bytes = bytes?,
                    Err(error) => {
                        failure = Some(error);
                        return None;
                    }
                }
            }
            let rest = loaded_bytes.get(usize_of(at - part.at)..)?;
            if rest.is_empty() {
                return None;
            }
            let copied_bytes = unfilled.write(rest).ok()?;
            at += u64_of(copied_bytes);
        }
        Some(())
    });
    match failure {
        Some(error) => Err(error),
        None => Ok(header),
    }
}
