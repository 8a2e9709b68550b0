//! Uploads the folders of a source, straight from its files, and enters them in a file list.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use super::list::{Content, File, FileList, Folder};
use super::uploader::Uploader;
use crate::backup::Job;
use crate::backup::copy::{self, Check, Copied};
use crate::backup::error::{BackupError, failed};
use crate::backup::manifest::{Entry, Piece};
use crate::backup::reuse::Plan;
use crate::backup::source::{Partition, Segment, SmallFile};
use crate::format::names::FileKind;
use crate::format::properties;
use crate::units::{u64_of, usize_of};

/// A file up to this size, other than a segment, is stored in the list and costs no request.
const INLINE_BYTES_MAX: usize = 1 << 10;

pub struct Upload<'a, 'b> {
    pub job: &'a Job<'a>,
    pub uploader: &'a mut Uploader<'b>,
    pub previous: Option<&'a FileList>,
    pub list: &'a mut FileList,
}

impl Upload<'_, '_> {
    /// Adds a partition. Returns how many bytes of its new pieces the bucket had already.
    pub fn partition(&mut self, plan: Plan) -> Result<u64, BackupError> {
        let name = plan.partition.name();
        let mut files = BTreeMap::new();
        for own in plan.kept.iter().flatten().map(|it| it.piece.name(FileKind::Log)) {
            let file = self.previous.and_then(|it| it.file(&name, &own));
            files.insert(own, file.expect("a piece is kept only with its file").clone());
        }
        let skipped_before = self.uploader.skipped_bytes;
        let copied = copy::partition(self.job, plan, |partition, segment, check| {
            let own = check.piece.name(FileKind::Log);
            files.insert(own.clone(), self.piece(partition, segment, check)?);
            Ok(Path::new(&name).join(own))
        });
        let Copied { partition, pieces, damaged } = copied?;
        let skipped = self.uploader.skipped_bytes - skipped_before;
        let checked_end = pieces.last().map_or(0, |it| it.piece.next);
        let (damaged, pieces): (Vec<_>, Vec<_>) =
            pieces.into_iter().map(|it| it.piece).partition(|it| damaged.contains(&it.base));
        files.extend(self.other_files(&partition, &damaged)?);
        let reached = partition.reached.0;
        // No batch after a damaged one is checked, so the log may be longer than it seems.
        let log_end = if damaged.is_empty() { checked_end } else { checked_end.max(reached) };
        let source_end = partition.source_end.map_or(checked_end, |it| it.0.min(checked_end));
        let entry = Entry {
            topic_id: partition.topic_id_text(),
            log_start: partition.log_start.0,
            log_end: log_end.max(partition.log_start.0),
            source_end: Some(source_end).filter(|it| *it < log_end),
            others: None,
            pieces,
            remote: partition.remote.bases.clone(),
        };
        let mode = partition.access.mode();
        let first_dirty = partition.first_dirty.map(|it| it.0);
        self.list.manifest.add(name.clone(), entry);
        self.list.version = self.list.version.max(self.list.manifest.version);
        self.list.folders.insert(name, Folder { mode, files, reached, first_dirty, damaged });
        Ok(skipped)
    }

    /// Adds a folder without segments, with the mode of `original`.
    pub fn folder(
        &mut self,
        name: &str,
        original: &Path,
        files: &[SmallFile],
    ) -> Result<(), BackupError> {
        let mode = original.metadata().map_err(failed("read", original))?.mode();
        let files = files.iter().map(|it| self.small_file(name, it)).collect::<Result<_, _>>()?;
        self.list.folders.insert(name.to_owned(), Folder { mode, files, ..Folder::default() });
        Ok(())
    }

    fn piece(
        &mut self,
        partition: &Partition,
        segment: &Segment,
        check: &mut Check,
    ) -> Result<File, BackupError> {
        let job = self.job;
        let reader = segment.reader()?;
        let Piece { from, bytes, .. } = check.piece.clone();
        let folder = partition.name();
        let name = check.piece.name(FileKind::Log);
        let content = self.uploader.upload((&folder, &name), bytes, |mut at, part| {
            let reader = reader.as_ref().expect("a segment with bytes has a file");
            for chunk in part.chunks_mut(usize_of(job.meter.read_bytes())) {
                check.read(job, partition, reader, from + at, chunk)?;
                job.meter.count(chunk);
                at += u64_of(chunk.len());
            }
            Ok(())
        })?;
        let original = segment.file.as_ref().map_or(&partition.access, |it| &it.metadata);
        let file = File::new(original, content);
        check.piece.modified_ns = file.modified_ns;
        Ok(file)
    }

    fn other_files(
        &mut self,
        partition: &Partition,
        damaged: &[Piece],
    ) -> Result<Vec<(String, File)>, BackupError> {
        let folder = partition.name();
        let mut files = Vec::new();
        // A transaction index tells the repair how a transaction with a damaged marker has ended.
        let names = damaged.iter().filter(|it| it.from == 0).map(|it| it.name(FileKind::TxnIndex));
        let read = |name: String| SmallFile::read(&partition.folder, &name).ok().flatten();
        let indexes = Vec::from_iter(names.filter_map(read));
        for small in indexes.iter().chain(&partition.epochs).chain(&partition.remote.files) {
            files.push(self.small_file(&folder, small)?);
        }
        for extra in &partition.extras {
            let name = extra.path.file_name().expect("it was listed by its name").to_string_lossy();
            let source = extra.open()?;
            let bytes = extra.metadata.len();
            let content = self.uploader.upload((&folder, &name), bytes, |at, part| {
                source.read_exact_at(part, at).map_err(failed("read", &extra.path))
            })?;
            files.push((name.into_owned(), File::new(&extra.metadata, content)));
        }
        Ok(files)
    }

    fn small_file(
        &mut self,
        folder: &str,
        file: &SmallFile,
    ) -> Result<(String, File), BackupError> {
        let SmallFile { name, metadata, bytes } = file;
        let content = match bytes.len() <= INLINE_BYTES_MAX || name == properties::FILE_NAME {
            true => Content::inline(bytes),
            false => self.uploader.upload((folder, name), u64_of(bytes.len()), |at, part| {
                part.copy_from_slice(&bytes[usize_of(at)..][..part.len()]);
                Ok(())
            })?,
        };
        Ok((name.clone(), File::new(metadata, content)))
    }
}
