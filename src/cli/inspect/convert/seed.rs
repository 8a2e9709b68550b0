//! `uringlog cluster seed`: adds the records of a founding file, which `cluster found` writes, to
//! the bootstrap records of a newly formatted Apache Kafka controller.
//!
//! The first controller that leads an empty log appends its bootstrap records in one metadata
//! transaction. Kafka 4.3 keeps these records in `bootstrap.checkpoint`, and Kafka 4.4 in the
//! snapshot at offset 0 (KIP-1170).

use std::fs;
use std::path::{Path, PathBuf};

use super::error::{ConvertError, file_error, refused};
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

/// The description of a seeded controller.
#[derive(Clone, Debug)]
pub struct Seeded {
    /// The cluster's id.
    pub cluster_id: String,
    /// The metadata that the controller begins with.
    pub contents: Contents,
}

/// A controller's directory that has passed all checks.
pub(super) struct Controller {
    _locked: Root,
    /// The files that lack the founding's records, each with its new contents.
    updates: Vec<(PathBuf, Snapshot)>,
}

/// The reason why a controller's bootstrap records cannot be merged with those of the founding.
#[derive(Debug, thiserror::Error)]
enum MergeError {
    #[error("it has been seeded with other metadata")]
    OtherMetadata,
    #[error(
        "it has {name} {level}, and the broker needs {needed}, which Kafka 4.3 and later have \
         without --release-version and --feature"
    )]
    FeatureTooLow { name: String, level: i16, needed: i16 },
    #[error(
        "it has {name} {level}, and uringlog knows at most {highest}, so it needs \
         --release-version 4.4"
    )]
    FeatureTooHigh { name: String, level: i16, highest: i16 },
}

/// A feature's level in a controller's bootstrap records.
struct Feature {
    name: String,
    level: i16,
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
    /// Locks and checks a controller's directory, and prepares its new files without writing them.
    pub fn check(path: &Path, founding: &Founding) -> Result<Controller, ConvertError> {
        let remedy = format!(
            "format an empty directory with `kafka-storage.sh format --cluster-id={}`",
            founding.cluster_id
        );
        let refuse = |what: &str| refused(path, format!("{what}; {remedy}"));

        let root = match Root::read(path) {
            Ok(root) => root,
            Err(ConvertError::Refused { .. }) => return Err(refuse("it is not formatted")),
            Err(error) => return Err(error),
        };
        if root.identity.cluster_id != founding.cluster_id {
            return Err(refuse(&format!("it belongs to cluster {}", root.identity.cluster_id)));
        }
        check_node_ids(&root, founding)?;

        let files = read_bootstrap_files(&root)?;
        if files.is_empty() {
            return Err(refuse("it has no bootstrap records"));
        }
        let mut updates = Vec::new();
        for (file, snapshot) in files {
            match merge(snapshot, founding) {
                Ok(Some(merged)) => updates.push((file, merged)),
                Ok(None) => {}
                Err(error) => return Err(refuse(&error.to_string())),
            }
        }
        if !updates.is_empty() && has_been_started(&root) {
            return Err(refuse("a node has been started on it"));
        }
        Ok(Controller { _locked: root, updates })
    }

    pub fn write(&self) -> Result<(), ConvertError> {
        for (path, snapshot) in &self.updates {
            root::write(path, &snapshot.encode(LeaderEpoch(0), now()), PRIVATE)?;
        }
        Ok(())
    }
}

/// Reads `bootstrap.checkpoint` and the snapshot at offset 0. Returns only the files that exist and
/// have metadata records.
fn read_bootstrap_files(root: &Root) -> Result<Vec<(PathBuf, Snapshot)>, ConvertError> {
    let mut files = Vec::new();
    for path in [root.path.join(BOOTSTRAP), first_snapshot_path(root)] {
        if !path.exists() {
            continue;
        }
        let bytes = read_whole(&path).map_err(file_error(&path))?;
        let damaged = |error| refused(&path, format!("it is damaged ({error}); format anew"));
        let snapshot = Snapshot::decode(&bytes).map_err(damaged)?;
        if !snapshot.values.is_empty() {
            files.push((path, snapshot));
        }
    }
    Ok(files)
}

