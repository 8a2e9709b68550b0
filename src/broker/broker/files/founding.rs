//! `cluster-founding.checkpoint`: the metadata of a standalone server, on its way to the
//! controllers of a new cluster.
//!
//! The file is a KRaft snapshot. Its last record is a config of the founding broker that holds the
//! cluster id, and is not passed on. The file stays in the data directory until the node has
//! registered, because controllers that were started without it would have every partition put
//! aside as a stray.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::broker::files::directory::DirectoryError;
use crate::broker::metadata::image::Image;
use crate::format::kraft::{ConfigResource, KraftError, MetadataRecord};
use crate::format::kraft_snapshot::{Snapshot, SnapshotError};
use crate::format::root_files;
use crate::internals::fs;
use crate::units::{BrokerId, LeaderEpoch, Timestamp};

/// The file's name in the data directory.
pub const FILE_NAME: &str = root_files::CLUSTER_FOUNDING;

/// The name of the config that holds the cluster id.
const CLUSTER_ID: &str = "uringlog.cluster.id";

/// The file's content.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founding {
    /// The new cluster's id.
    pub cluster_id: String,
    /// The broker that has all partitions.
    pub node: BrokerId,
    /// Features, topics and all settings.
    pub records: Vec<MetadataRecord>,
}

/// Why a file is not one that `uringlog cluster found` has written.
#[derive(Debug, thiserror::Error)]
enum InvalidFile {
    #[error("it is no regular file")]
    NotRegular,
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    #[error(transparent)]
    Record(#[from] KraftError),
    #[error("it names no broker")]
    NoBroker,
    #[error("it is another snapshot")]
    OtherSnapshot,
}

impl From<InvalidFile> for io::Error {
    fn from(cause: InvalidFile) -> io::Error {
        let text = format!("it is not what the founding of a cluster has written ({cause})");
        io::Error::new(ErrorKind::InvalidData, text)
    }
}

impl Founding {
    /// Reads the file in a data directory, if the directory has one.
    ///
    /// # Errors
    /// As for [`Founding::read`].
    pub fn of_directory(root: &Path) -> Result<Option<Founding>, DirectoryError> {
        let path = root.join(FILE_NAME);
        if !fs::exists(&path) {
            return Ok(None);
        }
        Founding::read(&path).map(Some)
    }

    /// Reads the file, wherever it was copied to.
    ///
    /// # Errors
    /// The file can't be read, is damaged, or is another kind of file.
    pub fn read(path: &Path) -> Result<Founding, DirectoryError> {
        Founding::read_file(path)
            .map_err(|error| DirectoryError::File { path: path.to_owned(), error })
    }

    fn read_file(path: &Path) -> io::Result<Founding> {
        if !fs::metadata(path)?.is_file() {
            return Err(InvalidFile::NotRegular.into());
        }
        let bytes = fs::read(path)?;
        Ok(Founding::decode(&bytes)?)
    }

    /// The file's bytes.
    pub fn encode(&self, now: Timestamp) -> Vec<u8> {
        let identity = MetadataRecord::Config {
            resource: ConfigResource::Broker(self.node.to_string()),
            name: CLUSTER_ID.to_owned(),
            value: Some(self.cluster_id.clone()),
        };
        let values = self.records.iter().chain([&identity]).map(MetadataRecord::encode).collect();
        Snapshot { values, ..Snapshot::default() }.encode(LeaderEpoch(0), now)
    }

    /// Names the first thing that a cluster lacks if it did not begin with these records. Every
    /// founding reserves more producer ids, so the ids reveal controllers that began with the file
    /// of an earlier founding.
    pub fn lacking_in(&self, image: &Image) -> Option<String> {
        self.records.iter().find_map(|record| match record {
            MetadataRecord::Topic { name, topic_id } if image.topic_by_id(*topic_id).is_none() => {
                Some(format!("its topic {name}"))
            }
            MetadataRecord::ProducerIds { next, .. } if image.next_producer_id() < next.0 => {
                Some("the producer ids that it has given out".to_owned())
            }
            _ => None,
        })
    }

    fn decode(bytes: &[u8]) -> Result<Founding, InvalidFile> {
        let snapshot = Snapshot::decode(bytes)?;
        let mut records = Vec::new();
        for value in &snapshot.values {
            records.push(MetadataRecord::decode(value)?);
        }

        let last_record = records.pop();
        let Some(MetadataRecord::Config {
            resource: ConfigResource::Broker(node),
            name,
            value: Some(cluster_id),
        }) = last_record
        else {
            return Err(InvalidFile::OtherSnapshot);
        };
        let has_cluster_records =
            records.iter().any(|record| matches!(record, MetadataRecord::Cluster(_)));
        if name != CLUSTER_ID || has_cluster_records {
            return Err(InvalidFile::OtherSnapshot);
        }

        let node = BrokerId(node.parse().map_err(|_| InvalidFile::NoBroker)?);
        Ok(Founding { cluster_id, node, records })
    }
}
