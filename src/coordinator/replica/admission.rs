//! Whether this node, with this data directory, may join this cluster.
//!
//! The controller checks little: it lets a broker take a controller's id, and it believes what a
//! directory claims. So the node compares its directory and settings with the cluster's metadata
//! before it registers, and before it changes anything on disk.

use crate::format::clean_shutdown::{EPOCH_NONE, FILE_NAME as CLEAN_MARKER};
use crate::format::properties::{DirectoryId, MetaProperties};
use crate::sorting::DynSort;
use crate::units::BrokerId;

/// What a data directory says about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryFacts {
    /// Its `meta.properties`.
    pub identity: Option<MetaProperties>,
    /// Who has used it.
    pub kind: DirectoryKind,
    /// The broker epoch in its clean marker, which may be -1; `None` without a marker.
    pub clean_epoch: Option<i64>,
}

/// Who has used a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectoryKind {
    /// Nobody: it is missing, empty or only formatted.
    Unused,
    /// A broker of a cluster, Apache Kafka or uringlog.
    Member,
    /// A standalone uringlog.
    Standalone,
    /// It is a backup, or was restored from one.
    Backup,
}

/// The node that wants to join.
#[derive(Clone, Debug)]
pub struct Applicant<'a> {
    /// Its id.
    pub node: BrokerId,
    /// The cluster id in its settings.
    pub cluster_id: Option<&'a str>,
    /// The name of the listener by which brokers reach each other.
    pub inter_broker_listener: &'a str,
    /// Whether it obeys ACLs, or has been told that it need not.
    pub handles_acls: bool,
    /// The features that it knows, each with its lowest and highest level.
    pub features: &'a [(&'a str, i16, i16)],
}

/// What the cluster's metadata says.
#[derive(Clone, Default, Debug)]
pub struct ClusterFacts {
    /// Its id.
    pub id: String,
    /// The ids of its controllers.
    pub controllers: Vec<BrokerId>,
    /// Its registered brokers.
    pub brokers: Vec<BrokerFacts>,
    /// Its finalized features.
    pub features: Vec<(String, i16)>,
    /// Whether it has ACLs.
    pub has_acls: bool,
}

/// A broker's registration.
#[derive(Clone, Debug)]
pub struct BrokerFacts {
    /// Its id.
    pub id: BrokerId,
    /// Its broker epoch.
    pub epoch: i64,
    /// Its data directories.
    pub directories: Vec<DirectoryId>,
    /// The names of its listeners.
    pub listeners: Vec<String>,
    /// Whether it is neither fenced nor shutting down.
    pub is_active: bool,
}

