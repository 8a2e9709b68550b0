//! The requests that tell a broker about its cluster: the id, the controllers, the voters, and
//! whether the controllers check authorization.

use super::envelope::decode_enclosed;
use super::{Body, Call, Envelope, NAMES_MAX, Origin, api};
use crate::format::names::CLUSTER_METADATA;
use crate::units::BrokerId;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::topics::NodeEndpoint;
use crate::wire::versions::ApiRange;
use crate::wire::versions::api::{DESCRIBE_CLUSTER, DESCRIBE_QUORUM};
use crate::wire::write::Writer;

const FENCED_FROM: i16 = 2;

/// DescribeCluster at a controller. It needs ALTER on the cluster, not only CLUSTER_ACTION.
#[derive(Clone, Copy, Debug)]
pub struct DescribeControllers;

/// The response to [`DescribeControllers`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterFacts {
    /// The cluster id.
    pub cluster_id: String,
    /// The registered controllers, on the listener that was asked.
    pub controllers: Vec<NodeEndpoint>,
}

impl Call for DescribeControllers {
    type Response = Result<ClusterFacts, ErrorCode>;
    const API: ApiRange = api(DESCRIBE_CLUSTER, "DescribeCluster", 1, 2);

    fn encode(&self, writer: &mut Writer, version: i16) {
        const ENDPOINTS_OF_CONTROLLERS: i8 = 2;
        let includes_authorized_operations = false;
        let includes_fenced_brokers = false;
        writer.flag(includes_authorized_operations);
        writer.i8(ENDPOINTS_OF_CONTROLLERS);
        if version >= FENCED_FROM {
            writer.flag(includes_fenced_brokers);
        }
        writer.no_tags();
    }

    fn decode(body: &mut Body, version: i16) -> Result<Self::Response, WireError> {
        let error = body.throttle_and_error()?;
        body.nullable_text("error message")?;
        body.i8("endpoint type")?;
        let cluster_id = body.name("cluster id")?;
        body.i32("controller id")?;
        let controllers = body.list("controllers", NAMES_MAX, |body| {
            let node = body.node_endpoint()?;
            if version >= FENCED_FROM {
                body.skip(1, "is fenced")?;
            }
            Ok(node)
        })?;
        body.i32("authorized operations")?;
        body.skip_tags("tagged fields")?;
        Ok(if error.is_none() { Ok(ClusterFacts { cluster_id, controllers }) } else { Err(error) })
    }
}

/// DescribeQuorum, of which only the voters' ids are read. They include voters that have never run.
/// The request needs DESCRIBE on the cluster. After any error, the list is empty.
#[derive(Clone, Copy, Debug)]
pub struct DescribeVoters;

impl Call for DescribeVoters {
    type Response = Vec<BrokerId>;
    const API: ApiRange = api(DESCRIBE_QUORUM, "DescribeQuorum", 0, 0);

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.list(&[CLUSTER_METADATA], |writer, name| {
            writer.text(Some(name));
            // The metadata log has only partition 0.
            writer.list(&[0], |writer, partition| writer.i32(*partition));
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Vec<BrokerId>, WireError> {
        body.error_code()?;
        let topics = body.list("topics", 1, |body| {
            body.text("topic name")?;
            body.list("partitions", 1, decode_voters)
        })?;
        body.skip_tags("tagged fields")?;
        Ok(topics.into_iter().flatten().flatten().collect())
    }
}

/// [`DescribeVoters`] with a client's rights, in an [`Envelope`]. Only the error is read.
#[derive(Clone, Copy, Debug)]
pub struct DescribeVotersAs<'a>(pub Origin<'a>);

impl Call for DescribeVotersAs<'_> {
    /// The request's error, or the envelope's own.
    type Response = Result<ErrorCode, ErrorCode>;
    const API: ApiRange = Envelope::API;

    fn encode(&self, writer: &mut Writer, _: i16) {
        let api = DescribeVoters::API;
        self.0.enclose(writer, &api, |inner| DescribeVoters.encode(inner, api.max));
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        decode_enclosed(body, |inner| inner.error_code())
    }

    fn is_misdirected(response: &Self::Response) -> bool {
        matches!(response, Ok(ErrorCode::NotController) | Err(ErrorCode::NotController))
    }
}

/// Reads one partition of the response, and returns the ids of its voters.
fn decode_voters(body: &mut Body) -> Result<Vec<BrokerId>, WireError> {
    let decode_id = |body: &mut Body| {
        let id = BrokerId(body.i32("replica id")?);
        body.i64("log end offset")?;
        Ok(id)
    };
    body.partition_id()?;
    body.error_code()?;
    body.current_leader()?;
    body.i64("high watermark")?;
    let voters = body.list("voters", NAMES_MAX, decode_id)?;
    body.list("observers", NAMES_MAX, decode_id)?;
    Ok(voters)
}
