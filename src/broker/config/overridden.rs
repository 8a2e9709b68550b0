//! Names the settings of the file and the command line that values from run time override.

use super::topic_settings::TOPIC;
use super::{ServerConfig, topic};

impl ServerConfig {
    /// A line for each given setting that has another value in `changed`, which is the result of
    /// [`ServerConfig::changed`].
    pub(crate) fn overridden_in(&self, changed: &ServerConfig) -> Vec<String> {
        let mut lines = Vec::new();
        for (&name, value) in &self.given {
            if !self.is_explicit(name) {
                continue;
            }
            let Some(stronger) = self.overriding_name(name, changed) else { continue };
            let resource = if changed.layers.this_broker.contains_key(stronger) {
                format!("broker/{}", self.node_id)
            } else {
                "brokers".to_owned()
            };
            lines.push(format!(
                "{}: {name}={} is overridden by {stronger}={}, which was set at run time; to \
                 remove that value, run: uringlog config unset {resource} {stronger}",
                value.origin,
                value.shown(name),
                changed.given[stronger].shown(stronger)
            ));
        }
        lines
    }

    /// The setting that overrides `name`. It is `name` itself or its strongest synonym.
    fn overriding_name(&self, name: &'static str, changed: &ServerConfig) -> Option<&'static str> {
        let of_topic = TOPIC
            .iter()
            .find(|setting| setting.synonyms.iter().any(|synonym| synonym.name == name));
        let Some(of_topic) = of_topic else {
            return (self.given[name].text != changed.given[name].text).then_some(name);
        };
        let value_in = |config| topic::server_value(config, of_topic.name);
        let mut synonyms = of_topic.synonyms.iter().map(|synonym| synonym.name);
        if value_in(self) == value_in(changed) {
            return None;
        }
        synonyms.find(|synonym| changed.given.contains_key(synonym))
    }
}
