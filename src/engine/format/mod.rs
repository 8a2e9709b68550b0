//! Kafka's on-disk formats: record batches, indexes, checkpoint files and the records of internal
//! topics. The layer encodes and decodes bytes, and has no I/O and no clock.
//!
//! This module is not a stable interface.

pub mod batch;
pub mod codec;
pub mod control;
pub mod legacy;
pub mod outline;
pub mod record;
pub mod scan;
pub mod stored;

#[cfg(feature = "server")]
#[path = "../../metadata/format/share_delivery.rs"]
pub mod share_delivery;
pub mod varint;

#[path = "../../metadata/format/acl.rs"]
pub mod acl;
pub mod compact;
#[path = "../../metadata/format/consumer_protocol.rs"]
pub mod consumer_protocol;
#[path = "../../metadata/format/group_records/mod.rs"]
pub mod group_records;
#[path = "../../metadata/format/kraft.rs"]
pub mod kraft;
#[path = "../../metadata/format/kraft_snapshot.rs"]
pub mod kraft_snapshot;
#[path = "../../metadata/format/kraft_users.rs"]
pub mod kraft_users;
pub mod schema;
#[path = "../../metadata/format/share_records.rs"]
pub mod share_records;
#[path = "../../metadata/format/share_state.rs"]
pub mod share_state;
pub mod transaction_records;
pub mod transaction_state;

pub mod checkpoint;
pub mod checksums;
pub mod clean_shutdown;
pub mod flipped_batch;
pub mod flipped_bit;
pub mod id;
pub mod java_properties;
pub mod java_text;

pub mod aborted;
pub mod durable_points;
pub mod index;
pub mod journal;
pub mod journal_count;
pub mod loss_report;
pub mod names;
pub mod partition_metadata;
pub mod producer_snapshot;
pub mod properties;
pub mod remote;
pub mod root_files;
pub(crate) mod text;
