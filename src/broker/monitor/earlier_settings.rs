//! The status page's warnings about earlier settings that this server was not given.

use crate::broker::state::Shared;

/// Names the security that is missing, and the values that stand in for defaults.
pub fn warnings(shared: &Shared) -> Vec<String> {
    let mut warnings = Vec::from_iter(shared.security_warning.get().cloned());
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

fn kept_retention(shared: &Shared) -> Vec<String> {
    let (all, own) = shared.listeners.settings().of_brokers(shared.node);
    let config = match &shared.cluster {
        Some(cluster) => {
            let inherited = cluster.inherited.borrow().clone();
            shared.config.inheriting(&inherited).changed(&all, &own)
        }
        None => shared.config.changed(&all, &own),
    };
    config.kept_retention()
}
