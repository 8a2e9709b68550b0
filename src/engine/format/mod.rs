//! Kafka's on-disk formats: record batches, indexes, checkpoint files and the journal. The layer
//! encodes and decodes bytes, and has no I/O and no clock.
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
pub mod varint;

pub mod compact;
pub mod metadata_log;
pub mod schema;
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
pub(crate) mod shell;
pub mod store_files;
pub(crate) mod text;
