//! A cluster member's own name and password, where the images keep them outside the settings.

use super::{Image, Variable, jaas_file};
use crate::config::cluster_settings::{
    CONTROLLER_MECHANISM, INTER_BROKER_LISTENER, INTER_BROKER_MECHANISM, INTER_BROKER_PROTOCOL,
};
use crate::config::listeners;
use crate::security::jaas::Jaas;
use crate::security::protocol::Mechanism;

/// A login to a listener of other nodes.
struct Login {
    listener: String,
    mechanism: Mechanism,
    /// The prefix of Bitnami's variables for this login, and Bitnami's default user.
    bitnami: (&'static str, &'static str),
}

/// Whether the variable is one of Bitnami's for the login to controllers.
pub(super) fn reads(variable: &str) -> bool {
    ["KAFKA_CONTROLLER_USER", "KAFKA_CONTROLLER_PASSWORD"].contains(&variable)
}

/// Completes each login's `sasl.jaas.config`, from the JAAS file or else from Bitnami's variables.
pub(super) fn apply(image: &mut Image<'_>, file: Option<&Variable>) {
    for login in logins(image) {
        let Login { listener, mechanism, .. } = &login;
        let name = format!("listener.name.{listener}.{}.sasl.jaas.config", mechanism.name());
        let name = name.to_lowercase();
        match file {
            Some(file) if image.setting(&name).is_none() => {
                jaas_file::apply_login(image, file, listener, *mechanism, &name);
            }
            _ => add_bitnamis(image, &login, &name),
        }
    }
}

fn logins(image: &Image<'_>) -> Vec<Login> {
    let named = image.value(INTER_BROKER_LISTENER).or(image.value(INTER_BROKER_PROTOCOL));
    let only = if let [(name, _)] = &image.listeners[..] { Some(name) } else { None };
    let of_brokers = named.map(str::to_uppercase).or(only.cloned());
    let of_controllers = Some(listeners::of_controllers(image.given));
    let login = |listener: Option<String>, setting: &str, bitnami| {
        let has_sasl = |name: &String| {
            listeners::protocol(image.given, name).is_ok_and(|protocol| protocol.has_sasl)
        };
        let mechanism = Mechanism::named(image.value(setting)?)?;
        Some(Login { listener: listener.filter(has_sasl)?, mechanism, bitnami })
    };
    let both = [
        login(of_brokers, INTER_BROKER_MECHANISM, ("KAFKA_INTER_BROKER", "user")),
        login(of_controllers, CONTROLLER_MECHANISM, ("KAFKA_CONTROLLER", "controller_user")),
    ];
    both.into_iter().flatten().collect()
}

/// PLAIN's module may be there already, with the users that it lets in.
fn add_bitnamis(image: &mut Image<'_>, login: &Login, name: &str) {
    let (start, user_default) = login.bitnami;
    let Some(password) = image.variable(&format!("{start}_PASSWORD")) else { return };
    let user = image.variable(&format!("{start}_USER"));
    let new = Jaas { class: login.mechanism.login_module().to_owned(), ..Jaas::default() };
    let module = image.value(name).map_or(Ok(new), str::parse::<Jaas>);
    let Some(mut module) = module.ok().filter(|module| !module.options.contains_key("username"))
    else {
        return;
    };
    let user = user.map_or(user_default.to_owned(), |variable| variable.value);
    module.options.extend([("username".to_owned(), user), ("password".to_owned(), password.value)]);
    image.given.retain(|setting| !setting.name.eq_ignore_ascii_case(name));
    image.set(name, module.to_setting(), &password.origin);
}
