//! The brokers and controllers of a cluster, as its metadata log names them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::broker::metadata::image::ImageError;
use crate::format::kraft::{BrokerChange, BrokerRegistration};
use crate::units::BrokerId;

/// A part of the image that its copies share.
#[derive(Clone, Default, Debug)]
pub(super) struct Nodes {
    pub brokers: BTreeMap<BrokerId, Arc<BrokerRegistration>>,
    pub controllers: BTreeSet<BrokerId>,
    pub voters: BTreeSet<BrokerId>,
}

impl Nodes {
    pub fn change_broker(&mut self, change: &BrokerChange) -> Result<(), ImageError> {
        let id = change.id;
        let epoch = change.epoch;
        let known = self.brokers.get_mut(&id).filter(|it| it.epoch == epoch);
        Arc::make_mut(known.ok_or(ImageError::UnknownBroker { id, epoch })?).merge(change);
        Ok(())
    }
}
