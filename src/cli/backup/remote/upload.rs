//! Uploads the folders of a source, straight from its files, and enters them in a file list.

use std::collections::BTreeMap;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::Path;

use super::list::{Content, File, FileList, Folder};
use super::part_uploader::Uploader;
use crate::backup::Job;
use crate::backup::copy::{self, CopiedPartition, PieceCheck};
use crate::backup::error::{BackupError, failed};
use crate::backup::manifest::{Entry, Piece};
use crate::backup::reuse::{CopyPlan, StoredPiece};
use crate::backup::source::{Partition, Segment, SmallFile};
use crate::format::names::FileKind;
use crate::format::properties;
use crate::units::{u64_of, usize_of};

/// A file up to this size, other than a segment, is stored in the list and costs no request.
const INLINE_BYTES_MAX: usize = 1 << 10;

pub struct Upload<'a, 'b> {
    pub job: &'a Job<'a>,
    pub uploader: &'a mut Uploader<'b>,
    /// The file list of the previous backup.
    pub previous: Option<&'a FileList>,
    /// The file list of the new backup.
    pub list: &'a mut FileList,
}

impl Upload<'_, '_> {
    /// Adds a partition. Returns the number of bytes of its new pieces that the bucket had already.
    pub fn add_partition(&mut self, plan: CopyPlan) -> Result<u64, BackupError> {
        let folder_name = plan.partition.name();
        let mut files = BTreeMap::new();
        for stored in plan.kept_pieces() {
            let file_name = stored.piece.name(FileKind::Log);
            let file = self.previous.and_then(|list| list.file(&folder_name, &file_name));
            files.insert(file_name, file.expect("a piece is kept only with its file").clone());
        }

        let skipped_before = self.uploader.skipped_bytes;
        let copied = copy::partition(self.job, plan, |partition, segment, check| {
            let file_name = check.piece.name(FileKind::Log);
            let file = self.upload_piece(partition, segment, check)?;
            files.insert(file_name.clone(), file);
            Ok(Path::new(&folder_name).join(file_name))
        })?;
        let skipped_bytes = self.uploader.skipped_bytes - skipped_before;

        let CopiedPartition { partition, pieces, damaged: damaged_bases } = copied;
        let checked_end = pieces.last().map_or(0, |stored| stored.piece.next);
        let mut intact = Vec::new();
        let mut damaged = Vec::new();
        for StoredPiece { piece, .. } in pieces {
            if damaged_bases.contains(&piece.base) {
                damaged.push(piece);
            } else {
                intact.push(piece);
            }
        }
        files.extend(self.upload_other_files(&partition, &damaged)?);

        let reached = partition.reached.0;
        // No batch after a damaged one is checked, so the log may be longer than it seems.
        let log_end = if damaged.is_empty() { checked_end } else { checked_end.max(reached) };
        let source_end = partition.source_end.map_or(checked_end, |end| end.0.min(checked_end));
        let entry = Entry {
            topic_id: partition.topic_id_text(),
            log_start: partition.log_start.0,
            log_end: log_end.max(partition.log_start.0),
            source_end: (source_end < log_end).then_some(source_end),
            others: None,
            pieces: intact,
            remote: partition.remote.bases.clone(),
        };
        self.list.manifest.add(folder_name.clone(), entry);
        self.list.version = self.list.version.max(self.list.manifest.version);

        let mode = partition.access.mode();
        let first_dirty = partition.first_dirty.map(|offset| offset.0);
        self.list
            .folders
            .insert(folder_name, Folder { mode, files, reached, first_dirty, damaged });
        Ok(skipped_bytes)
    }

    /// Adds a folder without segments, with the mode of `original`.
    pub fn add_folder(
        &mut self,
        name: &str,
        original: &Path,
        small_files: &[SmallFile],
    ) -> Result<(), BackupError> {
        let mode = original.metadata().map_err(failed("read", original))?.mode();
        let mut files = BTreeMap::new();
        for small_file in small_files {
            let file = self.upload_small_file(name, small_file)?;
            files.insert(small_file.name.clone(), file);
        }
        self.list.folders.insert(name.to_owned(), Folder { mode, files, ..Folder::default() });
        Ok(())
    }

    /// Uploads the piece that `check` describes, and checks its batches on the way.
    fn upload_piece(
        &mut self,
        partition: &Partition,
        segment: &Segment,
        check: &mut PieceCheck,
    ) -> Result<File, BackupError> {
        let job = self.job;
        let reader = segment.reader(job)?;
        let from = check.piece.from;
        let folder = partition.name();
        let name = check.piece.name(FileKind::Log);
        let content = self.uploader.upload(&folder, &name, check.piece.bytes, |mut at, part| {
            let reader = reader.as_ref().expect("a segment with bytes has a file");
            for chunk in part.chunks_mut(usize_of(job.meter.chunk_bytes())) {
                check.read(job, partition, reader, from + at, chunk)?;
                job.meter.count_and_throttle(chunk);
                at += u64_of(chunk.len());
            }
            Ok(())
        })?;
        let original = segment.file.as_ref().map_or(&partition.access, |file| &file.metadata);
        let file = File::new(original, content);
        check.piece.modified_ns = file.modified_ns;
        Ok(file)
    }

    /// Uploads the files of a partition that are no segments, and returns them with their names.
    fn upload_other_files(
        &mut self,
        partition: &Partition,
        damaged: &[Piece],
    ) -> Result<Vec<(String, File)>, BackupError> {
        // A transaction index tells the repair how a transaction with a damaged marker has ended.
        let mut txn_indexes = Vec::new();
        for piece in damaged.iter().filter(|piece| piece.from == 0) {
            let name = piece.name(FileKind::TxnIndex);
            if let Ok(Some(index)) = SmallFile::read(&partition.folder, &name) {
                txn_indexes.push(index);
            }
        }

        let folder = partition.name();
        let mut files = Vec::new();
        for small_file in
            txn_indexes.iter().chain(&partition.epochs).chain(partition.earlier_state())
        {
            let file = self.upload_small_file(&folder, small_file)?;
            files.push((small_file.name.clone(), file));
        }
        for extra in &partition.extras {
            let name = extra.path.file_name().expect("it was listed by its name").to_string_lossy();
            let source = extra.open()?;
            let content =
                self.uploader.upload(&folder, &name, extra.metadata.len(), |at, part| {
                    source.read_exact_at(part, at).map_err(failed("read", &extra.path))
                })?;
            files.push((name.into_owned(), File::new(&extra.metadata, content)));
        }
        Ok(files)
    }

    fn upload_small_file(&mut self, folder: &str, file: &SmallFile) -> Result<File, BackupError> {
        let SmallFile { name, metadata, bytes } = file;
        // A list is valid only if it holds `meta.properties` itself.
        let content = if bytes.len() <= INLINE_BYTES_MAX || name == properties::FILE_NAME {
            Content::inline(bytes)
        } else {
            self.uploader.upload(folder, name, u64_of(bytes.len()), |at, part| {
                let start = usize_of(at);
                part.copy_from_slice(&bytes[start..start + part.len()]);
                Ok(())
            })?
        };
        Ok(File::new(metadata, content))
    }
}
