//! The part of a client's AlterConfigs or IncrementalAlterConfigs that is the controller's.

use super::forwarding::enclosed;
use super::{Body, Call, Envelope, Origin, api};
use crate::wire::StrBytes;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::FRAME_BYTES_MAX;
use crate::wire::guard::REQUEST_ELEMENTS_MAX;
use crate::wire::versions::ApiRange;
use crate::wire::versions::api::{ALTER_CONFIGS, INCREMENTAL_ALTER_CONFIGS};
use crate::wire::write::Writer;

/// These two versions differ only in the operation of a config, and have the same response.
const WHOLE: ApiRange = api(ALTER_CONFIGS, "AlterConfigs", 2, 2);
const INCREMENTAL: ApiRange = api(INCREMENTAL_ALTER_CONFIGS, "IncrementalAlterConfigs", 1, 1);

/// Changes configs with a client's rights, in an [`Envelope`].
#[derive(Clone, Copy, Debug)]
pub struct AlterConfigs<'a> {
    /// What is changed.
    pub resources: &'a [AlteredResource],
    /// Otherwise the configs that are not named are deleted.
    pub is_incremental: bool,
    /// Whether the controller only validates.
    pub is_trial: bool,
    /// The client.
    pub origin: Origin<'a>,
}

/// The changes of one resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlteredResource {
    /// Kafka's number of its type.
    pub kind: i8,
    /// Its name.
    pub name: String,
    /// Its configs.
    pub changes: Vec<ConfigChange>,
}

/// A config's name, Kafka's number of the operation, and the value.
pub type ConfigChange = (String, i8, Option<String>);

/// What became of an [`AlteredResource`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigsOutcome {
    /// Its type and name.
    pub resource: (i8, StrBytes),
    /// Why nothing was changed.
    pub error: ErrorCode,
    /// The controller's words for that; may be empty.
    pub message: StrBytes,
}

impl Call for AlterConfigs<'_> {
    type Response = Result<Vec<ConfigsOutcome>, ErrorCode>;
    const API: ApiRange = Envelope::API;
    const IS_ADMINISTRATIVE: bool = true;

    fn response_bytes_max(&self) -> i32 {
        FRAME_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        let api = if self.is_incremental { INCREMENTAL } else { WHOLE };
        self.origin.enclose(writer, &api, |inner| {
            inner.list(self.resources, |writer, resource| {
                writer.i8(resource.kind);
                writer.text(Some(&resource.name));
                writer.list(&resource.changes, |writer, (name, operation, value)| {
                    writer.text(Some(name));
                    if self.is_incremental {
                        writer.i8(*operation);
                    }
                    writer.text(value.as_deref());
                });
            });
            inner.flag(self.is_trial);
            inner.no_tags();
        });
    }

    fn decode(body: &mut Body, _: i16) -> Result<Self::Response, WireError> {
        enclosed(body, |inner| {
            inner.i32("throttle time")?;
            inner.list("resources", REQUEST_ELEMENTS_MAX, |body| {
                let error = body.error_code()?;
                let message = body.nullable_text("error message")?.unwrap_or_default();
                let resource = (body.i8("resource type")?, body.text("resource name")?);
                Ok(ConfigsOutcome { resource, error, message })
            })
        })
    }

    fn is_misdirected(response: &Self::Response) -> bool {
        match response {
            Ok(outcomes) => outcomes.iter().any(|it| it.error == ErrorCode::NotController),
            Err(error) => *error == ErrorCode::NotController,
        }
    }
}
