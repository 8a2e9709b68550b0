//! Fetch in versions 4 to 18: the requests, and responses with holes for the record bytes.

mod request;
mod response;

pub use request::{FetchPartition, FetchRequest, ForgottenTopic};
pub use response::{
    AbortedTransaction, EpochEnd, FetchResponse, Part, PartitionResponse, Parts, Records, SlicePart,
};

// The first version that has each field.
const SESSION_FROM: i16 = 7;
const LOG_START_FROM: i16 = 5;
const CURRENT_EPOCH_FROM: i16 = 9;
const RACK_FROM: i16 = 11;
const PREFERRED_REPLICA_FROM: i16 = 11;
const LAST_EPOCH_FROM: i16 = 12;
const TOPIC_ID_FROM: i16 = 13;
const REPLICA_STATE_FROM: i16 = 15;
const NODES_FROM: i16 = 16;
