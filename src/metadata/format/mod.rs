//! Kafka's formats: all of the engine's, and the records that only a broker reads. The layer
//! encodes and decodes bytes, and has no I/O and no clock.
//!
//! This module is not a stable interface.

pub mod schema;

pub mod acl;
pub mod kraft;
pub mod kraft_snapshot;
pub mod kraft_users;

pub mod consumer_protocol;
pub mod group_records;

pub mod share_delivery;
pub mod share_records;
pub mod share_state;

pub use uringlog_engine::format::*;

/// Skips the tagged fields at the end of a struct in the flexible encoding.
fn skip_tags(reader: &mut compact::Reader<'_>) -> Result<(), compact::CompactError> {
    reader.tagged(|_, _| Ok(()))
}

/// Reads a byte string in the flexible encoding.
fn read_compact_bytes(reader: &mut compact::Reader<'_>) -> Result<Vec<u8>, compact::CompactError> {
    reader.items(1, |reader| reader.array().map(|[byte]| byte))
}
