//! Kafka's wire protocol: decodes requests and encodes responses, without I/O and without a clock.
//!
//! A frame is a 4-byte size, a request header and a body ([`frame`]). Produce and Fetch carry the
//! records, so they have handwritten codecs that avoid copies: a batch stays in the buffer in which
//! it arrived, and a response has holes where record bytes go straight from file to socket. Most
//! other messages are left to `kafka-protocol`, after a [`guard`] has checked their lengths and
//! before anything is allocated.
//!
//! This module is not a stable interface.

pub mod error;

pub mod text;

pub mod read;

pub mod write;

pub mod frame;

pub mod unread;

pub mod circle;
pub mod forward_status;

pub mod versions;

pub mod topics;

pub mod produce;

pub mod fetch;

pub mod share_fetch;

pub mod txn_markers;

pub mod guard;

pub mod share_offsets;

pub mod share_state;

pub mod control;

pub mod cluster;

pub mod share_client;

pub mod admin;
mod group_responses;

pub use kafka_protocol::protocol::StrBytes;

/// The name that this program gives itself in requests to other nodes.
pub const SOFTWARE_NAME: &str = "uringlog";
