//! Warns of brokers that advertise the same address. The controller accepts that, and the only
//! other sign is NOT_LEADER_OR_FOLLOWER at whoever reaches the wrong broker.

use std::collections::{BTreeMap, BTreeSet};

use crate::broker::metadata::image::Image;
use crate::client::join_address;
use crate::logger;
use crate::units::BrokerId;

/// Logs the shared addresses that are new in `image`.
pub(super) fn warn(before: Option<&Image>, image: &Image) {
    let known = before.map(shared).unwrap_or_default();
    for (address, ids) in shared(image) {
        if known.get(&address).is_none_or(|it| !ids.is_subset(it)) {
            let ids = Vec::from_iter(ids.iter().map(ToString::to_string)).join(" and ");
            logger::warn!(
                "brokers {ids} advertise the same address {}, so clients and followers reach the \
                 wrong broker; give each its own in advertised.listeners, and restart it",
                address.escape_debug()
            );
        }
    }
}

/// Fenced brokers don't count, because a new broker may have taken over the address of an old one.
fn shared(image: &Image) -> BTreeMap<String, BTreeSet<BrokerId>> {
    let mut owners = BTreeMap::<String, BTreeSet<BrokerId>>::new();
    for broker in image.brokers().filter(|it| !it.is_fenced) {
        for endpoint in &broker.endpoints {
            let address = join_address(&endpoint.host.to_lowercase(), endpoint.port.into());
            owners.entry(address).or_default().insert(broker.id);
        }
    }
    owners.retain(|_, ids| 1 < ids.len());
    owners
}
