//! The status page's warnings about settings that an earlier start had, and this start lacks.

use crate::broker::state::Shared;

/// Names the missing holds, and the retention values that replace defaults.
pub fn warnings(shared: &Shared) -> Vec<String> {
    let mut warnings = Vec::from_iter(shared.config.holds.warning());
    let kept = kept_retention(shared);
    if !kept.is_empty() {
        warnings.push(format!(
            "The default retention could delete records that other settings have kept. Until they \
             are set explicitly, these values apply: {}.",
            kept.join(", ")
        ));
    }
    warnings
}

/// The retention values of earlier settings that still apply in place of the defaults.
fn kept_retention(shared: &Shared) -> Vec<String> {
    let (for_all_brokers, for_this_broker) = shared.listeners.settings().of_brokers(shared.node);
    let config = match &shared.cluster {
        Some(cluster) => {
            let inherited = cluster.inherited.borrow().clone();
            shared.config.inheriting(&inherited).changed(&for_all_brokers, &for_this_broker)
        }
        None => shared.config.changed(&for_all_brokers, &for_this_broker),
    };
    config.kept_retention()
}
