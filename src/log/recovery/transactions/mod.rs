//! How transactions ended, when a `.txnindex` or a marker is damaged.
//!
//! The markers in the `.log` are the truth, and a `.txnindex` is confirmed against them. Where a
//! marker is lost, the index is one of several witnesses. If none of them knows, the transaction
//! counts as aborted: aborted records must never show.

mod batches;

mod tracker;

mod folder;

mod remains;

mod neighbours;

mod lost;

mod confirm;

mod restore;

mod log_end;

pub(super) use batches::{commits, is_marker_like};
pub(super) use confirm::confirm_active;
pub use confirm::{Confirmation, TxnIndexCheck};
pub(super) use folder::read_whole;
pub use log_end::EndLoss;
pub use lost::{Basis, CoordinatorLog, Decision, LostMarker, Question, ReportDoubts};
pub use tracker::{OpenTransactions, Tracker};
