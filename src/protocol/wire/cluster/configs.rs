//! Relays the part of a client's AlterConfigs or IncrementalAlterConfigs that the controller
//! handles.

use super::envelope::decode_enclosed;
use super::{Body, Call, Envelope, Origin, api};
use crate::wire::StrBytes;
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::FRAME_BYTES_MAX;
use crate::wire::guard::REQUEST_ELEMENTS_MAX;
use crate::wire::versions::ApiRange;
use crate::wire::versions::api::{ALTER_CONFIGS, INCREMENTAL_ALTER_CONFIGS};
use crate::wire::write::Writer;

/// The versions used here differ only in that [`INCREMENTAL`] has an operation for each config.
/// Their responses are the same.
const REPLACING: ApiRange = api(ALTER_CONFIGS, "AlterConfigs", 2, 2);
const INCREMENTAL: ApiRange = api(INCREMENTAL_ALTER_CONFIGS, "IncrementalAlterConfigs", 1, 1);

/// Changes configs with a client's rights, in an [`Envelope`].
#[derive(Clone, Copy, Debug)]
pub struct AlterConfigs<'a> {
    /// The resources with their changes.
    pub resources: &'a [AlteredResource],
    /// Whether the configs that are not named stay. If this is false, they are deleted.
    pub is_incremental: bool,
    /// Whether the controller only validates the changes.
    pub is_trial: bool,
    /// The client.
    pub origin: Origin<'a>,
}

/// The changes of one resource.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlteredResource {
    /// Kafka's number for the resource's type.
    pub kind: i8,
    /// The resource's name.
    pub name: String,
    /// The changes of the resource's configs.
    pub changes: Vec<ConfigChange>,
}

/// A config's name, Kafka's number of the operation, and the value.
pub type ConfigChange = (String, i8, Option<String>);

/// The outcome for an [`AlteredResource`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ConfigsOutcome {
    /// The resource's type and name.
    pub resource: (i8, StrBytes),
    /// The error. After an error, nothing was changed.
    pub error: ErrorCode,
    /// The controller's error message, which may be empty.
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
        let api = if self.is_incremental { INCREMENTAL } else { REPLACING };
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
        decode_enclosed(body, |inner| {
            inner.i32("throttle time")?;
            inner.list("resources", REQUEST_ELEMENTS_MAX, |body| {
                let error = body.error_code()?;
                let message = body.nullable_text("error message")?.unwrap_or_default();
                let kind = body.i8("resource type")?;
                let name = body.text("resource name")?;
                Ok(ConfigsOutcome { resource: (kind, name), error, message })
            })
        })
    }

    fn is_misdirected(response: &Self::Response) -> bool {
        match response {
            Ok(outcomes) => {
                outcomes.iter().any(|outcome| outcome.error == ErrorCode::NotController)
            }
            Err(error) => *error == ErrorCode::NotController,
        }
    }
}
