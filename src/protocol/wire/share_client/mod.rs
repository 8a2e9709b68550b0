//! The requests of a share consumer and of the group commands, with their responses.

#![expect(missing_docs, reason = "the types and their fields are those of Kafka's messages")]

mod groups;

mod records;

pub use groups::{
    AlterOffsets, DeleteOffsets, DescribeGroups, DescribeOffsets, DescribedMember, Heartbeat,
    NewStart, PartitionOffset,
};
pub use records::{
    Acknowledge, Acknowledgement, AcquiredPartition, AcquiredRange, Fetch, FetchResponse,
    PartitionKey, SessionStep, Verdict,
};

use super::cluster::Body;
use super::error::WireError;

/// An error code, which may be 0, with the broker's message.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Status {
    pub code: i16,
    pub message: Option<String>,
}

impl Status {
    fn read(body: &mut Body) -> Result<Status, WireError> {
        let code = body.i16("error code")?;
        let message = body.nullable_text("error message")?;
        Ok(Status { code, message: message.map(|text| text.to_string()) })
    }

    fn read_after_throttle(body: &mut Body) -> Result<Status, WireError> {
        body.i32("throttle time")?;
        Status::read(body)
    }

    /// Reads another status, and keeps the first error.
    fn merge(&mut self, body: &mut Body) -> Result<(), WireError> {
        let next = Status::read(body)?;
        if self.code == 0 {
            *self = next;
        }
        Ok(())
    }
}

/// Calls `read` for each struct of an array. It is not generic, so that it is compiled once.
fn for_each_struct(
    body: &mut Body,
    what: &'static str,
    read: &mut dyn FnMut(&mut Body) -> Result<(), WireError>,
) -> Result<(), WireError> {
    for _ in 0..body.array(1, what)? {
        read(body)?;
        body.skip_tags(what)?;
    }
    Ok(())
}
