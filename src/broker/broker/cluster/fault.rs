//! The reasons why a node does not join a cluster, or leaves it without being asked to.

use crate::broker::files::directory::DirectoryError;
use crate::broker::files::founding::FILE_NAME as FOUNDING_NAME;
use crate::config::ConfigFault;
use crate::replica::admission::NotAdmitted;
use crate::units::BrokerId;

/// A fault that ends the membership. Its message gives the reason and the remedy in one line.
#[derive(Debug, thiserror::Error)]
pub enum ClusterFault {
    /// The process was asked to stop while the node waited to join; nothing is wrong.
    #[error("stopped before the node had joined the cluster")]
    GivenUp,
    /// The keys or passwords for the controllers cannot be loaded.
    #[error(transparent)]
    Config(#[from] Box<ConfigFault>),
    /// The data directory can't be used.
    #[error(transparent)]
    Directory(#[from] DirectoryError),
    /// Directory, settings and cluster don't fit together.
    #[error(transparent)]
    NotAdmitted(#[from] NotAdmitted),
    /// The node has founded a cluster, and these controllers did not begin with its metadata.
    #[error(
        "the data directory has founded this cluster, but the controllers lack {0}; check their \
         addresses. If they are new, stop them, format them anew, and run `uringlog cluster seed \
         DIR/{FOUNDING_NAME} CONTROLLER_DIR` on each before any is started; that loses any topic \
         that they have. Only if that topic was deleted on purpose, remove the directory's \
         {FOUNDING_NAME}: its records are then set aside"
    )]
    NotSeeded(String),
    /// A restriction in the cluster's settings can't be obeyed.
    #[error("{0}")]
    Unprotected(String),
    /// The node cannot work with the controllers, or they refuse it.
    #[error("{0}")]
    Controllers(String),
    /// The node has not joined within the registration timeout.
    #[error("not joined within {ms} ms (initial.broker.registration.timeout.ms): {reason}")]
    TimedOut {
        /// The registration timeout.
        ms: u64,
        /// The last reason for waiting.
        reason: String,
    },
    /// The node's registration was removed.
    #[error("node {0} was unregistered from the cluster; start it again to have it join anew")]
    Unregistered(BrokerId),
    /// Another process has registered with the node's id.
    #[error("node id {0} was taken by another process; give each broker an id of its own")]
    Replaced(BrokerId),
    /// A shard has hung for longer than a session, or has ended.
    #[error(
        "shard {shard} has not answered for {ms} ms (broker.session.timeout.ms); its disk may hang"
    )]
    HungShard {
        /// The shard's number.
        shard: usize,
        /// The session timeout.
        ms: u64,
    },
    /// A shard has ended.
    #[error("a shard has stopped")]
    ShardStopped,
    /// The thread `cluster` or its runtime cannot be started.
    #[error("cannot start the thread that talks to the controllers: {0}")]
    Thread(std::io::Error),
}
