//! Requests to the share coordinator on another broker.

use super::{Body, Call};
use crate::wire::error::WireError;
use crate::wire::share_state::{self, Item, ShareStateRequest, StateOutcome};
use crate::wire::versions::{ADVERTISED, ApiRange};
use crate::wire::write::Writer;

/// A response may have the whole state of several share-partitions.
const RESPONSE_BYTES_MAX: i32 = 16 << 20;

/// A request whose operations belong to the API `KEY`.
#[derive(Clone, Copy, Debug)]
pub struct StateCall<'a, const KEY: i16>(pub &'a ShareStateRequest);

impl<const KEY: i16> Call for StateCall<'_, KEY> {
    type Response = Vec<Item<StateOutcome>>;

    /// A broker sends the versions that it serves. This is a loop because iterators are not
    /// available in a constant.
    const API: ApiRange = {
        let mut index = 0;
        while ADVERTISED[index].key != KEY {
            index += 1;
        }
        ADVERTISED[index]
    };

    fn response_bytes_max(&self) -> i32 {
        RESPONSE_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, version: i16) {
        self.0.encode(writer, version);
    }

    fn decode(body: &mut Body, version: i16) -> Result<Self::Response, WireError> {
        share_state::decode_response(body, KEY, version)
    }
}
