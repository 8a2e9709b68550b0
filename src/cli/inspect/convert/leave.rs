//! `uringlog cluster leave`: turns the directory of a cluster's broker into that of a standalone
//! server.
//!
//! The steps are:
//!
//! 1. Write a new metadata log beside the old one.
//! 2. Put the old log aside, and move the new one into its place.
//! 3. Put aside the folders of the topics that are left out.
//! 4. Remove `cluster-member`.
//!
//! The new log reads like that of a cluster with only this broker. So after a crash, a second run
//! arrives at the same topics whichever log it reads.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use super::error::{ConvertError, file_error, join_first_few, refused};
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

/// The folder of the new metadata log, until the log takes the old one's place.
const PREPARED_NAME: &str = "__cluster_metadata-0.tmp";

/// The options of `uringlog cluster leave`.
#[derive(Clone, Debug)]
pub struct LeaveOptions {
    /// The broker's data directory.
    pub directory: PathBuf,
    /// Whether to go on although something would be lost.
    pub accepts_loss: bool,
    /// Whether to run the checks without changing anything.
    pub is_dry_run: bool,
}

/// The description of the standalone server that the broker has become.
#[derive(Clone, Debug)]
pub struct Left {
    /// The server's node id.
    pub node: BrokerId,
    /// The metadata that the server has kept.
    pub contents: Contents,
    /// The topics that the server lacks, each with the reason.
    pub left_out: Vec<String>,
    /// The losses that were accepted.
    pub losses: Vec<String>,
    /// The number of partitions' folders that were put aside.
    pub strays: usize,
}

/// The state in which the broker has stopped.
struct StoppedBroker {
    /// The cluster's metadata as the broker last knew it.
    image: Image,
    /// The broker epoch that the clean stop has recorded.
    clean_epoch: i64,
}

/// Converts the directory, or finishes an interrupted conversion. A topic is kept only if the
/// broker has a replica of each of its partitions.
///
/// # Errors
/// [`ConvertError`].
pub fn leave(options: &LeaveOptions) -> Result<Left, ConvertError> {
    let root = Root::read(&options.directory)?;
    let broker = read_stopped_broker(&root)?;
    let node = root.identity.node_id;
    let topics = broker.image.topics().map(|topic| &**topic);
    let (kept, left_out): (Vec<&Topic>, Vec<&Topic>) =
        topics.partition(|topic| count_replicas_on(node, topic) == topic.registrations.len());

    let losses = find_losses(&root, &broker, &kept, &left_out);
    if !losses.is_empty() && !options.accepts_loss {
        return Err(refuse_losses(&root, &losses));
    }

    let records = records::for_single_broker(&root, &broker.image, &kept, node);
    let strays = find_strays(&root, &kept)?;
    if !options.is_dry_run {
        convert(&root, &records, &strays)?;
    }

    let describe = |topic: &&Topic| {
        let local = count_replicas_on(node, topic);
        format!("{} ({local} of {} partitions are here)", topic.name, topic.partition_count())
    };
    Ok(Left {
        node,
        contents: Contents::of(&records),
        left_out: left_out.iter().map(describe).collect(),
        losses,
        strays: strays.len(),
    })
}

fn read_stopped_broker(root: &Root) -> Result<StoppedBroker, ConvertError> {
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

    // A broker that has founded a cluster keeps its metadata in the founding file until it has
    // registered with the controllers.
    if let Some(founding) = Founding::of_directory(&root.path)? {
        if founding.node != root.identity.node_id {
            return refuse("its founding was interrupted; run `uringlog cluster found` again");
        }
        let mut image = Image::of_cluster();
        for record in &founding.records {
            if let Err(error) = image.apply(record) {
                return Err(refused(&root.path, format!("{}: {error}", founding::FILE_NAME)));
            }
        }
        return Ok(StoppedBroker { image, clean_epoch });
    }

    // An interrupted run may have put the old log aside without moving the new one into place.
    let in_place = root.metadata_log();
    let prepared = root.path.join(PREPARED_NAME);
    let folder = if !in_place.exists() && prepared.exists() { prepared } else { in_place };
    Ok(StoppedBroker { image: image::read(&folder)?.image, clean_epoch })
}

/// Counts the partitions of a topic that have a replica on `node`.
fn count_replicas_on(node: BrokerId, topic: &Topic) -> usize {
    topic.registrations.iter().filter(|partition| partition.replicas().contains(&node)).count()
}

fn partition_keys(topics: &[&Topic]) -> Vec<PartitionKey> {
    let mut keys = Vec::new();
    for topic in topics {
        keys.extend(topic.partitions().map(|number| (topic.name.clone(), number)));
    }
    keys
}

/// Returns one line for each thing that leaving the cluster would lose.
fn find_losses(
    root: &Root,
    broker: &StoppedBroker,
    kept: &[&Topic],
    left_out: &[&Topic],
) -> Vec<String> {
    let mut losses = Vec::new();
    losses.extend(left_out.iter().filter_map(|topic| describe_lost_state(topic)));
    losses.extend(kept.iter().filter_map(|topic| describe_missing_records(root, broker, topic)));

    let not_caught_up = Marks::read(&root.path).unwrap_or_default().old_copy;
    if partition_keys(kept).iter().any(|key| not_caught_up.contains(&marks::name_of(key))) {
        losses.push("the directory is an old copy that has not caught up".to_owned());
    }

    // A standalone server takes a host in CIDR notation for a name, which matches no client.
    for entry in broker.image.acls().all() {
        let (_id, acl) = &**entry;
        if acl.permission == Permission::Deny && acl.host.contains('/') {
            losses.push(format!(
                "the ACL that denies {} from {} would have no effect",
                acl.principal, acl.host
            ));
        }
    }
    losses
}

