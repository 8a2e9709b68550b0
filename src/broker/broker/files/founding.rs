//! `cluster-founding.checkpoint`: the metadata of a standalone server, on its way to the
//! controllers of a new cluster.
//!
//! It is a KRaft snapshot. One config of the founding broker names the cluster, and is not passed
//! on. The file stays in the data directory until the node has registered: controllers that were
//! started without it would have every partition put aside as a stray.

use std::io::{self, ErrorKind};
use std::path::Path;

use crate::broker::files::directory::DirectoryError;
use crate::broker::metadata::image::Image;
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::format::kraft_snapshot::Snapshot;
use crate::format::root_files;
use crate::internals::fs;
use crate::units::{BrokerId, LeaderEpoch, Timestamp};

/// Its name in the data directory.
pub const FILE_NAME: &str = root_files::CLUSTER_FOUNDING;

const CLUSTER_ID: &str = "uringlog.cluster.id";

/// What the file says.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Founding {
    /// The new cluster's id.
    pub cluster_id: String,
    /// The broker that has all partitions.
    pub node: BrokerId,
    /// Features, topics and all settings.
    pub records: Vec<MetadataRecord>,
}

impl Founding {
    /// The file in a data directory, if it has one.
    ///
    /// # Errors
    /// As [`Founding::read`].
    pub fn of_directory(root: &Path) -> Result<Option<Founding>, DirectoryError> {
        let path = root.join(FILE_NAME);
        fs::exists(&path).then(|| Founding::read(&path)).transpose()
    }

    /// Reads the file, wherever it was copied to.
    ///
    /// # Errors
    /// It can't be read, is damaged, or is another file.
    pub fn read(path: &Path) -> Result<Founding, DirectoryError> {
        let invalid = |why| {
            let text = format!("it is not what `uringlog cluster found` has written ({why})");
            io::Error::new(ErrorKind::InvalidData, text)
        };
        let read = fs::metadata(path).and_then(|it| match it.is_file() {
            true => Founding::decode(&fs::read(path)?).map_err(invalid),
            false => Err(invalid("it is no regular file".to_owned())),
        });
        read.map_err(|error| DirectoryError::File { path: path.to_owned(), error })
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
    /// founding reserves more producer ids, which shows controllers that have an earlier one.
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

    fn decode(bytes: &[u8]) -> Result<Founding, String> {
        let snapshot = Snapshot::decode(bytes).map_err(|error| error.to_string())?;
        let records = snapshot.values.iter().map(|value| MetadataRecord::decode(value));
        let mut records = records.collect::<Result<Vec<_>, _>>().map_err(|it| it.to_string())?;
        let is_written = |it: &MetadataRecord| !matches!(it, MetadataRecord::Cluster(_));
        match records.pop() {
            Some(MetadataRecord::Config {
                resource: ConfigResource::Broker(node),
                name,
                value: Some(cluster_id),
            }) if name == CLUSTER_ID && records.iter().all(is_written) => {
                let node = BrokerId(node.parse().map_err(|_| "it names no broker")?);
                Ok(Founding { cluster_id, node, records })
            }
            _ => Err("it is another snapshot".to_owned()),
        }
    }
}
