//! The brokers of a cluster, their features and their log directories.

use bytes::Bytes;
use kafka_protocol::messages::{
    ApiVersionsRequest, DescribeClusterRequest, DescribeLogDirsRequest,
};
use kafka_protocol::protocol::Request as _;

use super::cluster::{Client, join_address};
use super::connection::Connection;
use super::error::ClientError;
use super::groups::{TopicPartition, text};
use crate::sorting::DynSort;
use crate::wire::forward_status::{FORWARD_STATUS_TAG, VERIFY};
use crate::wire::versions::api;

/// A cluster and its brokers.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterDescription {
    /// The cluster's id, if it has one.
    pub id: Option<String>,
    /// The broker that changes go to; -1 when there is none.
    pub controller: i32,
    /// Its brokers.
    pub brokers: Vec<Node>,
}

/// A broker, as DescribeCluster reports it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Node {
    /// Its number.
    pub id: i32,
    /// Host and port.
    pub address: String,
    /// Its rack, if it has one.
    pub rack: Option<String>,
    /// Whether the broker is fenced: registered, but not in use.
    pub fenced: bool,
}

/// A feature of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Feature {
    /// Its name.
    pub name: String,
    /// Levels that the broker knows, lowest and highest.
    pub supported: (i16, i16),
    /// The level that the cluster is at; 0 for a feature that isn't in use.
    pub level: i16,
}

/// A directory where a broker keeps partitions.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct LogDirectory {
    /// Its path on the broker's host.
    pub path: String,
    /// The error code. Unless it is 0, the directory can't be used.
    pub error_code: i16,
    /// Size of its file system in bytes; -1 when not known.
    pub total: i64,
    /// Room in its file system in bytes; -1 when not known.
    pub usable: i64,
    /// Partitions with their sizes in bytes.
    pub partitions: Vec<(TopicPartition, i64)>,
}

impl Client {
    /// The cluster with all of its brokers.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn describe_cluster(&self) -> Result<ClusterDescription, ClientError> {
        let connection = self.any_connection().await?;
        if !connection.speaks(api::DESCRIBE_CLUSTER) {
            return self.describe_old_cluster().await;
        }
        let header = connection.header(DescribeClusterRequest::KEY)?;
        let request =
            DescribeClusterRequest::default().with_include_fenced_brokers(header.version >= 2);
        let response = connection.ask_with(header, &request).await?;
        let message = response.error_message.as_deref();
        let what = || "describe the cluster".to_owned();
        ClientError::check_message(response.error_code, message, what)?;
        let mut brokers: Vec<_> = response
            .brokers
            .iter()
            .map(|broker| Node {
                id: broker.broker_id.0,
                address: join_address(&broker.host, broker.port),
                rack: broker.rack.as_deref().map(str::to_owned),
                fenced: broker.is_fenced,
            })
            .collect();
        brokers.dyn_sort_by_key(|broker| broker.id);
        let id = if response.cluster_id.is_empty() {
            None
        } else {
            Some(response.cluster_id.to_string())
        };
        Ok(ClusterDescription { id, controller: response.controller_id.0, brokers })
    }

    /// The status of a gateway's forwarder as JSON, or `None` from any other server. With `verify`,
    /// the forwarder is asked to verify that its hub still has all records.
    ///
    /// # Errors
    /// [`ClientError`].
    #[doc(hidden)]
    pub async fn forward_status(&self, verify: bool) -> Result<Option<Bytes>, ClientError> {
        let connection = self.any_connection().await?;
        if !connection.speaks(api::DESCRIBE_CLUSTER) {
            return Ok(None);
        }
        let field = Bytes::from_static(if verify { VERIFY } else { b"" });
        let request =
            DescribeClusterRequest::default().with_unknown_tagged_field(FORWARD_STATUS_TAG, field);
        let mut response = connection.ask(&request).await?;
        ClientError::check(response.error_code, || "ask for the forwarder's status".to_owned())?;
        Ok(response.unknown_tagged_fields.remove(&FORWARD_STATUS_TAG))
    }

    /// Uses Metadata, because brokers before Kafka 2.8 lack DescribeCluster.
    async fn describe_old_cluster(&self) -> Result<ClusterDescription, ClientError> {
        let cluster = self.metadata(Some(&[])).await?;
        let node = |broker: &super::Broker| Node {
            id: broker.id,
            address: broker.address.clone(),
            rack: None,
            fenced: false,
        };
        let mut brokers: Vec<_> = cluster.brokers.iter().map(node).collect();
        brokers.dyn_sort_by_key(|broker| broker.id);
        Ok(ClusterDescription { id: cluster.id, controller: cluster.controller, brokers })
    }

    /// The log directories of a broker.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn log_directories(&self, broker: i32) -> Result<Vec<LogDirectory>, ClientError> {
        let connection = self.broker(broker).await?;
        let response = connection.ask(&DescribeLogDirsRequest::default().with_topics(None)).await?;
        let what = || format!("describe the log directories of broker {broker}");
        ClientError::check(response.error_code, what)?;
        let mut directories = Vec::new();
        for directory in &response.results {
            let mut partitions = Vec::new();
            for topic in &directory.topics {
                for partition in &topic.partitions {
                    let at = TopicPartition::new(&topic.name, partition.partition_index);
                    partitions.push((at, partition.partition_size));
                }
            }
            directories.push(LogDirectory {
                path: directory.log_dir.to_string(),
                error_code: directory.error_code,
                total: directory.total_bytes,
                usable: directory.usable_bytes,
                partitions,
            });
        }
        Ok(directories)
    }
}

/// The features that this broker knows, and their levels in the cluster.
///
/// # Errors
/// [`ClientError::Unsupported`] before version 3 of ApiVersions; [`ClientError`].
pub async fn features(connection: &Connection) -> Result<Vec<Feature>, ClientError> {
    let header = connection.header(api::API_VERSIONS)?;
    if header.version < 3 {
        let address = connection.address().to_owned();
        let api = "features".to_owned();
        return Err(ClientError::Unsupported { address, api });
    }
    let request = ApiVersionsRequest::default()
        .with_client_software_name(text(crate::wire::SOFTWARE_NAME))
        .with_client_software_version(text(env!("CARGO_PKG_VERSION")));
    let response = connection.call_with(header, &request).await?;
    ClientError::check(response.error_code, || "ask for features".to_owned())?;
    let level = |name: &str| {
        let finalized = response.finalized_features.iter().find(|feature| &*feature.name == name);
        finalized.map_or(0, |feature| feature.max_version_level)
    };
    let features = response.supported_features.iter().map(|feature| Feature {
        name: feature.name.to_string(),
        supported: (feature.min_version, feature.max_version),
        level: level(&feature.name),
    });
    Ok(features.collect())
}
