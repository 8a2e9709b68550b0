//! Checks two things before the node registers: whether the controllers have another metadata log
//! than the one that the data directory has followed, and whether the directory is an old copy,
//! such as a restored backup. Each finding is stored as a [mark](crate::broker::files::marks). A
//! *run* is one life of the broker's process, from its start to its end.

use std::collections::BTreeSet;
use std::path::Path;

use crate::broker::cluster::fault::ClusterFault;
use crate::broker::cluster::observer::{Observed, summary};
use crate::broker::files::directory::{
    DirectoryError, PartitionKey, folder_in, subdirectories, topic_id_in,
};
use crate::broker::files::marks::{ControllerLog, MarkFile, Marks, name_of, run_id};
use crate::broker::files::member::Candidate;
use crate::broker::metadata::registration::Role;
use crate::format::clean_shutdown::EPOCH_NONE;
use crate::format::names::{DirectoryState, PartitionDirectory, TopicName};
use crate::logger;
use crate::replica::admission::{DirectoryKind, NotAdmitted};
use crate::replica::lineage::{Followed, LastBatch};
use crate::units::BrokerId;

/// A data directory, and the cluster that it is about to join.
pub(super) struct Comparison<'a> {
    pub root: &'a Path,
    pub node: BrokerId,
    pub candidate: &'a Candidate,
    pub observed: &'a Observed,
}

impl Comparison<'_> {
    /// Returns the marks of the run that has this incarnation id. If the directory has been in use
    /// as a member, the marks are made durable.
    pub fn marks(&self, incarnation: [u8; 16]) -> Result<MarkFile, ClusterFault> {
        let is_used = self.candidate.facts.kind == DirectoryKind::Member
            && self.candidate.founding()?.is_none();
        let mut marks = if is_used { self.compare()? } else { Marks::default() };

        // The directory belongs to the run that is registered now, if any, and to this run.
        marks.runs.clear();
        if let Some(registered) = self.observed.image.broker(self.node) {
            marks.runs.push(run_id(registered.incarnation));
        }
        marks.runs.push(run_id(incarnation));

        let file = MarkFile::new(self.root, marks);
        if is_used {
            file.save_run()?;
        }
        Ok(file)
    }

    /// Marks the directory as an old copy, when it is refused for its clean marker. The refusal
    /// advises the operator to remove that marker, which is safe only once the mark is saved.
    pub fn mark_old_copy(&self) -> Result<(), ClusterFault> {
        let folders = folders(self.root)?;
        let marks = Marks { old_copy: self.partitions(&folders), ..self.stored_marks(&folders) };
        Ok(MarkFile::new(self.root, marks).save()?)
    }

    /// Updates the stored marks by comparing the directory with the cluster.
    fn compare(&self) -> Result<Marks, ClusterFault> {
        let folders = folders(self.root)?;
        let mut marks = self.stored_marks(&folders);
        if marks.controller_log != ControllerLog::Accepted {
            if !self.is_same_log(&marks, &folders) {
                self.save_refusal(Marks { controller_log: ControllerLog::Other, ..marks });
                return Err(NotAdmitted::OtherLog.into());
            }
            marks.controller_log = ControllerLog::Same;
        }

        if self.has_run_elsewhere(&marks) {
            marks.old_copy = self.partitions(&folders);
        } else if !marks.old_copy.is_empty() {
            // Drop the marks of partitions that are gone.
            marks.old_copy = &marks.old_copy & &self.partitions(&folders);
        }
        let count = marks.old_copy.len();
        if 0 < count {
            logger::warn!(
                "the data directory is an old copy, and may lack acknowledged records of {count} \
                 partition(s); each stays offline here until it has caught up with another broker"
            );
        }
        Ok(marks)
    }

    /// Reads the marks. An unreadable file may have had any mark, so all marks are assumed then.
    /// Any that are assumed wrongly are cleared automatically later.
    fn stored_marks(&self, folders: &[PartitionKey]) -> Marks {
        Marks::read(self.root).unwrap_or_else(|error| {
            logger::warn!("{error}; the directory counts as an old copy");
            let old_copy = self.partitions(folders);
            Marks { controller_log: ControllerLog::Other, old_copy, runs: Vec::new() }
        })
    }

    /// Saves the marks before a refusal. A failure is only logged, because the refusal matters
    /// more.
    fn save_refusal(&self, marks: Marks) {
        if let Err(error) = MarkFile::new(self.root, marks).save() {
            logger::warn!("the reason for this refusal can't be saved: {error}");
        }
    }

    /// Whether the controllers' metadata log continues the one that the directory has followed.
    fn is_same_log(&self, marks: &Marks, folders: &[PartitionKey]) -> bool {
        let Observed { image, local, last_batch, .. } = self.observed;
        let committed_copy = local.as_ref().filter(|copy| copy.is_committed);
        // At an ordinary start the leader confirms the last batch, and no folder has to be read.
        let folders = if *last_batch == LastBatch::Confirmed { &[] } else { folders };
        let topic_ids = folders.iter().filter_map(|key| topic_id_in(&folder_in(self.root, key)));
        let followed = Followed {
            copy: committed_copy.map(|copy| summary(&copy.image, self.candidate.id)),
            last_batch: *last_batch,
            topics: topic_ids.collect(),
            is_marked: marks.controller_log == ControllerLog::Other,
        };
        followed.is_continued_by(&summary(image, self.candidate.id))
    }

    /// Whether the node's last registration was made from another copy of the directory.
    fn has_run_elsewhere(&self, marks: &Marks) -> bool {
        let Some(registered) = self.observed.image.broker(self.node) else { return false };
        if marks.runs.is_empty() || marks.runs.contains(&run_id(registered.incarnation)) {
            return false;
        }
        // Kafka and earlier releases record no runs. A run of theirs in this directory shows in
        // the copy of the metadata or in the clean marker.
        let local_end = self.observed.local.as_ref().map_or(EPOCH_NONE, |copy| copy.end.to_wire());
        let is_in_local_copy = registered.epoch < local_end;
        let is_in_clean_marker = self.candidate.facts.clean_epoch == Some(registered.epoch);
        !is_in_local_copy && !is_in_clean_marker
    }

    /// The names of the folders and of the node's replicas. An old copy has no folder for a replica
    /// that is newer than the copy.
    fn partitions(&self, folders: &[PartitionKey]) -> BTreeSet<String> {
        let image = &self.observed.image;
        let mut names = BTreeSet::new();
        for topic in image.topics() {
            for number in topic.partitions() {
                if image.role(topic, number, self.node) != Role::None {
                    names.insert(name_of(&(topic.name.clone(), number)));
                }
            }
        }
        names.extend(folders.iter().map(name_of));
        names
    }
}

/// The partitions that have a live folder in the data directory, without the metadata log.
fn folders(root: &Path) -> Result<Vec<PartitionKey>, DirectoryError> {
    let mut keys = Vec::new();
    for name in subdirectories(root)? {
        let Ok(folder) = PartitionDirectory::parse(&name) else { continue };
        if folder.state == DirectoryState::Live && folder.topic != TopicName::cluster_metadata() {
            keys.push((folder.topic, folder.partition));
        }
    }
    Ok(keys)
}
