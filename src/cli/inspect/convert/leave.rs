//! The directory of a cluster's broker becomes that of a standalone server.
//!
//! ```text
//! new metadata log beside the old -> old one aside -> new one in place -> no cluster-member
//!     -> folders of other topics aside
//! ```
//!
//! The new log reads like that of a cluster of this one broker, so a second run finds the same.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::error::{ConvertError, failed, listed, refused};
use super::records::{self, Contents};
use super::root::{self, PUBLIC, Root, metadata_key};
use crate::broker::coordinators::Kind;
use crate::broker::files::directory::{PartitionKey, is_of_topic, subdirectories};
use crate::broker::files::founding::{self, Founding};
use crate::broker::files::marks::{self, Marks};
use crate::broker::files::member;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::metadata::registration::Registration;
use crate::format::acl::Permission;
use crate::format::id::CLUSTER_METADATA_ID;
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::format::names::{DirectoryState, FileKind, PartitionDirectory, SegmentFile};
use crate::format::properties::DirectoryId;
use crate::format::{durable_points, partition_metadata};
use crate::inspect::image;
use crate::replica::admission::DirectoryKind;
use crate::shard::now;
use crate::units::{BrokerId, LeaderEpoch, Offset};

/// The new metadata log, until it takes the old one's place.
const PREPARED_NAME: &str = "__cluster_metadata-0.tmp";

/// What to take out of its cluster.
#[derive(Clone, Debug)]
pub struct LeaveOptions {
    /// The broker's.
    pub directory: PathBuf,
    /// Whether to go on although something would be lost.
    pub accepts_loss: bool,
    /// Whether only to check.
    pub is_dry_run: bool,
}

/// What the standalone server has.
#[derive(Clone, Debug)]
pub struct Left {
    /// Its id.
    pub node: BrokerId,
    /// What it has kept.
    pub contents: Contents,
    /// The topics that it lacks, each with the reason.
    pub left_out: Vec<String>,
    /// The losses that were accepted.
    pub losses: Vec<String>,
    /// How many folders of partitions were put aside.
    pub strays: usize,
}

/// Converts the directory, or finishes that.
///
/// # Errors
/// [`ConvertError`].
pub fn leave(options: &LeaveOptions) -> Result<Left, ConvertError> {
    let root = Root::read(&options.directory)?;
    let (image, clean_epoch) = read(&root)?;
    let node = root.identity.node_id;
    let is_here = |topic: &&Topic| count_here(topic, node) == topic.registrations.len();
    let (kept, others): (Vec<&Topic>, Vec<&Topic>) =
        image.topics().map(|it| &**it).partition(is_here);
    let is_vouched_for = image.broker(node).is_some_and(|it| it.epoch == clean_epoch);
    let mut losses = Vec::from_iter(others.iter().filter_map(|it| lost_state(it)));
    losses.extend(kept.iter().filter_map(|it| incomplete(&root, it, is_vouched_for)));
    let old_copy = Marks::read(&root.path).unwrap_or_default().old_copy;
    let mut keys =
        kept.iter().flat_map(|it| it.partitions().map(|number| (it.name.clone(), number)));
    if keys.any(|key| old_copy.contains(&marks::name_of(&key))) {
        losses.push("the directory is an old copy that has not caught up".to_owned());
    }
    losses.extend(lost_denials(&image));
    if !losses.is_empty() && !options.accepts_loss {
        // The running cluster can't add anything to a backup.
        let remedy = match root.kind() == DirectoryKind::Backup {
            true => "To go on with what the backup has,".to_owned(),
            false => format!(
                "Start the cluster and run `uringlog cluster reassign --to {node} --replicas 1` \
                 first; or"
            ),
        };
        let losses = listed(&losses, "; ");
        let reason = format!("leaving would lose something: {losses}. {remedy} add --accept-loss");
        return Err(refused(&root.path, reason));
    }
    let records = records::of_one_broker(&root, &image, &kept, node);
    let strays = strays(&root, &kept)?;
    if !options.is_dry_run {
        convert(&root, &records, &strays)?;
    }
    let why = |it: &&Topic| {
        let here = count_here(it, node);
        let all = it.partition_count();
        format!("{} ({here} of {all} partitions are here)", it.name)
    };
    let left_out = others.iter().map(why).collect();
    Ok(Left { node, contents: Contents::of(&records), left_out, losses, strays: strays.len() })
}

/// The cluster's metadata as the node last knew it, and the broker epoch of its stop.
fn read(root: &Root) -> Result<(Image, i64), ConvertError> {
    let refuse = |reason| Err(refused(&root.path, reason));
    if !member::is_member(&root.path) {
        return refuse("uringlog has not used it in a cluster, or it has left already");
    }
    let Some(clean_epoch) = root.clean_epoch() else {
        return refuse(
            "the last stop was not in order; start the broker in its cluster and stop it with \
             SIGTERM. If the cluster is gone or a replica can't heal, run `uringlog repair --to` \
             and serve the copy, which lacks the records that only other brokers have",
        );
    };
    if let Some(founding) = Founding::of_directory(&root.path)? {
        if founding.node != root.identity.node_id {
            return refuse("its founding was interrupted; run `uringlog cluster found` again");
        }
        let mut image = Image::of_cluster();
        let applied = founding.records.iter().try_for_each(|it| image.apply(it));
        applied.map_err(|why| refused(&root.path, format!("{}: {why}", founding::FILE_NAME)))?;
        return Ok((image, clean_epoch));
    }
    let folders = [root.metadata_log(), root.path.join(PREPARED_NAME)];
    let folder = folders.iter().find(|it| it.exists()).unwrap_or(&folders[0]);
    Ok((image::read(folder)?.image, clean_epoch))
}

