//! `uringlog cluster found`: turns a standalone server's directory into that of the first broker of
//! a new cluster.
//!
//! The steps are:
//!
//! 1. Write the *founding file*, which has the server's metadata for the new controllers.
//! 2. Write `cluster-member`.
//! 3. Update `meta.properties`.
//! 4. Put the loss reports and the standalone metadata log aside.
//!
//! Until `cluster-member` exists, the directory is standalone, and a second run begins anew. After
//! that, a second run follows the founding file. The node refuses to join the cluster while the
//! standalone metadata log is still in place.

use std::path::PathBuf;

use super::error::{ConvertError, join_first_few, refused};
use super::holes;
use super::records::{self, Contents};
use super::root::{self, PRIVATE, PUBLIC, Root, metadata_key};
use super::seed::Controller;
use crate::broker::files::directory::PartitionKey;
use crate::broker::files::founding::{self, Founding};
use crate::broker::files::member::{self, BACKUP_MANIFEST_NAME};
use crate::broker::metadata::image::{Image, Topic};
use crate::format::acl::Permission;
use crate::format::kraft::MetadataRecord;
use crate::format::properties::{self, MetaProperties};
use crate::format::{loss_report, root_files};
use crate::inspect::image;
use crate::replica::admission::DirectoryKind;
use crate::shard::now;
use crate::units::BrokerId;

/// The new name of a partition's `lost.jsonl`. A cluster's member would take every line of that
/// file for records to fetch again.
const OLD_LOSSES_NAME: &str = "lost-standalone.jsonl";

/// The options of `uringlog cluster found`.
#[derive(Clone, Debug)]
pub struct FoundOptions {
    /// The standalone server's data directory.
    pub directory: PathBuf,
    /// The controllers' directories to seed in the same run.
    pub controllers: Vec<PathBuf>,
    /// The broker's node id. `None` keeps the one that the directory has.
    pub node: Option<BrokerId>,
    /// The cluster's id. `None` keeps the one that the directory has.
    pub cluster_id: Option<String>,
    /// Whether to run the checks without changing anything.
    pub is_dry_run: bool,
}

/// The description of the new cluster.
#[derive(Clone, Debug)]
pub struct Founded {
    /// The cluster's id.
    pub cluster_id: String,
    /// The broker's node id.
    pub node: BrokerId,
    /// The metadata that the cluster begins with.
    pub contents: Contents,
    /// The founding file, from which the controllers are seeded.
    pub file: PathBuf,
    /// The new path of the standalone metadata log.
    pub old_metadata: Option<PathBuf>,
    /// One line for each thing that will work differently in the cluster.
    pub warnings: Vec<String>,
}

/// Converts the directory, or finishes an interrupted conversion, and seeds the controllers.
///
/// # Errors
/// [`ConvertError`].
pub fn found(options: &FoundOptions) -> Result<Founded, ConvertError> {
    let root = Root::read(&options.directory)?;
    let is_begun = member::is_member(&root.path);
    let founding =
        if is_begun { read_founding(&root, options)? } else { new_founding(&root, options)? };
    let mut controllers = Vec::new();
    for directory in &options.controllers {
        controllers.push(Controller::check(directory, &founding)?);
    }

    let mut old_metadata = None;
    if !options.is_dry_run {
        if !is_begun {
            root.write(founding::FILE_NAME, &founding.encode(now()), PRIVATE)?;
            root.write(member::FILE_NAME, member::TEXT.as_bytes(), PUBLIC)?;
        }
        old_metadata = finish(&root, &founding)?;
        for controller in &controllers {
            controller.write()?;
        }
    }

    Ok(Founded {
        contents: Contents::of(&founding.records),
        warnings: founding.records.iter().filter_map(network_acl_warning).collect(),
        file: root.path.join(founding::FILE_NAME),
        cluster_id: founding.cluster_id,
        node: founding.node,
        old_metadata,
    })
}

/// Checks that the directory can be converted, and builds the contents of the founding file.
fn new_founding(root: &Root, options: &FoundOptions) -> Result<Founding, ConvertError> {
    let image = read_standalone_image(root)?;
    let topics: Vec<&Topic> = image.topics().map(|topic| &**topic).collect();
    let problems = holes::find(root, &topics);
    if !problems.is_empty() {
        let problems = join_first_few(&problems, ". ");
        let reason = format!("not every partition can be replicated: {problems}");
        return Err(refused(&root.path, reason));
    }

    let node = options.node.unwrap_or(root.identity.node_id);
    let cluster_id = options.cluster_id.as_ref().unwrap_or(&root.identity.cluster_id).clone();
    let records = records::for_single_broker(root, &image, &topics, node);
    Ok(Founding { cluster_id, node, records })
}

