//! DescribeQuorum, which reports how far each voter and observer has fetched the metadata log.

use super::{Body, Call, DescribeVoters, NAMES_MAX, api};
use crate::format::properties::DirectoryId;
use crate::units::{BrokerId, Offset};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::topics::NodeEndpoint;
use crate::wire::versions::ApiRange;
use crate::wire::versions::api::DESCRIBE_QUORUM;
use crate::wire::write::Writer;

const TIMES_FROM: i16 = 1;
/// This version also adds error messages and the voters' addresses.
const DIRECTORIES_FROM: i16 = 2;

/// The request. Only the active controller serves it, and it needs DESCRIBE on the cluster.
#[derive(Clone, Copy, Debug)]
pub struct DescribeQuorum;

/// The response to [`DescribeQuorum`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DescribedQuorum {
    /// The active controller.
    pub leader: BrokerId,
    /// The controllers that vote, the active one included.
    pub voters: Vec<QuorumReplica>,
    /// The brokers and other controllers that have fetched in the last minutes.
    pub observers: Vec<QuorumReplica>,
    /// The first listener of each voter.
    pub endpoints: Vec<NodeEndpoint>,
}

/// A replica of the metadata log. Its offset and times are `None` until it has fetched from this
/// leader. The times are by the leader's clock, and the leader's own are the time of the response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct QuorumReplica {
    /// The node id.
    pub id: BrokerId,
    /// The replica's directory. It is `None` for the voters of a static quorum.
    pub directory: Option<DirectoryId>,
    /// The log end offset.
    pub end: Option<Offset>,
    /// The time of the last fetch.
    pub fetched_ms: Option<i64>,
    /// The last time at which the replica had all of the leader's records.
    pub caught_up_ms: Option<i64>,
}

impl Call for DescribeQuorum {
    type Response = Result<DescribedQuorum, ErrorCode>;
    const API: ApiRange = api(DESCRIBE_QUORUM, "DescribeQuorum", 0, 2);

    fn encode(&self, writer: &mut Writer, version: i16) {
        DescribeVoters.encode(writer, version);
    }

    fn decode(body: &mut Body, version: i16) -> Result<Self::Response, WireError> {
        let error = decode_error(body, version)?;
        let topics = body.list("topics", 1, |body| {
            body.text("topic name")?;
            body.list("partitions", 1, |body| decode_partition(body, version))
        })?;
        let mut endpoints = Vec::new();
        if version >= DIRECTORIES_FROM {
            let nodes = body.list("nodes", NAMES_MAX, decode_first_endpoint)?;
            endpoints.extend(nodes.into_iter().flatten());
        }
        body.skip_tags("tagged fields")?;

        if !error.is_none() {
            return Ok(Err(error));
        }
        let first_partition = topics.into_iter().flatten().next();
        let outcome = first_partition.unwrap_or(Err(ErrorCode::UnknownServerError));
        Ok(outcome.map(|quorum| DescribedQuorum { endpoints, ..quorum }))
    }

    fn is_misdirected(response: &Self::Response) -> bool {
        matches!(response, Err(ErrorCode::NotLeaderOrFollower | ErrorCode::NotController))
    }
}

fn decode_error(body: &mut Body, version: i16) -> Result<ErrorCode, WireError> {
    let code = body.error_code()?;
    if version >= DIRECTORIES_FROM {
        body.nullable_text("error message")?;
    }
    Ok(code)
}

fn decode_partition(
    body: &mut Body,
    version: i16,
) -> Result<Result<DescribedQuorum, ErrorCode>, WireError> {
    body.partition_id()?;
    let error = decode_error(body, version)?;
    let leader = body.current_leader()?.id;
    body.i64("high watermark")?;
    let voters = body.list("voters", NAMES_MAX, |body| decode_replica(body, version))?;
    let observers = body.list("observers", NAMES_MAX, |body| decode_replica(body, version))?;
    let quorum = DescribedQuorum { leader, voters, observers, endpoints: Vec::new() };
    Ok(if error.is_none() { Ok(quorum) } else { Err(error) })
}

fn decode_replica(body: &mut Body, version: i16) -> Result<QuorumReplica, WireError> {
    let id = BrokerId(body.i32("replica id")?);
    let mut directory = None;
    if version >= DIRECTORIES_FROM {
        // A directory id is a UUID, like a topic id. All zeros mean that there is none.
        let uuid = body.topic_id("directory id")?.0;
        if uuid != [0; 16] {
            directory = Some(DirectoryId(uuid));
        }
    }
    let end = body.offset("log end offset")?;
    let fetched_ms = decode_time(body, version, "last fetch")?;
    let caught_up_ms = decode_time(body, version, "last caught up")?;
    Ok(QuorumReplica { id, directory, end, fetched_ms, caught_up_ms })
}

/// Reads a time. Returns `None` if the time is negative, or if the version has no times.
fn decode_time(
    body: &mut Body,
    version: i16,
    what: &'static str,
) -> Result<Option<i64>, WireError> {
    if version < TIMES_FROM {
        return Ok(None);
    }
    let time_ms = body.i64(what)?;
    Ok((time_ms >= 0).then_some(time_ms))
}

/// Reads a node, and returns the address of its first listener.
fn decode_first_endpoint(body: &mut Body) -> Result<Option<NodeEndpoint>, WireError> {
    let id = BrokerId(body.i32("node id")?);
    let listeners = body.list("listeners", NAMES_MAX, |body| {
        body.text("listener name")?;
        let host = body.name("host")?;
        let port = body.i16("port")?.cast_unsigned();
        Ok(NodeEndpoint { id, host, port, rack: None })
    })?;
    Ok(listeners.into_iter().next())
}
