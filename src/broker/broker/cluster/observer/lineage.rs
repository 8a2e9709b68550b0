//! Describes images for [`crate::replica::lineage`].

use crate::broker::metadata::image::{Image, Topic};
use crate::format::properties::DirectoryId;
use crate::replica::lineage::{Followed, Incarnation, Summary};
use crate::units::BrokerId;

/// Summarizes an image for the node that has this data directory.
pub(in crate::broker::cluster) fn summary(image: &Image, directory: DirectoryId) -> Summary {
    let brokers =
        image.brokers().map(|it| (it.id, Incarnation { epoch: it.epoch, id: it.incarnation }));
    let epochs = |it: &Topic| it.registrations.iter().map(|it| it.partition_epoch).collect();
    Summary {
        end: image.log_end,
        brokers: brokers.collect(),
        topics: image.topics().map(|it| (it.id, epochs(it))).collect(),
        has_directory: image.brokers().any(|it| it.directories.contains(&directory)),
    }
}

/// Whether a snapshot continues the image of a running node. The node would delete every replica
/// that the snapshot lacks.
pub(super) fn continues(snapshot: &Image, image: &Image, own: (BrokerId, DirectoryId)) -> bool {
    let (node, directory) = own;
    let is_here = |it: &Topic| it.registrations.iter().any(|it| it.replicas().contains(&node));
    let topics = image.topics().filter(|it| is_here(it)).map(|it| it.id).collect();
    let followed =
        Followed { copy: Some(summary(image, directory)), topics, ..Followed::default() };
    followed.is_continued_by(&summary(snapshot, directory))
}
