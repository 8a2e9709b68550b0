//! The name and password with which a broker logs in to other nodes of its cluster. The container
//! images keep them outside the settings, in a JAAS file or in variables.

use super::{Image, Variable, jaas_file};
use crate::config::cluster_settings::{
    CONTROLLER_MECHANISM, INTER_BROKER_LISTENER, INTER_BROKER_MECHANISM, INTER_BROKER_PROTOCOL,
};
use crate::config::{listeners, prefixed};
use crate::security::jaas::Jaas;
use crate::security::protocol::Mechanism;

/// The kind of node that a broker logs in to.
#[derive(Clone, Copy)]
struct Peer {
    /// The setting that selects the SASL mechanism.
    mechanism_setting: &'static str,
    /// The beginning of Bitnami's variables for the user and the password.
    variable_prefix: &'static str,
    /// The user in Bitnami's image if no variable names one.
    default_user: &'static str,
}

const BROKERS: Peer = Peer {
    mechanism_setting: INTER_BROKER_MECHANISM,
    variable_prefix: "KAFKA_INTER_BROKER",
    default_user: "user",
};

const CONTROLLERS: Peer = Peer {
    mechanism_setting: CONTROLLER_MECHANISM,
    variable_prefix: "KAFKA_CONTROLLER",
    default_user: "controller_user",
};

/// A login to a listener of other nodes.
struct Login {
    listener: String,
    mechanism: Mechanism,
    peer: Peer,
}

/// Whether the variable is one of Bitnami's for the login to controllers.
pub(super) fn reads(variable: &str) -> bool {
    ["KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD"].contains(&variable)
}

/// Completes each login's `sasl.jaas.config`, from the JAAS file or else from Bitnami's variables.
pub(super) fn apply(image: &mut Image<'_>, file: Option<&Variable>) {
    for login in logins(image) {
        let Login { listener, mechanism, .. } = &login;
        let name = prefixed::jaas_config_name(listener, *mechanism).to_lowercase();
        match file {
            Some(file) if image.setting(&name).is_none() => {
                jaas_file::apply_login(image, file, listener, *mechanism, &name);
            }
            _ => add_bitnami_credentials(image, &login, &name),
        }
    }
}

/// The logins that this broker needs: to other brokers and to controllers, where they use SASL.
fn logins(image: &Image<'_>) -> Vec<Login> {
    let mut logins = Vec::new();
    if let Some(listener) = inter_broker_listener(image) {
        logins.extend(login(image, listener, BROKERS));
    }
    logins.extend(login(image, listeners::controller_listener(image.given), CONTROLLERS));
    logins
}

fn inter_broker_listener(image: &Image<'_>) -> Option<String> {
    if let Some(name) = image.value(INTER_BROKER_LISTENER).or(image.value(INTER_BROKER_PROTOCOL)) {
        return Some(name.to_uppercase());
    }
    match image.listeners.as_slice() {
        [only_listener] => Some(only_listener.name.clone()),
        _ => None,
    }
}

/// The login to a listener; `None` if the listener has no SASL, or no mechanism is selected.
fn login(image: &Image<'_>, listener: String, peer: Peer) -> Option<Login> {
    let mechanism = Mechanism::named(image.value(peer.mechanism_setting)?)?;
    let protocol = listeners::protocol(image.given, &listener).ok()?;
    protocol.has_sasl.then_some(Login { listener, mechanism, peer })
}

/// Adds the user and the password from Bitnami's variables to the login module in `name`, unless
/// the module names a user. PLAIN's module may exist already, with the users that it lets in.
fn add_bitnami_credentials(image: &mut Image<'_>, login: &Login, name: &str) {
    let prefix = login.peer.variable_prefix;
    let Some(password) = image.variable(&format!("{prefix}_PASSWORD")) else { return };
    let user = match image.variable(&format!("{prefix}_USER")) {
        Some(variable) => variable.value,
        None => login.peer.default_user.to_owned(),
    };

    let mut module = match image.value(name).map(str::parse::<Jaas>) {
        None => Jaas { class: login.mechanism.login_module().to_owned(), ..Jaas::default() },
        Some(Ok(module)) if !module.options.contains_key("username") => module,
        Some(_) => return,
    };
    module.options.insert("username".to_owned(), user);
    module.options.insert("password".to_owned(), password.value);

    image.given.retain(|setting| !setting.name.eq_ignore_ascii_case(name));
    image.set(name, module.to_setting(), &password.origin);
}