/// Why the node stays out, and what to do about it.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum NotAdmitted {
    /// The directory has another node's id.
    #[error(
        "the data directory belongs to node {0}; start it with --node-id {0}, or keep it and use \
         an empty directory"
    )]
    OtherNode(BrokerId),
    /// The directory has a metadata log of its own.
    #[error(
        "the data directory was served standalone, so the cluster does not know its records; join \
         with an empty directory and copy the topics with a client or MirrorMaker, or make it the \
         first broker of a new cluster with `uringlog cluster found`"
    )]
    Standalone,
    /// The directory has a backup's manifest.
    #[error(
        "the data directory is a backup, or was restored from one; keep it and join with an empty \
         directory, and the replicas are fetched from their leaders"
    )]
    Backup,
    /// The directory has partitions, and nothing says whose they are.
    #[error(
        "the data directory has partitions but no meta.properties; restore that file, or keep the \
         directory and join with an empty one"
    )]
    Unidentified,
    /// The settings name another cluster.
    #[error(
        "the controllers have cluster id {found}, but the setting is {wanted}; correct the \
         cluster id or the controllers' addresses"
    )]
    OtherClusterWanted {
        /// The cluster id in the settings.
        wanted: String,
        /// The controllers' cluster id.
        found: String,
    },
    /// The directory names another cluster.
    #[error(
        "the controllers have cluster id {found}, but the data directory belongs to cluster {own}; \
         correct the controllers' addresses, or keep the directory and use an empty one"
    )]
    OtherCluster {
        /// The cluster id in the data directory.
        own: String,
        /// The controllers' cluster id.
        found: String,
    },
    /// A controller has the id.
    #[error(
        "node id {0} is taken by a controller; choose another --node-id. A former controller may \
         use its id as a broker after `kafka-metadata-quorum remove-controller`, if its principal \
         has DESCRIBE on the cluster"
    )]
    ControllerId(BrokerId),
    /// Another broker has registered the directory's id.
    #[error(
        "the data directory is a copy of broker {owner}'s, which has registered directory id \
         {id}; use an empty directory"
    )]
    Copied {
        /// The directory's id.
        id: DirectoryId,
        /// Who has it.
        owner: BrokerId,
    },
    /// The node has run elsewhere since the directory's last stop.
    #[error(
        "the data directory is a restored or old copy: it stopped at broker epoch {stopped}, and \
         the node has registered since, at {registered}; put the right directory back, or remove \
         its {CLEAN_MARKER} to have it healed: no replica then leads before it has caught up with \
         another broker"
    )]
    Restored {
        /// In the clean marker.
        stopped: i64,
        /// In the registration.
        registered: i64,
    },
    /// The controllers' metadata log does not continue the one that the directory has followed.
    #[error(
        "the controllers lack metadata that this node has seen committed: they were formatted anew \
         or have lost data. The data directory may have the last record of the topics, so keep it, \
         and restore the controllers as docs/cluster-recovery.md says. To give up the topics that \
         they lack instead, run `uringlog cluster accept` on the directory"
    )]
    OtherLog,
    /// A feature's level is below what the node supports.
    #[error(
        "the cluster is too old: {name} is {level}, and this node needs at least {needed}; \
         upgrade it with kafka-features"
    )]
    TooOld {
        /// The feature.
        name: String,
        /// Its level.
        level: i16,
        /// The lowest that is supported.
        needed: i16,
    },
    /// A feature's level is above what the node supports.
    #[error(
        "the cluster is too new: {name} is {level}, and this node supports at most {supported}; \
         upgrade uringlog"
    )]
    TooNew {
        /// The feature.
        name: String,
        /// Its level.
        level: i16,
        /// The highest that is supported.
        supported: i16,
    },
    /// No other broker has the inter-broker listener.
    #[error(
        "no other broker has a listener named {wanted}, only {}; give this node a listener with \
         one of these names, and set inter.broker.listener.name to it", .found.join(", ")
    )]
    Listener {
        /// The name in the settings.
        wanted: String,
        /// The names that the others have.
        found: Vec<String>,
    },
    /// The node would let clients do what the other brokers forbid.
    #[error(
        "the cluster has ACLs, and this node has no authorizer to obey them; set \
         authorizer.class.name as on the other brokers, or uringlog.ignore.cluster.acls=true \
         to let every client of this node do everything"
    )]
    Acls,
    /// The cluster has no ACLs, but its authorizer refuses clients that this node would serve.
    #[error(
        "the cluster has an authorizer that refuses clients without rights, and this node has \
         none; set authorizer.class.name as on the other brokers, or \
         uringlog.ignore.cluster.acls=true to let every client of this node do everything"
    )]
    Authorizer,
}

