//! A standalone server's directory becomes that of the first broker of a new cluster.
//!
//! ```text
//! founding file -> cluster-member -> meta.properties -> loss reports and metadata log aside
//! ```
//!
//! Until `cluster-member` is there, the directory is standalone and a second run begins anew. From
//! then on the founding file counts. The node refuses to join while the old metadata log is there.

use std::path::PathBuf;

use super::error::{ConvertError, listed, refused};
use super::holes;
use super::records::{self, Contents};
use super::root::{self, PRIVATE, PUBLIC, Root, metadata_key};
use super::seed::Controller;
use crate::broker::files::directory::PartitionKey;
use crate::broker::files::founding::{self, Founding};
use crate::broker::files::member::{self, BACKUP_MANIFEST_NAME};
use crate::broker::metadata::image::Image;
use crate::format::acl::Permission;
use crate::format::kraft::MetadataRecord;
use crate::format::properties::{self, MetaProperties};
use crate::format::{loss_report, root_files};
use crate::inspect::image;
use crate::replica::admission::DirectoryKind;
use crate::shard::now;
use crate::units::BrokerId;

/// A member takes every line of `lost.jsonl` for something to fetch again.
const OLD_LOSSES_NAME: &str = "lost-standalone.jsonl";

/// What to found.
#[derive(Clone, Debug)]
pub struct FoundOptions {
    /// The standalone server's.
    pub directory: PathBuf,
    /// Controllers' directories to seed in the same run.
    pub controllers: Vec<PathBuf>,
    /// In place of the directory's.
    pub node: Option<BrokerId>,
    /// In place of the directory's.
    pub cluster_id: Option<String>,
    /// Whether only to check.
    pub is_dry_run: bool,
}

/// What was founded.
#[derive(Clone, Debug)]
pub struct Founded {
    /// The cluster's id.
    pub cluster_id: String,
    /// The broker's.
    pub node: BrokerId,
    /// What the cluster begins with.
    pub contents: Contents,
    /// The file for the controllers.
    pub file: PathBuf,
    /// Where the standalone metadata log has gone.
    pub old_metadata: Option<PathBuf>,
    /// What will work differently, a line each.
    pub warnings: Vec<String>,
}

/// Converts the directory, or finishes that, and seeds the controllers.
///
/// # Errors
/// [`ConvertError`].
pub fn found(options: &FoundOptions) -> Result<Founded, ConvertError> {
    let root = Root::read(&options.directory)?;
    let is_begun = member::is_member(&root.path);
    let founding = if is_begun { begun(&root, options)? } else { prepare(&root, options)? };
    let controllers = options.controllers.iter().map(|it| Controller::check(it, &founding));
    let controllers = controllers.collect::<Result<Vec<_>, _>>()?;
    let mut old_metadata = None;
    if !options.is_dry_run {
        if !is_begun {
            root.write(founding::FILE_NAME, &founding.encode(now()), PRIVATE)?;
            root.write(member::FILE_NAME, member::TEXT.as_bytes(), PUBLIC)?;
        }
        old_metadata = finish(&root, &founding)?;
        controllers.iter().try_for_each(Controller::write)?;
    }
    Ok(Founded {
        contents: Contents::of(&founding.records),
        warnings: founding.records.iter().filter_map(warning).collect(),
        file: root.path.join(founding::FILE_NAME),
        cluster_id: founding.cluster_id,
        node: founding.node,
        old_metadata,
    })
}

fn prepare(root: &Root, options: &FoundOptions) -> Result<Founding, ConvertError> {
    let image = standalone_image(root)?;
    let topics = Vec::from_iter(image.topics().map(|it| &**it));
    let holes = holes::find(root, &topics);
    if !holes.is_empty() {
        let reason = format!("not every partition can be replicated: {}", listed(&holes, ". "));
        return Err(refused(&root.path, reason));
    }
    let node = options.node.unwrap_or(root.identity.node_id);
    let cluster_id = options.cluster_id.as_ref().unwrap_or(&root.identity.cluster_id).clone();
    Ok(Founding { cluster_id, node, records: records::of_one_broker(root, &image, &topics, node) })
}

fn standalone_image(root: &Root) -> Result<Image, ConvertError> {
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
    Ok(image::read_standalone(&root.metadata_log())?)
}

/// What an earlier run has decided.
fn begun(root: &Root, options: &FoundOptions) -> Result<Founding, ConvertError> {
    let refuse = |what: String| {
        refused(&root.path, format!("{what}; `uringlog cluster leave` makes it standalone again"))
    };
    let Some(founding) = Founding::of_directory(&root.path)? else {
        return Err(refuse(format!("it is a broker of cluster {}", root.identity.cluster_id)));
    };
    let Founding { cluster_id, node, .. } = &founding;
    let is_same = options.node.is_none_or(|it| it == *node)
        && options.cluster_id.as_ref().is_none_or(|it| it == cluster_id);
    match is_same {
        true => Ok(founding),
        false => Err(refuse(format!("it has founded cluster {cluster_id} as node {node}"))),
    }
}

fn finish(root: &Root, founding: &Founding) -> Result<Option<PathBuf>, ConvertError> {
    let cluster_id = founding.cluster_id.clone();
    let node_id = founding.node;
    let identity = MetaProperties { cluster_id, node_id, directory_id: Some(root.id()) };
    if identity != root.identity {
        root.write(properties::FILE_NAME, properties::print(&identity, now()).as_bytes(), PUBLIC)?;
    }
    // Apache Kafka may have left an epoch, which the new controllers could take for theirs.
    root.withdraw_epoch()?;
    root.remove(BACKUP_MANIFEST_NAME)?;
    root.remove(root_files::BACKUP_RESTORED)?;
    root.remove(root_files::BACKUP_SERVED)?;
    let mut topic = None;
    for record in &founding.records {
        match (record, topic) {
            (MetadataRecord::Topic { name, .. }, _) => topic = Some(name),
            (MetadataRecord::Partition(it), Some(name)) => {
                retire_losses(root, &(name.clone(), it.partition))?;
            }
            _ => {}
        }
    }
    root.put_aside(&metadata_key())
}

fn retire_losses(root: &Root, key: &PartitionKey) -> Result<(), ConvertError> {
    let folder = root.folder(key);
    let report = folder.join(loss_report::FILE_NAME);
    if report.exists() { root::rename(&report, &folder.join(OLD_LOSSES_NAME)) } else { Ok(()) }
}

fn warning(record: &MetadataRecord) -> Option<String> {
    match record {
        MetadataRecord::Acl { acl, .. } if acl.host.contains('/') => {
            let verb = if acl.permission == Permission::Deny { "deny" } else { "allow" };
            Some(format!(
                "an ACL of {} has the host {}, which has matched no client; in a cluster it may \
                 {verb} that whole network",
                acl.principal, acl.host
            ))
        }
        _ => None,
    }
}
