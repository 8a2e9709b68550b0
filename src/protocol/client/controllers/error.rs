//! Why a request has not reached the active controller.

use crate::client::error::ClientError;

/// The kinds of [`ControllerError`], ordered from the least informative to the most informative.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum ControllerFault {
    /// No connection, or no response in time.
    Unreachable,
    /// A response can't be read.
    Malformed,
    /// Controllers answer, but none of them is active.
    NoneActive,
    /// The principal lacks CLUSTER_ACTION.
    NotAuthorized,
    /// The port is a broker's, or speaks another protocol.
    NotAController,
    /// The controller belongs to another cluster.
    OtherCluster,
    /// The controller is too old or too new.
    Incompatible,
    /// The login has failed, or one is wanted.
    LoginRefused,
}

/// A fault with its reason in one line.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{text}")]
pub struct ControllerError {
    /// Its kind.
    pub fault: ControllerFault,
    text: String,
    is_permanent: bool,
}

impl ControllerError {
    /// An error whose message is `text`.
    pub fn new(fault: ControllerFault, text: String) -> ControllerError {
        ControllerError { fault, text, is_permanent: ControllerFault::NotAController <= fault }
    }

    /// The controller at `address` has answered CLUSTER_AUTHORIZATION_FAILED.
    pub fn not_authorized(address: &str) -> ControllerError {
        let text = format!(
            "the controller at {address} answers CLUSTER_AUTHORIZATION_FAILED (31): this node's \
             principal needs CLUSTER_ACTION on the cluster"
        );
        ControllerError::new(ControllerFault::NotAuthorized, text)
    }

    /// The controller at `address` has answered INCONSISTENT_CLUSTER_ID to this id.
    pub fn other_cluster(address: &str, cluster_id: &str) -> ControllerError {
        let text = format!(
            "the controller at {address} belongs to another cluster than {cluster_id}: check its \
             address and the id"
        );
        ControllerError::new(ControllerFault::OtherCluster, text)
    }

    /// The controller at `address` is not active, and names none that could be reached.
    pub fn none_active(address: &str) -> ControllerError {
        let text = format!(
            "the controller at {address} is not active, and no active one answers: a majority of \
             the controllers has to run"
        );
        ControllerError::new(ControllerFault::NoneActive, text)
    }

    /// Whether only a change of settings or of software can help, not waiting.
    pub fn is_permanent(&self) -> bool {
        self.is_permanent
    }

    /// Marks the error as transient, because another controller may still respond.
    pub fn among_others(self) -> ControllerError {
        ControllerError { is_permanent: false, ..self }
    }
}

impl From<ClientError> for ControllerError {
    fn from(error: ClientError) -> ControllerError {
        let fault = match &error {
            _ if error.is_other_protocol() => ControllerFault::NotAController,
            // The provider of tokens may come back.
            _ if error.is_no_token() => ControllerFault::Unreachable,
            ClientError::Refused { .. } => ControllerFault::LoginRefused,
            ClientError::Unsupported { .. } => ControllerFault::Incompatible,
            ClientError::Wire { .. } | ClientError::Encode(_) => ControllerFault::Malformed,
            ClientError::Connect { .. }
            | ClientError::Lost { .. }
            | ClientError::Timeout { .. }
            | ClientError::NoLeader { .. }
            | ClientError::Argument(_) => ControllerFault::Unreachable,
        };
        ControllerError::new(fault, error.to_string())
    }
}
