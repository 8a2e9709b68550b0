//! Imitates the start scripts of Kafka's container images. Beyond turning each variable into a
//! setting, those scripts name the cluster, find key stores and passwords, and add users.

mod bitnami;
mod jaas_file;
mod logins;
mod secrets;

use std::path::Path;

use super::listeners::ListenerProtocol;
use super::mode::Mode;
use super::source::{Given, Origin};
use super::value::items;
use super::{Notes, Sources, file, listeners, prefixed};
use crate::security::protocol::Mechanism;

pub use bitnami::ScramUser;

/// The setting with the cluster id for a new data directory.
pub(super) const CLUSTER_ID: &str = "uringlog.cluster.id";

/// The variables that may hold the cluster id, the strongest first.
const CLUSTER_ID_VARIABLES: [&str; 3] =
    ["CLUSTER_ID", "KAFKA_CLUSTER_ID", "KAFKA_KRAFT_CLUSTER_ID"];

const MECHANISMS: &str = "sasl.enabled.mechanisms";

/// The state of the imitated start script: the environment, and the settings that it edits.
struct Image<'a> {
    sources: &'a Sources,
    given: &'a mut Vec<Given>,
    notes: &'a mut Notes,
    /// The listeners that the server opens.
    listeners: Vec<ListenerProtocol>,
}

/// A variable that is set and not empty.
struct Variable {
    origin: Origin,
    value: String,
}

/// A mechanism that a listener offers, and for which it has no `sasl.jaas.config` yet.
struct MissingModule {
    listener: String,
    mechanism: Mechanism,
    /// The name of the missing setting.
    setting: String,
}

/// Whether this module reads the variable, so that its name doesn't stand for a setting.
pub(super) fn reads(variable: &str) -> bool {
    let is_read = |name: &str| {
        CLUSTER_ID_VARIABLES.contains(&name)
            || secrets::reads(name)
            || logins::reads(name)
            || bitnami::VARIABLES.contains(&name)
    };
    is_read(variable) || variable.strip_suffix("_FILE").is_some_and(is_read)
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
    if let Some(id) = CLUSTER_ID_VARIABLES.iter().find_map(|name| image.variable(name)) {
        image.set_default(CLUSTER_ID, id.value, &id.origin);
    }
    secrets::apply(&mut image);
    image.drop_unsupported_mechanisms();
    let users = bitnami::apply(&mut image);

    let jaas_path = bitnami::jaas_file(&mut image).or_else(|| jaas_file::named_in(sources));
    if let Some(path) = &jaas_path {
        jaas_file::apply(&mut image, path);
    }
    if Mode::of(image.given) == Mode::Cluster {
        logins::apply(&mut image, jaas_path.as_ref());
    }
    users
}

