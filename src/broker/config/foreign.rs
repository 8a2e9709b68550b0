//! Configs in a cluster's metadata that this server does not know. DescribeConfigs shows those of
//! topics and the cluster's defaults, so that tools see the same through any broker.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use super::describe::{ConfigSource, Described, Synonym};
use super::security::is_secret;
use super::value::Kind;

/// Most such names that a process ever shows; it keeps them for ever, like those of the tables.
const FOREIGN_NAMES_MAX: usize = 4096;
const FOREIGN_NAME_BYTES_MAX: usize = 512;

/// Describes a config, given its values with the strongest first. Returns `None` if the config has
/// no value or exceeds the limits.
pub(super) fn describe(
    name: &str,
    values: &[(Option<&String>, ConfigSource)],
) -> Option<Described> {
    let name = kept(name)?;
    let synonym = |(value, source): &(Option<&String>, ConfigSource)| {
        value.map(|value| Synonym { name, value: Some(value.clone()), source: *source })
    };
    let synonyms: Vec<_> = values.iter().filter_map(synonym).collect();
    let kind = if synonyms.iter().all(is_public) { Kind::Text } else { Kind::Password };
    let first = synonyms.first()?;
    Some(Described {
        name,
        value: first.value.clone(),
        source: first.source,
        type_code: kind.type_code(),
        is_read_only: false,
        documentation: "Set in the cluster; it has no effect on this broker.",
        synonyms,
    })
}

/// A broker's unknown config may be a plugin's secret, so only numbers and flags are shown.
fn is_public(Synonym { name, value, source }: &Synonym) -> bool {
    let fits = |kind: Kind| value.as_deref().is_some_and(|text| kind.check(text).is_ok());
    let is_of_topic = *source == ConfigSource::DynamicTopic;
    !is_secret(name) && (is_of_topic || fits(Kind::LONG) || fits(Kind::Boolean))
}

fn kept(name: &str) -> Option<&'static str> {
    static NAMES: Mutex<BTreeSet<&'static str>> = Mutex::new(BTreeSet::new());
    let mut names = NAMES.lock().unwrap_or_else(PoisonError::into_inner);
    if !names.contains(name)
        && names.len() < FOREIGN_NAMES_MAX
        && name.len() <= FOREIGN_NAME_BYTES_MAX
    {
        names.insert(name.to_owned().leak());
    }
    names.get(name).copied()
}
