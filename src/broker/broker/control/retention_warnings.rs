//! Logs the tiny retention limits that a new image sets. The first image sets all that it has.

use std::sync::Arc;

use crate::broker::metadata::image::{Image, Overrides};
use crate::config::tiny_retention_warning;
use crate::logger;
use crate::units::BrokerId;

/// Warns of the limits of topics, and of the defaults of the broker `node`.
pub(super) fn log(before: &Image, image: &Image, node: BrokerId) {
    let mut topics = image.changes_since(before).changed.into_iter().filter_map(|topic| {
        let old = before.topic_by_id(topic.id).map(|old| &old.overrides);
        let warnings = new_warnings(old, &topic.overrides);
        (!warnings.is_empty()).then_some((&topic.name, warnings))
    });
    if let Some((name, warnings)) = topics.next() {
        for warning in warnings {
            logger::warn!("topic {name}: {warning}");
        }
        let others = topics.count();
        if others > 0 {
            logger::warn!("further topics with such a low retention limit: {others}");
        }
    }

    if Arc::ptr_eq(before.settings(), image.settings()) {
        return;
    }
    let (old_of_all, old_of_node) = before.settings().of_brokers(node);
    let (of_all, of_node) = image.settings().of_brokers(node);
    for warning in new_warnings(Some(&old_of_all), &of_all) {
        logger::warn!("the configs of all brokers: {warning}");
    }
    for warning in new_warnings(Some(&old_of_node), &of_node) {
        logger::warn!("the configs of this broker: {warning}");
    }
}

fn new_warnings(old: Option<&Overrides>, new: &Overrides) -> Vec<String> {
    let changed =
        new.iter().filter(|(name, value)| old.and_then(|old| old.get(*name)) != Some(value));
    changed.filter_map(|(name, value)| tiny_retention_warning(name, value)).collect()
}