impl Image<'_> {
    /// Reads a variable. As in Bitnami's image, `NAME_FILE` may name a file with the value, and
    /// overrides `NAME`.
    fn variable(&mut self, name: &str) -> Option<Variable> {
        let Some(Variable { origin, value: path }) = self.plain_variable(&format!("{name}_FILE"))
        else {
            return self.plain_variable(name);
        };
        let value = self.read_file(Path::new(&path), &origin)?.trim().to_owned();
        (!value.is_empty()).then_some(Variable { origin, value })
    }

    /// Reads a variable without regard to `NAME_FILE`. A value that is no UTF-8 stops the start.
    fn plain_variable(&mut self, name: &str) -> Option<Variable> {
        let origin = Origin::Variable(name.to_owned());
        let Some(value) = self.sources.environment.get(name)?.to_str().map(str::trim) else {
            self.notes.refuse(&origin, "its value is not UTF-8".to_owned());
            return None;
        };
        (!value.is_empty()).then(|| Variable { origin, value: value.to_owned() })
    }

    /// Reads a file that the variable at `origin` names. A failure stops the start.
    fn read_file(&mut self, path: &Path, origin: &Origin) -> Option<String> {
        match file::read_text(path) {
            Ok(text) => Some(text),
            Err(error) => {
                self.notes.refuse(origin, format!("can't read {path:?}: {error}"));
                None
            }
        }
    }

    fn setting(&self, name: &str) -> Option<&Given> {
        self.given.iter().rfind(|setting| setting.name.eq_ignore_ascii_case(name))
    }

    fn value(&self, name: &str) -> Option<&str> {
        self.setting(name).map(|setting| setting.value.as_str()).filter(|value| !value.is_empty())
    }

    /// Adds a setting. Like any variable, it replaces the configuration file's value.
    fn set(&mut self, name: &str, value: String, origin: &Origin) {
        self.given.retain(|setting| {
            let is_from_file = matches!(setting.origin, Origin::File { .. });
            !(is_from_file && setting.name == name)
        });
        let name = name.to_owned();
        let origin = origin.clone();
        self.given.insert(0, Given { name, value, origin, is_for_kafka: true });
    }

    fn set_default(&mut self, name: &str, value: String, origin: &Origin) {
        if self.setting(name).is_none() {
            self.set(name, value, origin);
        }
    }

    fn has_tls(&self) -> bool {
        self.listeners.iter().any(|listener| listener.protocol.has_tls)
    }

    fn has_sasl(&self) -> bool {
        self.listeners.iter().any(|listener| listener.protocol.has_sasl)
    }

    /// Whether a setting names a key store, for all listeners or for one.
    fn has_key_store(&self) -> bool {
        self.given.iter().any(|setting| {
            setting.name.ends_with("ssl.keystore.location")
                || setting.name.ends_with("ssl.keystore.key")
        })
    }

    /// The enabled mechanisms of the SASL listeners that have no login module yet.
    fn missing_modules(&self) -> Vec<MissingModule> {
        let mut missing = Vec::new();
        for ListenerProtocol { name: listener, protocol } in &self.listeners {
            if !protocol.has_sasl {
                continue;
            }
            let listener_mechanisms = self.value(&format!("listener.name.{listener}.{MECHANISMS}"));
            let mechanisms = listener_mechanisms.or(self.value(MECHANISMS)).unwrap_or_default();
            for mechanism in items(mechanisms).filter_map(Mechanism::named) {
                let name = prefixed::jaas_config_name(listener, mechanism);
                if self.setting(&name).is_none() {
                    let setting = name.to_lowercase();
                    missing.push(MissingModule { listener: listener.clone(), mechanism, setting });
                }
            }
        }
        missing
    }

    /// Removes the mechanisms that this server can't offer from Kafka's variables, with a warning.
    ///
    /// Compose files for tests enable every mechanism. With fewer mechanisms fewer clients get in,
    /// so it is safe to serve the remaining ones.
    fn drop_unsupported_mechanisms(&mut self) {
        let has_jwks = self.given.iter().any(|setting| setting.name.ends_with("jwks.endpoint.url"));
        let reason_to_drop = |mechanism: &str| match mechanism {
            "GSSAPI" => Some("there is no Kerberos"),
            "OAUTHBEARER" if !has_jwks => {
                Some("unsigned tokens are never taken; set sasl.oauthbearer.jwks.endpoint.url")
            }
            _ => None,
        };

        for Given { name, value, origin, .. } in self.given.iter_mut() {
            if prefixed::base_name(name) != MECHANISMS || !origin.is_kafka_variable() {
                continue;
            }
            let supported: Vec<&str> =
                items(value).filter(|mechanism| reason_to_drop(mechanism).is_none()).collect();
            if supported.is_empty() {
                continue;
            }
            for mechanism in items(value) {
                if let Some(why) = reason_to_drop(mechanism) {
                    self.notes.warn(origin, format!("{mechanism} is not offered: {why}"));
                }
            }
            *value = supported.join(",");
        }
    }
}
