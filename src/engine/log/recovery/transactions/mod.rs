//! Determines how transactions ended when a `.txnindex` or a marker is damaged.
//!
//! A *marker* is the control batch that commits or aborts a transaction in a partition. A
//! `.txnindex` lists the aborted transactions whose markers are in its segment.
//!
//! The markers in the `.log` are authoritative, and a `.txnindex` is checked against them. If a
//! marker is lost, the index is one of several sources of evidence. Without evidence the
//! transaction counts as aborted, because aborted records must never become visible.

mod batches;

mod tracker;

mod folder;

mod remains;

mod neighbours;

mod lost;

mod inquiry;

mod confirm;

pub(in crate::log) mod confirmed_segments;

mod restore;

mod log_end;

mod local_start;

pub use batches::BatchKind;
pub(super) use batches::{is_marker_like, kind_of};
pub(super) use confirm::confirm_active;
pub use confirm::{Confirmation, TxnIndexCheck};
pub(super) use folder::read_whole;
pub use inquiry::Inquiry;
pub(super) use local_start::replace_lost_snapshot;
pub use log_end::EndLoss;
pub use lost::{Basis, CoordinatorLog, Decision, LostMarker, Question, ReportDoubts};
pub use tracker::{OpenTransactions, Tracker};