impl Applicant<'_> {
    /// What can be told without the cluster.
    ///
    /// # Errors
    /// The first reason against the directory.
    pub fn check_directory(&self, directory: &DirectoryFacts) -> Result<(), NotAdmitted> {
        match (directory.kind, &directory.identity) {
            (DirectoryKind::Backup, _) => Err(NotAdmitted::Backup),
            (DirectoryKind::Standalone, _) => Err(NotAdmitted::Standalone),
            (DirectoryKind::Member, None) => Err(NotAdmitted::Unidentified),
            (_, Some(it)) if it.node_id != self.node => Err(NotAdmitted::OtherNode(it.node_id)),
            (DirectoryKind::Member | DirectoryKind::Unused, _) => Ok(()),
        }
    }

    /// What can be told before the cluster's metadata is read.
    ///
    /// # Errors
    /// The settings or the directory name another cluster.
    pub fn check_cluster_id(
        &self,
        directory: &DirectoryFacts,
        id: &str,
    ) -> Result<(), NotAdmitted> {
        let found = id.to_owned();
        if let Some(wanted) = self.cluster_id.filter(|it| *it != id) {
            return Err(NotAdmitted::OtherClusterWanted { wanted: wanted.to_owned(), found });
        }
        match directory.identity.as_ref().filter(|it| it.cluster_id != id) {
            Some(it) => Err(NotAdmitted::OtherCluster { own: it.cluster_id.clone(), found }),
            None => Ok(()),
        }
    }

    /// All checks.
    ///
    /// # Errors
    /// The first reason against joining.
    pub fn check(
        &self,
        directory: &DirectoryFacts,
        cluster: &ClusterFacts,
    ) -> Result<(), NotAdmitted> {
        self.check_directory(directory)?;
        self.check_cluster_id(directory, &cluster.id)?;
        self.check_staying(cluster)?;
        if cluster.controllers.contains(&self.node) {
            return Err(NotAdmitted::ControllerId(self.node));
        }
        self.check_origin(directory, cluster)?;
        self.check_listener(cluster)
    }

    /// What has to stay true while the node runs.
    ///
    /// # Errors
    /// The first reason against staying.
    pub fn check_staying(&self, cluster: &ClusterFacts) -> Result<(), NotAdmitted> {
        cluster.features.iter().try_for_each(|(name, level)| self.check_feature(name, *level))?;
        if cluster.has_acls && !self.handles_acls { Err(NotAdmitted::Acls) } else { Ok(()) }
    }

    /// Level 0 means that a feature is off, so that is all that is supported of an unknown one.
    fn check_feature(&self, name: &str, level: i16) -> Result<(), NotAdmitted> {
        let known = self.features.iter().find(|it| it.0 == name);
        let (needed, supported) = known.map_or((0, 0), |it| (it.1, it.2));
        match name.to_owned() {
            name if level < needed => Err(NotAdmitted::TooOld { name, level, needed }),
            name if supported < level => Err(NotAdmitted::TooNew { name, level, supported }),
            _ => Ok(()),
        }
    }

    fn check_origin(
        &self,
        directory: &DirectoryFacts,
        cluster: &ClusterFacts,
    ) -> Result<(), NotAdmitted> {
        let id = directory.identity.as_ref().and_then(|it| it.directory_id);
        let stopped = directory.clean_epoch.filter(|it| EPOCH_NONE < *it);
        cluster.brokers.iter().try_for_each(|broker| match (id, stopped) {
            (Some(id), _) if broker.id != self.node && broker.directories.contains(&id) => {
                Err(NotAdmitted::Copied { id, owner: broker.id })
            }
            (_, Some(stopped)) if broker.id == self.node && stopped < broker.epoch => {
                Err(NotAdmitted::Restored { stopped, registered: broker.epoch })
            }
            _ => Ok(()),
        })
    }

    fn check_listener(&self, cluster: &ClusterFacts) -> Result<(), NotAdmitted> {
        // A stopped broker may come back with other listeners than it has registered.
        let others = cluster.brokers.iter().filter(|it| it.id != self.node && it.is_active);
        let mut found = Vec::from_iter(others.flat_map(|it| it.listeners.iter().cloned()));
        if found.is_empty() || found.iter().any(|it| it == self.inter_broker_listener) {
            return Ok(());
        }
        found.dyn_sort();
        found.dedup();
        Err(NotAdmitted::Listener { wanted: self.inter_broker_listener.to_owned(), found })
    }
}
