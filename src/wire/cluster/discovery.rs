//! What any controller says about the cluster: its id, its controllers and its feature levels.

use super::{Body, Call, NAMES_MAX, SupportedFeature, api};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::topics::NodeEndpoint;
use crate::wire::versions::ApiRange;
use crate::wire::versions::api::{API_VERSIONS, DESCRIBE_CLUSTER};
use crate::wire::write::Writer;

const FENCED_FROM: i16 = 2;

/// DescribeCluster at a controller. It needs ALTER on the cluster, not only CLUSTER_ACTION.
#[derive(Clone, Copy, Debug)]
pub struct DescribeControllers;

/// The answer to [`DescribeControllers`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ClusterFacts {
    /// The cluster id.
    pub cluster_id: String,
    /// The registered controllers, on the listener that was asked.
    pub controllers: Vec<NodeEndpoint>,
}

impl Call for DescribeControllers {
    type Answer = Result<ClusterFacts, ErrorCode>;
    const API: ApiRange = api(DESCRIBE_CLUSTER, "DescribeCluster", 1, 2);

    fn encode(&self, writer: &mut Writer, version: i16) {
        const ENDPOINTS_OF_CONTROLLERS: i8 = 2;
        // Neither authorized operations nor fenced brokers.
        writer.flag(false);
        writer.i8(ENDPOINTS_OF_CONTROLLERS);
        if version >= FENCED_FROM {
            writer.flag(false);
        }
        writer.no_tags();
    }

    fn decode(body: &mut Body, version: i16) -> Result<Self::Answer, WireError> {
        let error = body.throttle_and_error()?;
        body.nullable_text("error message")?;
        body.i8("endpoint type")?;
        let cluster_id = body.name("cluster id")?;
        body.i32("controller id")?;
        let controllers = body.list(("controllers", NAMES_MAX), |body| {
            let node = body.node_endpoint()?;
            body.skip(usize::from(version >= FENCED_FROM), "is fenced")?;
            Ok(node)
        })?;
        body.i32("authorized operations")?;
        body.skip_tags("tagged fields")?;
        Ok(if error.is_none() { Ok(ClusterFacts { cluster_id, controllers }) } else { Err(error) })
    }
}

/// ApiVersions, for the features.
#[derive(Clone, Copy, Debug)]
pub struct DescribeFeatures;

/// The answer to [`DescribeFeatures`].
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct Features {
    /// What the node that answers can work with.
    pub supported: Vec<SupportedFeature>,
    /// The cluster's levels. A controller that has just started may know none yet.
    pub finalized: Vec<(String, i16)>,
}

impl Call for DescribeFeatures {
    type Answer = Result<Features, ErrorCode>;
    const API: ApiRange = api(API_VERSIONS, "ApiVersions", 3, 4);

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.text(Some(env!("CARGO_PKG_NAME")));
        writer.text(Some(env!("CARGO_PKG_VERSION")));
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Answer, WireError> {
        let error = body.error_code()?;
        if !error.is_none() {
            // The rest may be in version 0.
            return Ok(Err(error));
        }
        body.list(("APIs", NAMES_MAX), |body| body.skip(3 * size_of::<i16>(), "API"))?;
        body.i32("throttle time")?;
        let mut features = Features::default();
        body.each_tag(|number, field| {
            match number {
                0 => features.supported = field.list(("features", NAMES_MAX), supported)?,
                2 => features.finalized = field.list(("features", NAMES_MAX), finalized)?,
                _ => {}
            }
            Ok(())
        })?;
        Ok(Ok(features))
    }
}

fn supported(body: &mut Body) -> Result<SupportedFeature, WireError> {
    let name = body.name("feature")?;
    Ok(SupportedFeature { name, min: body.i16("lowest level")?, max: body.i16("highest level")? })
}

fn finalized(body: &mut Body) -> Result<(String, i16), WireError> {
    let feature = (body.name("feature")?, body.i16("level")?);
    body.i16("lowest level")?;
    Ok(feature)
}
