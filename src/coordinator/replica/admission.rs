//! Decides whether this node, with this data directory, may join this cluster.
//!
//! The controller checks little: it lets a broker take a controller's id, and it believes what a
//! directory claims. So the node compares its directory and settings with the cluster's metadata
//! before it registers, and before it changes anything on disk.

use crate::format::clean_shutdown::{EPOCH_NONE, FILE_NAME as CLEAN_MARKER};
use crate::format::properties::{DirectoryId, MetaProperties};
use crate::sorting::DynSort;
use crate::units::BrokerId;

/// The facts that a data directory records about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DirectoryFacts {
    /// The directory's `meta.properties`.
    pub identity: Option<MetaProperties>,
    /// The directory's previous use.
    pub kind: DirectoryKind,
    /// The broker epoch in the marker of the last clean stop, which may be -1; `None` without a
    /// marker.
    pub clean_epoch: Option<i64>,
}

/// The previous use of a data directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum DirectoryKind {
    /// The directory is missing, empty or only formatted.
    Unused,
    /// A broker of a cluster has used the directory, either Apache Kafka or uringlog.
    Member,
    /// A standalone uringlog has used the directory.
    Standalone,
    /// The directory is a backup, or was restored from one.
    Backup,
}

/// The node that wants to join.
#[derive(Clone, Debug)]
pub struct Applicant<'a> {
    /// The node's id.
    pub node: BrokerId,
    /// The cluster id in the node's settings.
    pub cluster_id: Option<&'a str>,
    /// The name of the listener by which brokers reach each other.
    pub inter_broker_listener: &'a str,
    /// Whether the node enforces ACLs, or is configured to ignore them.
    pub handles_acls: bool,
    /// The features that the node knows: the name, the lowest level and the highest level of each.
    pub features: &'a [(&'a str, i16, i16)],
}

/// The facts in the cluster's metadata that matter for joining.
#[derive(Clone, Default, Debug)]
pub struct ClusterFacts {
    /// The cluster id.
    pub id: String,
    /// The ids of the controllers.
    pub controllers: Vec<BrokerId>,
    /// The registered brokers.
    pub brokers: Vec<BrokerFacts>,
    /// The finalized features with their levels.
    pub features: Vec<(String, i16)>,
    /// Whether the cluster has ACLs.
    pub has_acls: bool,
}

/// A broker's registration.
#[derive(Clone, Debug)]
pub struct BrokerFacts {
    /// The broker's id.
    pub id: BrokerId,
    /// The epoch of the registration.
    pub epoch: i64,
    /// The ids of the broker's data directories.
    pub directories: Vec<DirectoryId>,
    /// The names of the broker's listeners.
    pub listeners: Vec<String>,
    /// Whether the broker is neither fenced nor shutting down.
    pub is_active: bool,
}

