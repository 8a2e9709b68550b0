//! Makes a new segment readable if its manifest or `.indexes` is missing or damaged.
//!
//! The loss of a disk often interrupts an upload, so the last segment is copied to the disk, which
//! does not require ownership of the prefix. The server uploads it again. Earlier segments are
//! rebuilt as by a repair.

use indicatif::ProgressBar;

use super::Job;
use super::producers::{self, ProducerState};
use crate::format::names::{FileKind, SegmentFile};
use crate::format::remote::{Catalog, Span};
use crate::inspect::remote::directory::Folder;
use crate::inspect::remote::rewrite::Rewriter;
use crate::inspect::remote::side_files::SideFiles;
use crate::inspect::remote::survey::{self, Health};
use crate::inspect::remote::{RemoteError, staging};
use crate::log::LogConfig;
use crate::tiered::objects::Objects;
use crate::units::Offset;

/// The inputs for one partition.
pub(super) struct Completion<'a> {
    pub job: &'a Job<'a>,
    pub objects: Objects<'a>,
    /// The partition's new folder.
    pub folder: &'a Folder,
    pub config: &'a LogConfig,
}

impl Completion<'_> {
    /// Completes the segments that end after `from`, and returns the producers after the last one.
    /// A segment that is copied to the disk leaves the catalog.
    pub fn run(
        &self,
        catalog: &mut Catalog,
        from: Offset,
        notes: &mut Vec<String>,
    ) -> Result<ProducerState, RemoteError> {
        let Completion { job, objects, folder, config } = *self;
        let mut spans = Vec::from_iter(catalog.spans_from(catalog.log_start));
        let first = spans.partition_point(|span| span.end <= from);
        let listing = objects.bucket.list(&objects.partition.prefix())?;
        let states = survey::run(objects, &listing, &spans[first..], false)?;
        let epochs = catalog.epochs.clone();
        let rewriter = Rewriter {
            source: objects,
            target: objects,
            target_listing: &listing,
            folder: &folder.path,
            config: config.clone(),
            epochs: &epochs,
            broker: job.stopped.broker,
        };
        for (number, health) in (first..).zip(states) {
            let span = spans[number];
            let base = span.segment.base;
            match health {
                Health::Sound => {}
                Health::Lost(fault) => notes.push(RemoteError::Damaged(fault).to_string()),
                Health::Incomplete(_) if span.end == catalog.end => {
                    notes.push(format!("segment {base} was incomplete, and is now on the disk"));
                    catalog.truncate(base);
                    return self.copy_to_disk(catalog, span);
                }
                Health::Incomplete(_) => {
                    self.check_owner(base)?;
                    let new = rewriter.rewrite(&spans[..number], &span.segment)?;
                    spans[number].segment = new;
                    let at = catalog.segments.partition_point(|segment| segment.base < base);
                    catalog.segments[at] = new;
                    notes.push(format!("segment {base} was incomplete, and is rebuilt"));
                }
            }
        }
        ProducerState::read(objects, catalog, &folder.path, config)
    }

    fn check_owner(&self, base: Offset) -> Result<(), RemoteError> {
        if self.job.stopped.may_write(self.objects.bucket)? {
            return Ok(());
        }
        Err(RemoteError::Refused(format!(
            "the manifest or the .indexes of segment {base} has to be rebuilt from its .log, but \
             only the owner of the prefix may write to it. If this directory replaces the \
             original, run `uringlog remote claim` on it, and then this command again"
        )))
    }

    /// Makes `span`, which follows the catalog, the first local segment.
    fn copy_to_disk(&self, catalog: &Catalog, span: Span) -> Result<ProducerState, RemoteError> {
        let Completion { objects, folder, config, .. } = *self;
        let segment = &span.segment;
        let before = producers::last_snapshot(objects, catalog, &folder.path, config)?;
        staging::fetch_log(objects, &folder.path, segment, &ProgressBar::hidden())?;
        let log = staging::log_path(&folder.path, segment);
        let files = SideFiles::of_span(&log, span, None, Some(&before), config)?;
        staging::complete(&folder.path, segment, &files)?;
        staging::publish(&folder.path, span)?;
        if !before.is_empty() {
            let name = SegmentFile::new(segment.base, FileKind::Snapshot);
            folder.write(&name.to_string(), &before)?;
        }
        Ok(ProducerState::of_snapshot(&files.snapshot))
    }
}
