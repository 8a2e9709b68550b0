//! Parses the times and ranges by which users select records, and renders a record as JSON.
//!
//! `consume`, the REST port and the offline tools share this module. It is not a stable interface.

pub mod time;

pub mod bounds;

pub(crate) mod last;

pub mod record_json;
