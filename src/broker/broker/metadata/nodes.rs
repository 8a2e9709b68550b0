//! The brokers and controllers of a cluster, as its metadata log names them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::broker::metadata::image::ImageError;
use crate::format::kraft::{BrokerChange, BrokerRegistration};
use crate::units::BrokerId;

/// The cluster's nodes. They change rarely, so the copies of an image share this part.
#[derive(Clone, Default, Debug)]
pub(super) struct Nodes {
    pub brokers: BTreeMap<BrokerId, Arc<BrokerRegistration>>,
    pub controllers: BTreeSet<BrokerId>,
    pub voters: BTreeSet<BrokerId>,
}

impl Nodes {
    /// Applies a change to a broker's registration, which must have the change's epoch.
    pub fn change_broker(&mut self, change: &BrokerChange) -> Result<(), ImageError> {
        let id = change.id;
        let epoch = change.epoch;
        match self.brokers.get_mut(&id) {
            Some(broker) if broker.epoch == epoch => {
                Arc::make_mut(broker).merge(change);
                Ok(())
            }
            _ => Err(ImageError::UnknownBroker { id, epoch }),
        }
    }
}
