//! Describes images for [`crate::replica::lineage`].

use super::link::ReplicaKey;
use crate::broker::metadata::image::{Image, Topic};
use crate::format::properties::DirectoryId;
use crate::replica::lineage::{Followed, Incarnation, Summary};

/// Summarizes an image for the node that has this data directory.
pub(in crate::broker::cluster) fn summary(image: &Image, directory: DirectoryId) -> Summary {
    let brokers = image.brokers().map(|broker| {
        let incarnation = Incarnation { epoch: broker.epoch, id: broker.incarnation };
        (broker.id, incarnation)
    });
    let topics = image.topics().map(|topic| {
        let epochs = topic.registrations.iter().map(|partition| partition.partition_epoch);
        (topic.id, epochs.collect())
    });
    Summary {
        end: image.log_end,
        brokers: brokers.collect(),
        topics: topics.collect(),
        has_directory: image.brokers().any(|broker| broker.directories.contains(&directory)),
    }
}

/// Whether a snapshot continues the image of a running node. This is checked because the node would
/// delete every replica that the snapshot lacks.
pub(super) fn continues(snapshot: &Image, image: &Image, replica: ReplicaKey) -> bool {
    let ReplicaKey { node, directory } = replica;
    let has_replica_here = |topic: &Topic| {
        topic.registrations.iter().any(|partition| partition.replicas().contains(&node))
    };
    let local_topics = image.topics().filter(|topic| has_replica_here(topic));
    let followed = Followed {
        copy: Some(summary(image, directory)),
        topics: local_topics.map(|topic| topic.id).collect(),
        ..Followed::default()
    };
    followed.is_continued_by(&summary(snapshot, directory))
}
