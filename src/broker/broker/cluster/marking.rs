//! Before the registration: finds out whether the controllers have another metadata log than the
//! data directory has followed, and whether the directory is an old copy. Both leave a
//! [mark](crate::broker::files::marks).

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
    /// Returns the marks of the run that has this incarnation id. If the directory has been in use,
    /// they are durable.
    pub fn marks(&self, incarnation: [u8; 16]) -> Result<MarkFile, ClusterFault> {
        let is_used = self.candidate.facts.kind == DirectoryKind::Member
            && self.candidate.founding()?.is_none();
        let mut marks = if is_used { self.findings()? } else { Marks::default() };
        let registered = self.observed.image.broker(self.node).map(|it| it.incarnation);
        marks.runs = registered.into_iter().chain([incarnation]).map(run_id).collect();
        let file = MarkFile::new(self.root, marks);
        if is_used {
            file.save_run()?;
        }
        Ok(file)
    }

    /// Marks a directory that is refused for its clean marker, which the operator may remove. That
    /// advice is not given without the mark.
    pub fn mark_old_copy(&self) -> Result<(), ClusterFault> {
        let folders = folders(self.root)?;
        let marks = Marks { old_copy: self.partitions(&folders), ..self.stored(&folders) };
        Ok(MarkFile::new(self.root, marks).save()?)
    }

    fn findings(&self) -> Result<Marks, ClusterFault> {
        let folders = folders(self.root)?;
        let mut marks = self.stored(&folders);
        if marks.controller_log != ControllerLog::Accepted {
            if !self.is_same_log(&marks, &folders) {
                self.keep(Marks { controller_log: ControllerLog::Other, ..marks });
                return Err(NotAdmitted::OtherLog.into());
            }
            marks.controller_log = ControllerLog::Same;
        }
        if self.has_run_elsewhere(&marks) {
            marks.old_copy = self.partitions(&folders);
        } else if !marks.old_copy.is_empty() {
            marks.old_copy = &marks.old_copy & &self.partitions(&folders);
        }
        if let count @ 1.. = marks.old_copy.len() {
            logger::warn!(
                "the data directory is an old copy, and may lack acknowledged records of {count} \
                 partition(s); each stays offline here until it has caught up with another broker"
            );
        }
        Ok(marks)
    }

    /// An unreadable file may have had any mark. Marks that are wrong clear by themselves.
    fn stored(&self, folders: &[PartitionKey]) -> Marks {
        Marks::read(self.root).unwrap_or_else(|error| {
            logger::warn!("{error}; the directory counts as an old copy");
            let old_copy = self.partitions(folders);
            Marks { controller_log: ControllerLog::Other, old_copy, runs: Vec::new() }
        })
    }

    /// The refusal that follows matters more than a failure here.
    fn keep(&self, marks: Marks) {
        if let Err(error) = MarkFile::new(self.root, marks).save() {
            logger::warn!("the reason for this refusal can't be saved: {error}");
        }
    }

    fn is_same_log(&self, marks: &Marks, folders: &[PartitionKey]) -> bool {
        let Observed { image, local, last_batch, .. } = self.observed;
        let copy = local.as_ref().filter(|it| it.is_committed);
        // An ordinary start reads no partition's folder here.
        let folders = folders.iter().filter(|_| *last_batch != LastBatch::Confirmed);
        let followed = Followed {
            copy: copy.map(|it| summary(&it.image, self.candidate.id)),
            last_batch: *last_batch,
            topics: folders.filter_map(|key| topic_id_in(&folder_in(self.root, key))).collect(),
            is_marked: marks.controller_log == ControllerLog::Other,
        };
        followed.is_continued_by(&summary(image, self.candidate.id))
    }

    /// Kafka and earlier releases note no runs, but theirs show in the clean marker or in the copy
    /// of the metadata.
    fn has_run_elsewhere(&self, marks: &Marks) -> bool {
        let Some(registered) = self.observed.image.broker(self.node) else { return false };
        let followed_to = self.observed.local.as_ref().map_or(EPOCH_NONE, |it| it.end.to_wire());
        !marks.runs.is_empty()
            && !marks.runs.contains(&run_id(registered.incarnation))
            && followed_to <= registered.epoch
            && self.candidate.facts.clean_epoch != Some(registered.epoch)
    }

    /// The names of the folders and of the node's replicas, which may be newer than an old copy.
    fn partitions(&self, folders: &[PartitionKey]) -> BTreeSet<String> {
        let image = &self.observed.image;
        let mut names = BTreeSet::new();
        for topic in image.topics() {
            let own =
                topic.partitions().filter(|it| image.role(topic, *it, self.node) != Role::None);
            names.extend(own.map(|number| name_of(&(topic.name.clone(), number))));
        }
        names.extend(folders.iter().map(name_of));
        names
    }
}

fn folders(root: &Path) -> Result<Vec<PartitionKey>, DirectoryError> {
    let names = subdirectories(root)?;
    let parsed = names.iter().filter_map(|name| PartitionDirectory::parse(name).ok());
    let live = parsed.filter(|it| it.state == DirectoryState::Live);
    let keys = live.map(|it| (it.topic, it.partition));
    Ok(keys.filter(|key| key.0 != TopicName::cluster_metadata()).collect())
}
