//! Puts a founding's records among the bootstrap records of a newly formatted Apache controller.
//!
//! The first controller that leads an empty log appends those in one metadata transaction. Kafka
//! 4.3 keeps them in `bootstrap.checkpoint`, and Kafka 4.4 in the snapshot at offset 0 (KIP-1170).

use std::fs;
use std::path::{Path, PathBuf};

use super::error::{ConvertError, failed, refused};
use super::records::Contents;
use super::root::{self, PRIVATE, Root};
use crate::broker::files::founding::Founding;
use crate::broker::metadata::features::{SHARE_VERSION, SUPPORTED};
use crate::disk::log_file::read_whole;
use crate::format::kraft::MetadataRecord;
use crate::format::kraft_snapshot::{Snapshot, SnapshotId};
use crate::format::root_files::BOOTSTRAP;
use crate::inspect::image::segments_of;
use crate::shard::now;
use crate::units::LeaderEpoch;

/// What was done.
#[derive(Clone, Debug)]
pub struct Seeded {
    /// The cluster's id.
    pub cluster_id: String,
    /// What the controller begins with.
    pub contents: Contents,
}

/// A controller's directory that has passed all checks.
pub(super) struct Controller {
    _locked: Root,
    /// The files that lack the records, as they are to be.
    changed: Vec<(PathBuf, Snapshot)>,
}

/// Seeds a controller's directory from a copy of the founding file.
///
/// # Errors
/// [`ConvertError`].
pub fn seed(file: &Path, directory: &Path) -> Result<Seeded, ConvertError> {
    let founding = Founding::read(file)?;
    Controller::check(directory, &founding)?.write()?;
    Ok(Seeded { contents: Contents::of(&founding.records), cluster_id: founding.cluster_id })
}

impl Controller {
    /// Changes nothing.
    pub fn check(path: &Path, founding: &Founding) -> Result<Controller, ConvertError> {
        let format = format!(
            "format an empty directory with `kafka-storage.sh format --cluster-id={}`",
            founding.cluster_id
        );
        let refuse = |what: String| refused(path, format!("{what}; {format}"));
        let root = Root::read(path).map_err(|error| match error {
            ConvertError::Refused { .. } => refuse("it is not formatted".to_owned()),
            other => other,
        })?;
        if root.identity.cluster_id != founding.cluster_id {
            return Err(refuse(format!("it belongs to cluster {}", root.identity.cluster_id)));
        }
        check_ids(&root, founding)?;
        let files = bootstrap_files(&root)?;
        let mut changed = Vec::new();
        if files.is_empty() {
            return Err(refuse("it has no bootstrap records".to_owned()));
        }
        for (file, snapshot) in files {
            changed.extend(merged(snapshot, founding).map_err(refuse)?.map(|it| (file, it)));
        }
        if !changed.is_empty() && has_run(&root) {
            return Err(refuse("a node has been started on it".to_owned()));
        }
        Ok(Controller { _locked: root, changed })
    }

    pub fn write(&self) -> Result<(), ConvertError> {
        self.changed.iter().try_for_each(|(path, snapshot)| {
            root::write(path, &snapshot.encode(LeaderEpoch(0), now()), PRIVATE)
        })
    }
}

/// Those of the two that have metadata records.
fn bootstrap_files(root: &Root) -> Result<Vec<(PathBuf, Snapshot)>, ConvertError> {
    let mut files = Vec::new();
    for path in [root.path.join(BOOTSTRAP), first_snapshot(root)] {
        if path.exists() {
            let snapshot = Snapshot::decode(&read_whole(&path).map_err(failed(&path))?);
            let damaged = |why| refused(&path, format!("it is damaged ({why}); format anew"));
            files.push((path.clone(), snapshot.map_err(damaged)?));
        }
    }
    files.retain(|(_, snapshot)| !snapshot.values.is_empty());
    Ok(files)
}

fn first_snapshot(root: &Root) -> PathBuf {
    root.metadata_log().join(SnapshotId::default().to_string())
}

fn check_ids(root: &Root, founding: &Founding) -> Result<(), ConvertError> {
    let first = read_whole(&first_snapshot(root)).ok().and_then(|it| Snapshot::decode(&it).ok());
    let voters = first.map(|it| it.quorum.voters()).unwrap_or_default();
    let node = founding.node;
    if root.identity.node_id != node && !voters.contains(&node) {
        return Ok(());
    }
    let reason = format!(
        "a controller has the node id {node}, which is the founding broker's; format the \
         controllers with other ids"
    );
    Err(refused(&root.path, reason))
}

fn has_run(root: &Root) -> bool {
    let folder = root.metadata_log();
    fs::exists(folder.join("quorum-state")).unwrap_or(true)
        || segments_of(&folder).is_ok_and(|it| !it.is_empty())
}

/// The controller's features, the founding's records, and then the users that were given to
/// `kafka-storage format`. `None` if it is like that already.
fn merged(snapshot: Snapshot, founding: &Founding) -> Result<Option<Snapshot>, String> {
    let Snapshot { quorum, values } = snapshot;
    let mut features = Vec::new();
    let mut others = Vec::new();
    let mut levels = Vec::new();
    for value in values {
        match MetadataRecord::decode(&value) {
            Ok(MetadataRecord::FeatureLevel { name, level }) => {
                levels.push((name, level));
                features.push(value);
            }
            _ => others.push(value),
        }
    }
    check_features(&levels, founding)?;
    let is_passed_on = |it: &&MetadataRecord| !matches!(it, MetadataRecord::FeatureLevel { .. });
    let own = founding.records.iter().filter(is_passed_on).map(MetadataRecord::encode);
    let own = Vec::from_iter(own);
    if others.starts_with(&own) {
        return Ok(None);
    }
    let is_user = |value: &Vec<u8>| {
        matches!(MetadataRecord::decode(value), Ok(MetadataRecord::UserScramCredential(_)))
    };
    if !others.iter().all(is_user) {
        return Err("it has been seeded with other metadata".to_owned());
    }
    Ok(Some(Snapshot { quorum, values: [features, own, others].concat() }))
}

/// The logs have records of the standalone server's levels, and the broker must be able to join.
fn check_features(levels: &[(String, i16)], founding: &Founding) -> Result<(), String> {
    let has_share_state = founding.records.iter().any(|it| {
        matches!(it, MetadataRecord::Topic { name, .. } if name.as_str() == "__share_group_state")
    });
    for record in &founding.records {
        let MetadataRecord::FeatureLevel { name, level: needed } = record else { continue };
        let level = levels.iter().find(|it| it.0 == *name).map_or(0, |it| it.1);
        if level < *needed && (name != SHARE_VERSION || has_share_state) {
            return Err(format!(
                "it has {name} {level}, and the broker needs {needed}, which Kafka 4.3 and later \
                 have without --release-version and --feature"
            ));
        }
    }
    for (name, level) in levels {
        let known = SUPPORTED.iter().find(|it| it.0 == name).map_or(0, |it| it.2);
        if known < *level {
            return Err(format!(
                "it has {name} {level}, and uringlog knows at most {known}, so it needs \
                 --release-version 4.4"
            ));
        }
    }
    Ok(())
}