fn first_snapshot_path(root: &Root) -> PathBuf {
    root.metadata_log().join(SnapshotId::default().to_string())
}

/// Checks that neither this controller nor another voter has the founding broker's node id.
fn check_node_ids(root: &Root, founding: &Founding) -> Result<(), ConvertError> {
    let node = founding.node;
    let mut is_taken = root.identity.node_id == node;
    if let Ok(bytes) = read_whole(&first_snapshot_path(root))
        && let Ok(snapshot) = Snapshot::decode(&bytes)
    {
        is_taken |= snapshot.quorum.voters().contains(&node);
    }
    if !is_taken {
        return Ok(());
    }

    let reason = format!(
        "a controller has the node id {node}, which is the founding broker's; format the \
         controllers with other ids"
    );
    Err(refused(&root.path, reason))
}

fn has_been_started(root: &Root) -> bool {
    let folder = root.metadata_log();
    fs::exists(folder.join("quorum-state")).unwrap_or(true)
        || segments_of(&folder).is_ok_and(|segments| !segments.is_empty())
}

/// Adds the founding's records to a snapshot. Returns `None` if the snapshot has them already.
///
/// The new snapshot has the controller's feature levels, then the founding's other records, and
/// then the users that were given to `kafka-storage format`.
fn merge(snapshot: Snapshot, founding: &Founding) -> Result<Option<Snapshot>, MergeError> {
    let Snapshot { quorum, values } = snapshot;
    let mut features = Vec::new();
    let mut feature_values = Vec::new();
    let mut other_values = Vec::new();
    for value in values {
        if let Ok(MetadataRecord::FeatureLevel { name, level }) = MetadataRecord::decode(&value) {
            features.push(Feature { name, level });
            feature_values.push(value);
        } else {
            other_values.push(value);
        }
    }
    check_features(&features, founding)?;

    let founding_values: Vec<Vec<u8>> = founding
        .records
        .iter()
        .filter(|record| !matches!(record, MetadataRecord::FeatureLevel { .. }))
        .map(MetadataRecord::encode)
        .collect();
    if other_values.starts_with(&founding_values) {
        return Ok(None);
    }

    let is_user = |value: &Vec<u8>| {
        matches!(MetadataRecord::decode(value), Ok(MetadataRecord::UserScramCredential(_)))
    };
    if !other_values.iter().all(is_user) {
        return Err(MergeError::OtherMetadata);
    }
    let values = [feature_values, founding_values, other_values].concat();
    Ok(Some(Snapshot { quorum, values }))
}

/// Checks that the controller's feature levels are neither too low nor too high for the broker.
fn check_features(features: &[Feature], founding: &Founding) -> Result<(), MergeError> {
    let has_share_state = founding.records.iter().any(|record| match record {
        MetadataRecord::Topic { name, .. } => name.as_str() == "__share_group_state",
        _ => false,
    });

    // The broker's logs have records that were written at the standalone server's levels.
    for record in &founding.records {
        let MetadataRecord::FeatureLevel { name, level: needed } = record else { continue };
        if name == SHARE_VERSION && !has_share_state {
            continue;
        }
        let feature = features.iter().find(|feature| feature.name == *name);
        let level = feature.map_or(0, |feature| feature.level);
        if level < *needed {
            return Err(MergeError::FeatureTooLow { name: name.clone(), level, needed: *needed });
        }
    }

    // The broker can join only if it supports every level that the cluster uses.
    for Feature { name, level } in features {
        let supported = SUPPORTED.iter().find(|(supported_name, ..)| supported_name == name);
        let highest = supported.map_or(0, |&(_, _lowest, highest)| highest);
        if highest < *level {
            return Err(MergeError::FeatureTooHigh { name: name.clone(), level: *level, highest });
        }
    }
    Ok(())
}