fn count_here(topic: &Topic, node: BrokerId) -> usize {
    topic.registrations.iter().filter(|it| it.replicas().contains(&node)).count()
}

/// What goes unnoticed with a topic that is left out.
fn lost_state(topic: &Topic) -> Option<String> {
    let what = match Kind::of_topic(&topic.name)? {
        Kind::Groups => "all groups would lose their committed offsets",
        Kind::Transactions => "open transactions would never end",
        Kind::ShareState => "share groups would get no records until `uringlog group reset`",
    };
    Some(format!("not every partition of {} is here, so {what}", topic.name))
}

/// Names the partitions of which another broker may have committed records that this one lacks.
fn incomplete(root: &Root, topic: &Topic, is_vouched_for: bool) -> Option<String> {
    let node = root.identity.node_id;
    let is_sound = |number| is_of_topic(&root.folder(&(topic.name.clone(), number)), topic.id);
    let doubtful = topic.partitions().zip(&topic.registrations).filter(|(number, it)| {
        it.replicas() != [node] && !(is_vouched_for && was_last(it, node) && is_sound(*number))
    });
    let numbers = Vec::from_iter(doubtful.map(|(number, _)| number.to_string()));
    (!numbers.is_empty()).then(|| {
        let numbers = listed(&numbers, ",");
        format!("other brokers may have newer records of {} (partition {numbers})", topic.name)
    })
}

/// Whether the node had all that was committed, and no other broker could commit more.
fn was_last(partition: &Registration, node: BrokerId) -> bool {
    partition.isr().iter().chain(partition.eligible()).any(|it| *it == node)
        && partition.isr().iter().all(|it| *it == node)
        && partition.directory_of(node) != Some(DirectoryId::LOST)
}

/// A standalone server takes a host in CIDR notation for a name, which matches no client.
fn lost_denials(image: &Image) -> impl Iterator<Item = String> {
    let acls = image.acls().all().map(|it| &it.1);
    let denials = acls.filter(|it| it.permission == Permission::Deny && it.host.contains('/'));
    denials.map(|it| {
        format!("the ACL that denies {} from {} would have no effect", it.principal, it.host)
    })
}

fn strays(root: &Root, kept: &[&Topic]) -> Result<Vec<PartitionKey>, ConvertError> {
    let keys = kept.iter().flat_map(|it| it.partitions().map(|number| (it.name.clone(), number)));
    let in_use = BTreeSet::from_iter(keys.chain([metadata_key()]));
    let names = subdirectories(&root.path)?;
    let folders = names.iter().filter_map(|name| PartitionDirectory::parse(name).ok());
    let live = folders.filter(|it| it.state == DirectoryState::Live);
    Ok(live.map(|it| (it.topic, it.partition)).filter(|key| !in_use.contains(key)).collect())
}

fn convert(
    root: &Root,
    records: &[MetadataRecord],
    strays: &[PartitionKey],
) -> Result<(), ConvertError> {
    let prepared = root.path.join(PREPARED_NAME);
    prepare(&prepared, records)?;
    // The old log may have reached further than the new one, which would look like a loss.
    root.remove(durable_points::FILE_NAME)?;
    root.put_aside(&metadata_key())?;
    root::rename(&prepared, &root.metadata_log())?;
    root.withdraw_epoch()?;
    root.remove(founding::FILE_NAME)?;
    root.remove(marks::FILE_NAME)?;
    strays.iter().try_for_each(|key| root.put_aside(key).map(drop))?;
    // Last, since a second run is refused without it.
    root.remove(member::FILE_NAME)
}

/// A snapshot, and the empty segment that follows it. Each file replaces that of an earlier run.
fn prepare(folder: &Path, records: &[MetadataRecord]) -> Result<(), ConvertError> {
    let made = fs::create_dir_all(folder).and_then(|()| root::give_to_owner(folder));
    made.map_err(failed(folder))?;
    let id = SnapshotId { end: Offset(1), epoch: LeaderEpoch(0) };
    let values = records.iter().map(MetadataRecord::encode).collect();
    let snapshot = Snapshot { values, ..Snapshot::default() }.encode(id.epoch, now());
    let topic_id = partition_metadata::print(CLUSTER_METADATA_ID);
    root::write(&folder.join(partition_metadata::FILE_NAME), topic_id.as_bytes(), PUBLIC)?;
    root::write(&folder.join(id.to_string()), &snapshot, PUBLIC)?;
    [FileKind::Log, FileKind::Index, FileKind::TimeIndex].into_iter().try_for_each(|kind| {
        root::write(&folder.join(SegmentFile::new(id.end, kind).to_string()), &[], PUBLIC)
    })
}