fn refuse_losses(root: &Root, losses: &[String]) -> ConvertError {
    // The running cluster can't add anything to a backup.
    let remedy = if root.kind() == DirectoryKind::Backup {
        "To go on with what the backup has,".to_owned()
    } else {
        let node = root.identity.node_id;
        format!(
            "Start the cluster and run `uringlog cluster reassign --to {node} --replicas 1` \
             first; or"
        )
    };
    let losses = join_first_few(losses, "; ");
    let reason = format!("leaving would lose something: {losses}. {remedy} add --accept-loss");
    refused(&root.path, reason)
}

/// Describes the consequence of leaving out an internal topic, which the user would not notice at
/// once. Returns `None` for any other topic.
fn describe_lost_state(topic: &Topic) -> Option<String> {
    let consequence = match Kind::of_topic(&topic.name)? {
        Kind::Groups => "all groups would lose their committed offsets",
        Kind::Transactions => "open transactions would never end",
        Kind::ShareState => "share groups would get no records until `uringlog group reset`",
    };
    Some(format!("not every partition of {} is here, so {consequence}", topic.name))
}

/// Names the partitions of which another broker may have committed records that this one lacks.
fn describe_missing_records(root: &Root, broker: &StoppedBroker, topic: &Topic) -> Option<String> {
    let node = root.identity.node_id;
    // The metadata describes this directory only if the stop was that of the registered broker.
    let has_current_epoch = broker
        .image
        .broker(node)
        .is_some_and(|registration| registration.epoch == broker.clean_epoch);

    let mut doubtful_numbers = Vec::new();
    for (number, partition) in topic.partitions().zip(&topic.registrations) {
        if partition.replicas() == [node] {
            continue;
        }
        let folder = root.folder(&(topic.name.clone(), number));
        let has_all_records = has_current_epoch
            && was_last_in_sync(partition, node)
            && is_of_topic(&folder, topic.id);
        if !has_all_records {
            doubtful_numbers.push(number.to_string());
        }
    }
    if doubtful_numbers.is_empty() {
        return None;
    }
    let numbers = join_first_few(&doubtful_numbers, ",");
    Some(format!("other brokers may have newer records of {} (partition {numbers})", topic.name))
}

/// Whether the node had all committed records, and no other broker could commit more.
fn was_last_in_sync(partition: &Registration, node: BrokerId) -> bool {
    let may_lead = partition.isr().contains(&node) || partition.eligible().contains(&node);
    let is_other_in_sync = partition.isr().iter().any(|broker| *broker != node);
    let is_directory_lost = partition.directory_of(node) == Some(DirectoryId::LOST);
    may_lead && !is_other_in_sync && !is_directory_lost
}

/// Lists the partitions that have a folder here and do not belong to a kept topic.
fn find_strays(root: &Root, kept: &[&Topic]) -> Result<Vec<PartitionKey>, ConvertError> {
    let mut in_use: BTreeSet<PartitionKey> = partition_keys(kept).into_iter().collect();
    in_use.insert(metadata_key());

    let mut strays = Vec::new();
    for name in subdirectories(&root.path)? {
        let Ok(folder) = PartitionDirectory::parse(&name) else { continue };
        let key = (folder.topic, folder.partition);
        if folder.state == DirectoryState::Live && !in_use.contains(&key) {
            strays.push(key);
        }
    }
    Ok(strays)
}

/// Changes the directory, in the steps that the module's comment lists.
fn convert(
    root: &Root,
    records: &[MetadataRecord],
    strays: &[PartitionKey],
) -> Result<(), ConvertError> {
    let prepared = root.path.join(PREPARED_NAME);
    write_metadata_log(&prepared, records)?;
    // The old log's durable point may lie beyond the new log's end, which would look like a loss.
    root.remove(durable_points::FILE_NAME)?;
    root.put_aside(&metadata_key())?;
    root::rename(&prepared, &root.metadata_log())?;

    root.withdraw_epoch()?;
    root.remove(founding::FILE_NAME)?;
    root.remove(marks::FILE_NAME)?;
    for key in strays {
        root.put_aside(key)?;
    }
    // This file goes last, since a second run is refused without it.
    root.remove(member::FILE_NAME)
}

/// Writes a snapshot with the records, and the empty segment that follows the snapshot. Each file
/// replaces that of an earlier run.
fn write_metadata_log(folder: &Path, records: &[MetadataRecord]) -> Result<(), ConvertError> {
    fs::create_dir_all(folder).map_err(file_error(folder))?;
    root::give_to_owner(folder).map_err(file_error(folder))?;

    let id = SnapshotId { end: Offset(1), epoch: LeaderEpoch(0) };
    let values = records.iter().map(MetadataRecord::encode).collect();
    let snapshot = Snapshot { values, ..Snapshot::default() }.encode(id.epoch, now());
    let topic_id = partition_metadata::print(CLUSTER_METADATA_ID);
    root::write(&folder.join(partition_metadata::FILE_NAME), topic_id.as_bytes(), PUBLIC)?;
    root::write(&folder.join(id.to_string()), &snapshot, PUBLIC)?;

    for kind in [FileKind::Log, FileKind::Index, FileKind::TimeIndex] {
        let name = SegmentFile::new(id.end, kind).to_string();
        root::write(&folder.join(name), &[], PUBLIC)?;
    }
    Ok(())
}
