//! What the start scripts of Kafka's container images do beyond turning a variable into a setting:
//! they name the cluster, find key stores and passwords, and add users.

mod bitnami;
mod jaas_file;
mod logins;
mod secrets;

use std::path::Path;

use super::mode::Mode;
use super::source::{Given, Origin};
use super::value::items;
use super::{Notes, Sources, file, listeners, prefixed};
use crate::security::protocol::{Mechanism, SecurityProtocol};

pub use bitnami::ScramUser;

/// The id of a new data directory.
pub(super) const CLUSTER_ID: &str = "uringlog.cluster.id";

/// The variables that can name the cluster, the strongest first.
const CLUSTER_ID_VARIABLES: [&str; 3] =
    ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

const MECHANISMS: &str = "sasl.enabled.mechanisms";

/// The settings while the variables of the scripts are applied to them.
struct Image<'a> {
    sources: &'a Sources,
    given: &'a mut Vec<Given>,
    notes: &'a mut Notes,
    /// The name and protocol of each listener that is opened.
    listeners: Vec<(String, SecurityProtocol)>,
}

/// A variable that is set and not empty.
struct Variable {
    origin: Origin,
    value: String,
}

/// Whether the variable is read here, and is no setting by its own name.
pub(super) fn reads(variable: &str) -> bool {
    let direct = variable.strip_suffix("_FILE").unwrap_or(variable);
    [variable, direct].iter().any(|candidate| {
        CLUSTER_ID_VARIABLES.contains(candidate)
            || secrets::reads(candidate)
            || logins::reads(candidate)
            || bitnami::VARIABLES.contains(candidate)
    })
}

/// Adds the settings that the scripts would write, and returns the users that they would create.
pub(super) fn apply(
    sources: &Sources,
    given: &mut Vec<Given>,
    notes: &mut Notes,
) -> Vec<ScramUser> {
    if !sources.reads_kafka_variables {
        return Vec::new();
    }
    let listeners = listeners::protocols(given);
    let mut image = Image { sources, given, notes, listeners };
    if let Some(id) = CLUSTER_ID_VARIABLES.iter().find_map(|variable| image.variable(variable)) {
        image.set_default(CLUSTER_ID, id.value, &id.origin);
    }
    secrets::apply(&mut image);
    image.leave_out_mechanisms();
    let users = bitnami::apply(&mut image);
    let path = bitnami::jaas_file(&mut image).or_else(|| jaas_file::named_in(sources));
    if let Some(path) = &path {
        jaas_file::apply(&mut image, path);
    }
    if Mode::of(image.given) == Mode::Cluster {
        logins::apply(&mut image, path.as_ref());
    }
    users
}

impl Image<'_> {
    /// Reads the variable `NAME`. As in Bitnami's image, `NAME_FILE` may name a file with the
    /// value, and overrides `NAME`.
    fn variable(&mut self, name: &str) -> Option<Variable> {
        match self.plain_variable(&format!("{name}_FILE")) {
            Some(Variable { origin, value }) => {
                let value = self.text_of(Path::new(&value), &origin)?.trim().to_owned();
                (!value.is_empty()).then_some(Variable { origin, value })
            }
            None => self.plain_variable(name),
        }
    }

    fn plain_variable(&mut self, name: &str) -> Option<Variable> {
        let origin = Origin::Variable(name.to_owned());
        let Some(value) = self.sources.environment.get(name)?.to_str().map(str::trim) else {
            self.notes.refuse(&origin, "its value is not UTF-8".to_owned());
            return None;
        };
        (!value.is_empty()).then(|| Variable { origin, value: value.to_owned() })
    }

    /// A file that can't be read stops the start.
    fn text_of(&mut self, path: &Path, origin: &Origin) -> Option<String> {
        let refuse = |error| self.notes.refuse(origin, format!("can't read {path:?}: {error}"));
        file::text(path).map_err(refuse).ok()
    }

    fn setting(&self, name: &str) -> Option<&Given> {
        self.given.iter().rfind(|setting| setting.name.eq_ignore_ascii_case(name))
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.setting(name).map(|setting| setting.value.as_str()).filter(|text| !text.is_empty())
    }

    /// Sets a value that overrides the configuration file, as a variable does.
    fn set(&mut self, name: &str, value: String, origin: &Origin) {
        self.given.retain(|setting| {
            setting.name != name || !matches!(setting.origin, Origin::File { .. })
        });
        let name = name.to_owned();
        let origin = origin.clone();
        self.given.insert(0, Given { name, value, origin, is_kafkas: true });
    }

    fn set_default(&mut self, name: &str, value: String, origin: &Origin) {
        if self.setting(name).is_none() {
            self.set(name, value, origin);
        }
    }

    fn has_tls(&self) -> bool {
        self.listeners.iter().any(|(_, protocol)| protocol.has_tls)
    }

    /// Whether a setting names a key store, of all listeners or of one.
    fn has_key_store(&self) -> bool {
        let ends = ["ssl.keystore.location", "ssl.keystore.key"];
        self.given.iter().any(|setting| ends.iter().any(|end| setting.name.ends_with(end)))
    }

    /// Each mechanism of a listener that has no `sasl.jaas.config` yet: the listener, the mechanism
    /// and the name of that setting.
    fn without_module(&self) -> Vec<(String, Mechanism, String)> {
        let mut found = Vec::new();
        for (listener, _) in self.listeners.iter().filter(|(_, protocol)| protocol.has_sasl) {
            let own = self.value(&format!("listener.name.{listener}.{MECHANISMS}"));
            let enabled = items(own.or(self.value(MECHANISMS)).unwrap_or_default());
            for mechanism in enabled.filter_map(Mechanism::named) {
                let name =
                    format!("listener.name.{listener}.{}.sasl.jaas.config", mechanism.name());
                if self.setting(&name).is_none() {
                    found.push((listener.clone(), mechanism, name.to_lowercase()));
                }
            }
        }
        found
    }

    /// Removes the unsupported SASL mechanisms from Kafka's variables, with a warning. Compose
    /// files for tests often enable every mechanism. Removing one only lets fewer clients in, so
    /// the server can safely start with the others.
    fn leave_out_mechanisms(&mut self) {
        let has_keys = self.given.iter().any(|setting| setting.name.ends_with("jwks.endpoint.url"));
        let lack = |name: &str| match name {
            "GSSAPI" => Some("there is no Kerberos"),
            "OAUTHBEARER" if !has_keys => {
                Some("unsigned tokens are never taken; set sasl.oauthbearer.jwks.endpoint.url")
            }
            _ => None,
        };
        for Given { name, value, origin, .. } in self.given.iter_mut() {
            let base = prefixed::split(name).map_or(name.as_str(), |parts| parts.base);
            if base != MECHANISMS || !origin.is_kafka_variable() {
                continue;
            }
            let kept: Vec<_> = items(value).filter(|mechanism| lack(mechanism).is_none()).collect();
            if kept.is_empty() {
                continue;
            }
            for mechanism in items(value) {
                if let Some(why) = lack(mechanism) {
                    self.notes.warn(origin, format!("{mechanism} is not offered: {why}"));
                }
            }
            *value = kept.join(",");
        }
    }
}
