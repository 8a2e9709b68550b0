//! Configs in a cluster's metadata that this server does not know. DescribeConfigs shows those of
//! topics and the cluster's defaults, so that tools see the same through any broker.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use super::describe::{ConfigSource, Described, Layer, Synonym, layer_synonyms};
use super::security::is_secret;
use super::value::Kind;

/// The largest number of such names that a process ever shows. Their memory is never freed, because
/// [`Described`] needs static names.
const FOREIGN_NAMES_MAX: usize = 4096;
const FOREIGN_NAME_BYTES_MAX: usize = 512;

/// Describes a config of the layer; `None` if the config has no value there, or if its name is
/// beyond the limits.
pub(super) fn describe(name: &str, layer: Layer<'_>) -> Option<Described> {
    let name = intern(name)?;
    let synonyms = layer_synonyms(name, &[layer]);
    let kind = if synonyms.iter().all(is_public) { Kind::Text } else { Kind::Password };
    let strongest = synonyms.first()?;
    Some(Described {
        name,
        value: strongest.value.clone(),
        source: strongest.source,
        type_code: kind.type_code(),
        is_read_only: false,
        documentation: "Set in the cluster; it has no effect on this broker.",
        synonyms,
    })
}

/// A broker's unknown config may be a plugin's secret, so only numbers and flags are shown.
fn is_public(synonym: &Synonym) -> bool {
    let Synonym { name, value, source } = synonym;
    let fits = |kind: Kind| value.as_deref().is_some_and(|text| kind.check(text).is_ok());
    let is_topic_config = *source == ConfigSource::DynamicTopic;
    !is_secret(name) && (is_topic_config || fits(Kind::LONG) || fits(Kind::Boolean))
}

/// Returns a static copy of the name, which is made only once; `None` beyond the limits.
fn intern(name: &str) -> Option<&'static str> {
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