fn read_standalone_image(root: &Root) -> Result<Image, ConvertError> {
    if !matches!(root.kind(), DirectoryKind::Standalone | DirectoryKind::Backup) {
        let reason = "uringlog has never served it standalone; a broker without data of its own \
                      joins a cluster with `uringlog serve --join`";
        return Err(refused(&root.path, reason));
    }
    if root.clean_epoch().is_none() {
        let reason = format!(
            "the last stop was not in order; run `uringlog recover {}` first, with the server's \
             --config",
            root.path.display()
        );
        return Err(refused(&root.path, reason));
    }
    if root.path.join(root_files::CUTS).exists() {
        let reason = "some groups have yet to go back to where their logs were cut, which a \
                      cluster would not do; serve the directory again, with all partitions online";
        return Err(refused(&root.path, reason));
    }
    Ok(image::read_standalone(&root.metadata_log())?)
}

/// Reads the founding file of an earlier run, and checks that the options agree with it.
fn read_founding(root: &Root, options: &FoundOptions) -> Result<Founding, ConvertError> {
    let refuse = |what: String| {
        refused(&root.path, format!("{what}; `uringlog cluster leave` makes it standalone again"))
    };
    let Some(founding) = Founding::of_directory(&root.path)? else {
        return Err(refuse(format!("it is a broker of cluster {}", root.identity.cluster_id)));
    };

    let Founding { cluster_id, node, .. } = &founding;
    let is_other_node = options.node.is_some_and(|id| id != *node);
    let is_other_cluster = options.cluster_id.as_ref().is_some_and(|id| id != cluster_id);
    if is_other_node || is_other_cluster {
        return Err(refuse(format!("it has founded cluster {cluster_id} as node {node}")));
    }
    Ok(founding)
}

/// Runs the steps after `cluster-member`. Returns the new path of the standalone metadata log, or
/// `None` if an earlier run has moved the log.
fn finish(root: &Root, founding: &Founding) -> Result<Option<PathBuf>, ConvertError> {
    let identity = MetaProperties {
        cluster_id: founding.cluster_id.clone(),
        node_id: founding.node,
        directory_id: Some(root.id()),
    };
    if identity != root.identity {
        root.write(properties::FILE_NAME, properties::print(&identity, now()).as_bytes(), PUBLIC)?;
    }
    // Apache Kafka may have left a broker epoch, which the new controllers could take for one of
    // their own.
    root.withdraw_epoch()?;
    root.remove(BACKUP_MANIFEST_NAME)?;
    root.remove(root_files::BACKUP_RESTORED)?;
    root.remove(root_files::BACKUP_SERVED)?;

    // The records of a topic's partitions follow the record of the topic.
    let mut current_topic = None;
    for record in &founding.records {
        if let MetadataRecord::Topic { name, .. } = record {
            current_topic = Some(name);
        } else if let MetadataRecord::Partition(partition_record) = record
            && let Some(topic) = current_topic
        {
            rename_loss_report(root, &(topic.clone(), partition_record.partition))?;
        }
    }
    root.put_aside(&metadata_key())
}

fn rename_loss_report(root: &Root, key: &PartitionKey) -> Result<(), ConvertError> {
    let folder = root.folder(key);
    let report = folder.join(loss_report::FILE_NAME);
    if report.exists() {
        root::rename(&report, &folder.join(OLD_LOSSES_NAME))?;
    }
    Ok(())
}

/// Warns of an ACL whose host is in CIDR notation. Such a host matches clients only in a cluster.
fn network_acl_warning(record: &MetadataRecord) -> Option<String> {
    let MetadataRecord::Acl { acl, .. } = record else { return None };
    if !acl.host.contains('/') {
        return None;
    }
    let verb = if acl.permission == Permission::Deny { "deny" } else { "allow" };
    Some(format!(
        "an ACL of {} has the host {}, which has matched no client; in a cluster it may {verb} \
         that whole network",
        acl.principal, acl.host
    ))
}
