//! FindCoordinator, by which a broker has another one create an internal topic.

use super::{Body, Call, api};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::versions::{ApiRange, api::FIND_COORDINATOR};
use crate::wire::write::Writer;

/// Asks for the coordinator of any key. Only the error is read of the answer.
#[derive(Clone, Copy, Debug)]
pub struct FindCoordinator {
    /// 0 for groups, 1 for transactions, 2 for share partitions.
    pub key_type: i8,
}

impl Call for FindCoordinator {
    type Answer = ErrorCode;
    const API: ApiRange = api(FIND_COORDINATOR, "FindCoordinator", 4, 6);

    fn encode(&self, writer: &mut Writer, _: i16) {
        /// Valid for every type: that of a share partition is group, topic id and number.
        const KEY: &str = "uringlog:AAAAAAAAAAAAAAAAAAAAAA:0";
        writer.i8(self.key_type);
        writer.array(Some(1));
        writer.text(Some(KEY));
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<ErrorCode, WireError> {
        body.i32("throttle time")?;
        let errors = body.list("coordinators", 1, |body| {
            body.text("key")?;
            body.i32("node id")?;
            body.text("host")?;
            body.i32("port")?;
            let error = body.error_code()?;
            body.nullable_text("error message")?;
            Ok(error)
        })?;
        body.skip_tags("tagged fields")?;
        Ok(errors.first().copied().unwrap_or(ErrorCode::UnknownServerError))
    }
}