/// Why the node may not join. Each message tells the operator what to do.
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
         first broker of a new cluster with `uringlog cluster found DIR`"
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
        /// The broker that has registered that id.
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
        /// The broker epoch in the marker of the last clean stop.
        stopped: i64,
        /// The broker epoch in the node's registration.
        registered: i64,
    },
    /// The controllers' metadata log does not continue the one that the directory has followed.
    #[error(
        "the controllers lack metadata that this node has seen committed: they were formatted anew \
         or have lost data. The data directory may have the last record of the topics, so keep it, \
         and restore the controllers as docs/cluster-recovery.md says. To give up the topics that \
         they lack instead, run `uringlog cluster accept DIR`"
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
        /// The feature's level in the cluster.
        level: i16,
        /// The lowest level that the node supports.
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
        /// The feature's level in the cluster.
        level: i16,
        /// The highest level that the node supports.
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
        /// The names of the other brokers' listeners.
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
    /// Makes the checks that need no contact with the cluster.
    ///
    /// # Errors
    /// The first reason against the directory.
    pub fn check_directory(&self, directory: &DirectoryFacts) -> Result<(), NotAdmitted> {
        match (directory.kind, &directory.identity) {
            (DirectoryKind::Backup, _) => Err(NotAdmitted::Backup),
            (DirectoryKind::Standalone, _) => Err(NotAdmitted::Standalone),
            (DirectoryKind::Member, None) => Err(NotAdmitted::Unidentified),
            (_, Some(identity)) if identity.node_id != self.node => {
                Err(NotAdmitted::OtherNode(identity.node_id))
            }
            (DirectoryKind::Member | DirectoryKind::Unused, _) => Ok(()),
        }
    }

    /// Checks the controllers' cluster id, which is known before the cluster's metadata is read.
    ///
    /// # Errors
    /// The settings or the directory name another cluster.
    pub fn check_cluster_id(
        &self,
        directory: &DirectoryFacts,
        id: &str,
    ) -> Result<(), NotAdmitted> {
        if let Some(configured_id) = self.cluster_id
            && configured_id != id
        {
            return Err(NotAdmitted::OtherClusterWanted {
                wanted: configured_id.to_owned(),
                found: id.to_owned(),
            });
        }
        if let Some(identity) = &directory.identity
            && identity.cluster_id != id
        {
            return Err(NotAdmitted::OtherCluster {
                own: identity.cluster_id.clone(),
                found: id.to_owned(),
            });
        }
        Ok(())
    }

    /// Makes all checks.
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

    /// Checks the conditions that have to stay true while the node runs.
    ///
    /// # Errors
    /// The first reason against staying.
    pub fn check_staying(&self, cluster: &ClusterFacts) -> Result<(), NotAdmitted> {
        for (name, level) in &cluster.features {
            self.check_feature(name, *level)?;
        }
        if cluster.has_acls && !self.handles_acls { Err(NotAdmitted::Acls) } else { Ok(()) }
    }

    /// Checks that the node supports a feature at the cluster's level.
    fn check_feature(&self, name: &str, level: i16) -> Result<(), NotAdmitted> {
        let feature = self.features.iter().find(|(known_name, _, _)| *known_name == name);
        // An unknown feature is supported only at level 0, which means that it is off.
        let (_, lowest, highest) = feature.copied().unwrap_or((name, 0, 0));
        if level < lowest {
            return Err(NotAdmitted::TooOld { name: name.to_owned(), level, needed: lowest });
        }
        if highest < level {
            return Err(NotAdmitted::TooNew { name: name.to_owned(), level, supported: highest });
        }
        Ok(())
    }

    /// Checks that the directory is neither a copy of another broker's nor an old copy of this
    /// node's.
    fn check_origin(
        &self,
        directory: &DirectoryFacts,
        cluster: &ClusterFacts,
    ) -> Result<(), NotAdmitted> {
        let directory_id = directory.identity.as_ref().and_then(|identity| identity.directory_id);
        let clean_epoch = directory.clean_epoch.filter(|epoch| EPOCH_NONE < *epoch);
        for broker in &cluster.brokers {
            if broker.id == self.node {
                if let Some(stopped) = clean_epoch
                    && stopped < broker.epoch
                {
                    return Err(NotAdmitted::Restored { stopped, registered: broker.epoch });
                }
            } else if let Some(id) = directory_id
                && broker.directories.contains(&id)
            {
                return Err(NotAdmitted::Copied { id, owner: broker.id });
            }
        }
        Ok(())
    }

    fn check_listener(&self, cluster: &ClusterFacts) -> Result<(), NotAdmitted> {
        // A stopped broker may come back with other listeners than it has registered.
        let active_peers =
            cluster.brokers.iter().filter(|broker| broker.id != self.node && broker.is_active);
        let mut names: Vec<_> =
            active_peers.flat_map(|broker| broker.listeners.iter().cloned()).collect();
        if names.is_empty() || names.iter().any(|name| name == self.inter_broker_listener) {
            return Ok(());
        }

        names.dyn_sort();
        names.dedup();
        Err(NotAdmitted::Listener { wanted: self.inter_broker_listener.to_owned(), found: names })
    }
}
