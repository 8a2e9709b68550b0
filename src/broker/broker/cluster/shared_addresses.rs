//! Warns of brokers that advertise the same address. The controller accepts that, and the only
//! other symptom is that clients which reach the wrong broker get NOT_LEADER_OR_FOLLOWER.

use std::collections::{BTreeMap, BTreeSet};

use crate::broker::metadata::image::Image;
use crate::client::join_address;
use crate::logger;
use crate::units::BrokerId;

/// Logs the shared addresses that are new in `image`.
pub(super) fn warn(before: Option<&Image>, image: &Image) {
    let known = before.map(shared_addresses).unwrap_or_default();
    for (address, ids) in shared_addresses(image) {
        if known.get(&address).is_none_or(|known_ids| !ids.is_subset(known_ids)) {
            let ids = ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ");
            logger::warn!(
                "brokers {ids} advertise the same address {}, so clients and followers reach the \
                 wrong broker; give each its own in advertised.listeners, and restart it",
                address.escape_debug()
            );
        }
    }
}

/// The addresses that several brokers advertise, with those brokers. Fenced brokers do not count,
/// because a new broker may have taken over the address of an old one.
fn shared_addresses(image: &Image) -> BTreeMap<String, BTreeSet<BrokerId>> {
    let mut owners = BTreeMap::<String, BTreeSet<BrokerId>>::new();
    for broker in image.brokers().filter(|broker| !broker.is_fenced) {
        for endpoint in &broker.endpoints {
            let address = join_address(&endpoint.host.to_lowercase(), endpoint.port.into());
            owners.entry(address).or_default().insert(broker.id);
        }
    }
    owners.retain(|_, ids| 1 < ids.len());
    owners
}
