//! The observer's errors.

use crate::broker::control::metadata_log::MetadataError;
use crate::broker::metadata::features::METADATA_VERSION_MAX;
use crate::client::ControllerError;
use crate::replica::observer::Fault;

/// The reason why the cluster's metadata is not available. Each message is one line.
#[derive(Debug, thiserror::Error)]
pub enum ObserverError {
    /// No controller serves this node.
    #[error(transparent)]
    Controllers(#[from] ControllerError),
    /// The time was up before the high watermark was reached.
    #[error("the cluster's metadata has not been fetched up to its high watermark yet")]
    Behind,
    /// The controllers don't say their cluster's id, and none is known.
    #[error(
        "the controllers tell the cluster id only to a principal with ALTER on the cluster: grant \
         that, or set uringlog.cluster.id"
    )]
    NoClusterId,
    /// The controllers contradict what they said before.
    #[error(transparent)]
    Log(#[from] Fault),
    /// A committed record can't be read.
    #[error(
        "record {offset} of the cluster's metadata can't be read: {why}; this uringlog knows \
         metadata.version up to {METADATA_VERSION_MAX}, so upgrade it"
    )]
    Unreadable {
        /// The record's offset, or the end of its snapshot.
        offset: i64,
        /// The decoding error.
        why: String,
    },
    /// A committed record contradicts those before it.
    #[error("the cluster's metadata can't be applied: {0}; check the controllers' log")]
    Inapplicable(String),
    /// The runtime is shutting down.
    #[error("loading the cluster's metadata was interrupted")]
    Interrupted,
}

impl ObserverError {
    /// Whether waiting can't help.
    pub fn is_permanent(&self) -> bool {
        match self {
            ObserverError::Controllers(error) => error.is_permanent(),
            ObserverError::Behind => false,
            ObserverError::NoClusterId
            | ObserverError::Log(_)
            | ObserverError::Unreadable { .. }
            | ObserverError::Inapplicable(_)
            | ObserverError::Interrupted => true,
        }
    }
}

/// The messages of [`MetadataError`] advise remedies for a standalone broker, so only the causes
/// are kept.
impl From<MetadataError> for ObserverError {
    fn from(error: MetadataError) -> ObserverError {
        let cause = match error {
            MetadataError::Record { offset, error } => {
                return ObserverError::Unreadable { offset, why: error.to_string() };
            }
            MetadataError::Batch { offset, error } => format!("at offset {offset}: {error}"),
            MetadataError::Image { offset, error } => format!("at offset {offset}: {error}"),
            other => other.to_string(),
        };
        ObserverError::Inapplicable(cause)
    }
}
