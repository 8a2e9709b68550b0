//! The reasons for which a partition's uploads or evictions stand still. Each message names the
//! remedy. The status page prints it after the problem's effect.

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::remote::ownership::OwnershipError;
use crate::bucket::{BucketError, Location};
use crate::format::names::{SegmentFile, TopicName};
use crate::format::remote::SEGMENTS_MAX;
use crate::log::OpenError;
use crate::shard::ReadError;
use crate::tiered::objects::ObjectError;
use crate::units::{BrokerId, Offset};

/// The failure of an upload, an eviction or an adoption.
#[derive(Debug, thiserror::Error)]
pub(super) enum TieringError {
    #[error("{0}")]
    NotOwner(OwnershipError),
    #[error(transparent)]
    Store(#[from] BucketError),
    #[error(transparent)]
    Guard(#[from] DirectoryError),
    #[error(transparent)]
    LocalRead(#[from] ReadError),
    #[error(transparent)]
    LocalWrite(#[from] OpenError),
    #[error(
        "the bucket has {SEGMENTS_MAX} segments of this partition, which is the limit, so newer \
         ones stay on the disk. Uploads resume when you give up its oldest records, by a trim or a \
         lower retention. With a larger segment.bytes the limit holds more"
    )]
    CatalogFull,
    #[error("{file} {fault}")]
    UnfitSegment { file: SegmentFile, fault: String },
    #[error("{file} {fault}: {error}")]
    SnapshotNotRestored { file: SegmentFile, fault: String, error: OpenError },
    #[error(
        "{0}; the leader uploads it again from its disk. Check that no other program or lifecycle \
         rule changes this prefix"
    )]
    ObjectDamaged(ObjectError),
    #[error(
        "{0}, and a local segment is damaged too; put the object back, or stop the server and run \
         `uringlog remote download DIR`"
    )]
    BothCopiesDamaged(ObjectError),
    #[error(
        "broker {other} has a replica, and is no uringlog with --remote {location}; start it with \
         that option, or move the replica away"
    )]
    ReplicaWithoutBucket { other: BrokerId, location: Location },
    #[error(
        "broker {other} has a replica, and is no uringlog with --remote {location}. The offsets \
         {start} to before {local_start} have left this disk, so that replica cannot join the ISR \
         if it lacks them; start it with that option, move it away, or stop this broker and run \
         `uringlog remote download DIR --topic={topic}`"
    )]
    EvictedWithoutBucket {
        other: BrokerId,
        location: Location,
        topic: TopicName,
        start: Offset,
        local_start: Offset,
    },
    #[error(
        "{location} has no sound segment with this replica's offset {offset}; check the leader's \
         uploads, and that all brokers use the same store. If the segment is lost, make this \
         broker the leader, and it uploads its own copy"
    )]
    NothingToAdopt { location: Location, offset: Offset },
    /// A follower repeats the failure of its last search until the next one is due.
    #[error(transparent)]
    Repeated(std::rc::Rc<TieringError>),
}
