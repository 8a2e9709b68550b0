//! Bitnami's image: its variables for TLS and users, and the files that it looks for.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::{Image, MECHANISMS, MissingModule, Variable};
use crate::config::environment::BITNAMI_PREFIX;
use crate::config::source::{Given, Origin};
use crate::config::value::items;
use crate::config::{escapes, listeners};
use crate::security::jaas::Jaas;
use crate::security::protocol::Mechanism;
use crate::security::scram::{self, Scram};

/// The variables that no other image has.
pub(super) const VARIABLES: [&str; 11] = [
    "KAFKA_CLIENT_USERS",
    "KAFKA_CLIENT_PASSWORDS",
    "KAFKA_BROKER_USER",
    "KAFKA_BROKER_PASSWORD",
    "KAFKA_INTER_BROKER_USER",
    "KAFKA_INTER_BROKER_PASSWORD",
    "KAFKA_CERTIFICATE_PASSWORD",
    "KAFKA_TLS_TYPE",
    "KAFKA_TLS_CLIENT_AUTH",
    "KAFKA_TLS_TRUSTSTORE_FILE",
    "KAFKA_MOUNTED_CONF_DIR",
];

/// The names that the image had before the prefix `KAFKA_CFG_`, each with the setting that it
/// means.
const OLD_NAMES: [(&str, &str); 3] = [
    ("max.message.bytes", "message.max.bytes"),
    ("segment.bytes", "log.segment.bytes"),
    ("logs.dirs", "log.dirs"),
];

const MOUNTED: &str = "/bitnami/kafka/config";
const INSTALLED: &str = "/opt/bitnami/kafka/config";
const CLIENT_AUTH: &str = "ssl.client.auth";
const USER_DEFAULT: &str = "user";

/// The number of users is limited, because each costs two key derivations at every start.
const USERS_MAX: usize = 1000;

/// A user that a new data directory begins with.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramUser {
    /// The one mechanism that the password is for.
    pub mechanism: Scram,
    /// The user's name.
    pub name: String,
    /// The password in clear text.
    pub password: String,
}

impl fmt::Debug for ScramUser {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} by {}", self.name, Mechanism::Scram(self.mechanism).name())
    }
}

/// Passwords by user, and the variable that has them.
struct Users {
    origin: Origin,
    passwords: BTreeMap<String, String>,
}

/// Adds the settings that Bitnami's script would write, and returns the users that it would create.
pub(super) fn apply(image: &mut Image<'_>) -> Vec<ScramUser> {
    let Some(origin) = bitnami_variable(image) else { return Vec::new() };
    let mounted = mounted_directory(image).join("server.properties");
    if mounted.is_file() {
        let why = format!(
            "Bitnami's image would obey {mounted:?} and no variable; give that file to --config, \
             and drop --kafka-env"
        );
        image.notes.refuse(&origin, why);
    }

    rename_old_variables(image);
    apply_client_auth(image);
    require_client_auth_by_default(image);
    if image.has_tls() {
        apply_stores(image, &origin);
    }
    apply_users(image, &origin)
}

/// Gives each variable of [`OLD_NAMES`] its setting's name, unless a variable has that name too.
fn rename_old_variables(image: &mut Image<'_>) {
    for (old_name, name) in OLD_NAMES {
        if image.setting(name).is_some_and(|setting| setting.origin.is_kafka_variable()) {
            continue;
        }
        let position = image.given.iter().position(|setting| {
            setting.name == old_name
                && setting.origin.is_kafka_variable()
                && !has_bitnami_prefix(setting)
        });
        if let Some(position) = position {
            let Given { value, origin, .. } = image.given.remove(position);
            image.set(name, value, &origin);
        }
    }
}

/// The JAAS file that the image finds by itself.
pub(super) fn jaas_file(image: &mut Image<'_>) -> Option<Variable> {
    let origin = bitnami_variable(image)?;
    let path = find_file(image, "kafka_jaas.conf");
    path.is_file().then(|| Variable { origin, value: path.display().to_string() })
}

/// A variable that shows that the environment was written for this image, if there is one.
fn bitnami_variable(image: &Image<'_>) -> Option<Origin> {
    if let Some(listeners) = image.setting("listeners")
        && has_bitnami_prefix(listeners)
    {
        return Some(listeners.origin.clone());
    }
    let is_listed = |name: &str| VARIABLES.contains(&name);
    let variable = image.sources.environment.keys().find(|name| {
        name.starts_with(BITNAMI_PREFIX)
            || is_listed(name)
            || name.strip_suffix("_FILE").is_some_and(is_listed)
    })?;
    Some(Origin::Variable(variable.clone()))
}

/// The first `KAFKA_CFG_*` variable that defines listeners. No other image would start with it.
fn listener_variable(image: &Image<'_>) -> Option<Origin> {
    let setting = image.given.iter().find(|setting| {
        listeners::NAMES.contains(&setting.name.as_str()) && has_bitnami_prefix(setting)
    })?;
    Some(setting.origin.clone())
}

fn has_bitnami_prefix(setting: &Given) -> bool {
    matches!(&setting.origin, Origin::Variable(name) if name.starts_with(BITNAMI_PREFIX))
}

/// Adds a setting that the image derives from a variable, unless `KAFKA_CFG_*` gives that setting.
fn set_derived(image: &mut Image<'_>, name: &str, variable: &Variable) {
    if image.given.iter().any(|setting| setting.name == name && has_bitnami_prefix(setting)) {
        image.notes.ignore(&variable.origin, name, "KAFKA_CFG_* beats it");
    } else {
        image.set(name, variable.value.clone(), &variable.origin);
    }
}

fn mounted_directory(image: &mut Image<'_>) -> PathBuf {
    match image.variable("KAFKA_MOUNTED_CONF_DIR") {
        Some(variable) => variable.value.into(),
        None => MOUNTED.into(),
    }
}

/// The path of a file in the configuration directory. A mounted file is preferred, because the
/// image copies the mounted directory over the installed one.
fn find_file(image: &mut Image<'_>, name: &str) -> PathBuf {
    let mounted = mounted_directory(image).join(name);
    let installed = Path::new(INSTALLED).join(name);
    if !mounted.exists() && installed.exists() { installed } else { mounted }
}

/// Turns `KAFKA_TLS_[LISTENER_]CLIENT_AUTH` into `ssl.client.auth`.
fn apply_client_auth(image: &mut Image<'_>) {
    let opened_names = image.listeners.iter().map(|listener| listener.name.as_str());
    let controller_names = items(image.value("controller.listener.names").unwrap_or("CONTROLLER"));
    let listener_names: Vec<String> =
        opened_names.chain(controller_names).map(str::to_uppercase).collect();
    for listener in listener_names {
        // Such a variable was read as an ordinary setting, which is replaced here.
        let origin = Origin::Variable(format!("KAFKA_TLS_{listener}_CLIENT_AUTH"));
        let Some(position) = image.given.iter().position(|setting| setting.origin == origin) else {
            continue;
        };
        let value = image.given.remove(position).value;
        if !value.is_empty() {
            let name = format!("listener.name.{}.{CLIENT_AUTH}", listener.to_lowercase());
            set_derived(image, &name, &Variable { origin, value });
        }
    }

    if let Some(variable) = image.variable("KAFKA_TLS_CLIENT_AUTH") {
        set_derived(image, CLIENT_AUTH, &variable);
    }
}

/// Applies the image's default for `ssl.client.auth`, which is `required`. Kafka's is `none`.
fn require_client_auth_by_default(image: &mut Image<'_>) {
    let Some(origin) = tls_variable(image) else { return };
    let has_ssl_listener = image
        .listeners
        .iter()
        .any(|listener| listener.protocol.has_tls && !listener.protocol.has_sasl);
    if !has_ssl_listener {
        return;
    }
    image.set_default(CLIENT_AUTH, "required".to_owned(), &origin);

    let apache_variable = Origin::Variable("KAFKA_SSL_CLIENT_AUTH".to_owned());
    let is_weakened_only_by_apache_variable = image
        .given
        .iter()
        .filter(|setting| setting.name == CLIENT_AUTH)
        .all(|setting| setting.origin == apache_variable && setting.value != "required");
    if is_weakened_only_by_apache_variable {
        let why = "Bitnami's image doesn't read it, and requires client certificates; write \
                   KAFKA_TLS_CLIENT_AUTH";
        image.notes.refuse(&apache_variable, why.to_owned());
    }
}

/// A variable that shows that the TLS settings were written for this image, if there is one.
fn tls_variable(image: &mut Image<'_>) -> Option<Origin> {
    if let Some(origin) = listener_variable(image) {
        return Some(origin);
    }
    for name in ["KAFKA_CERTIFICATE_PASSWORD", "KAFKA_TLS_TYPE", "KAFKA_TLS_TRUSTSTORE_FILE"] {
        if let Some(variable) = image.variable(name) {
            return Some(variable.origin);
        }
    }
    if image.has_key_store() { None } else { bitnami_variable(image) }
}

/// Sets the key store and the trust store to the files that the image would find.
fn apply_stores(image: &mut Image<'_>, origin: &Origin) {
    let store_type = image.variable("KAFKA_TLS_TYPE");
    let is_pem = store_type.is_some_and(|variable| variable.value.eq_ignore_ascii_case("PEM"));
    let extension = if is_pem { "pem" } else { "jks" };

    let key_store = find_file(image, &format!("certs/kafka.keystore.{extension}"));
    let has_common_key_store =
        image.value("ssl.keystore.location").is_some() || image.value("ssl.keystore.key").is_some();
    if !has_common_key_store && (key_store.exists() || !image.has_key_store()) {
        image.set_default("ssl.keystore.location", key_store.display().to_string(), origin);
        if is_pem {
            let key = find_file(image, "certs/kafka.keystore.key");
            image.set_default("ssl.key.location", key.display().to_string(), origin);
        }
    }

    let trust_store = find_file(image, &format!("certs/kafka.truststore.{extension}"));
    if let Some(variable) = image.variable("KAFKA_TLS_TRUSTSTORE_FILE") {
        set_derived(image, "ssl.truststore.location", &variable);
    } else if trust_store.exists() && image.value("ssl.truststore.certificates").is_none() {
        image.set_default("ssl.truststore.location", trust_store.display().to_string(), origin);
    }

    let Some(password) = certificate_password(image) else { return };
    set_derived(image, "ssl.key.password", &password);
    if !is_pem {
        set_derived(image, "ssl.keystore.password", &password);
        set_derived(image, "ssl.truststore.password", &password);
    }
}

/// The one password that the image uses for the key and for both stores.
fn certificate_password(image: &mut Image<'_>) -> Option<Variable> {
    let Variable { origin, value } = image.variable("KAFKA_CERTIFICATE_PASSWORD")?;
    let value = escapes::read("ssl.key.password", &value, &origin, image.notes)?;
    Some(Variable { origin, value })
}

/// Writes the login modules of PLAIN, and returns the users of SCRAM.
fn apply_users(image: &mut Image<'_>, origin: &Origin) -> Vec<ScramUser> {
    let clients = client_users(image);
    if !image.has_sasl() {
        if let Some(clients) = &clients {
            let text = "it has no effect without a SASL_SSL or SASL_PLAINTEXT listener";
            image.notes.warn(&clients.origin, text.to_owned());
        }
        return Vec::new();
    }

    let broker = inter_broker_user(image);
    if listener_variable(image).is_none() {
        for users in clients.iter().chain(&broker) {
            let why = "only Bitnami's image adds users by it, and no KAFKA_CFG_* variable names \
                       the listeners; remove it, or write KAFKA_CFG_LISTENERS";
            image.notes.refuse(&users.origin, why.to_owned());
        }
        return Vec::new();
    }

    image.set_default(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(), origin);
    if jaas_file(image).is_none() {
        add_plain_modules(image, clients.as_ref(), broker.as_ref());
    }

    let scram_users = scram_users(image, clients.as_ref(), broker.as_ref());
    if scram_users.iter().any(|user| user.name.len() > scram::USER_BYTES_MAX) {
        let why = format!("a user's name has more than {} bytes", scram::USER_BYTES_MAX);
        let first_users = clients.or(broker);
        let origin = first_users.as_ref().map_or(origin, |users| &users.origin);
        image.notes.refuse(origin, why);
    }
    scram_users
}

/// The users for clients, from the variables' current names or from their old ones.
fn client_users(image: &mut Image<'_>) -> Option<Users> {
    let by_old_names = read_user_lists(image, "KAFKA_BROKER_USER", "KAFKA_BROKER_PASSWORD");
    let by_new_names = read_user_lists(image, "KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS");
    if let Some(old) = &by_old_names
        && let Some(new) = &by_new_names
    {
        image.notes.refuse(&old.origin, format!("{} is set too; keep one", new.origin));
    }
    by_new_names.or(by_old_names)
}

/// The one user as which brokers log in to each other.
fn inter_broker_user(image: &mut Image<'_>) -> Option<Users> {
    let password = image.variable("KAFKA_INTER_BROKER_PASSWORD")?;
    let name = match image.variable("KAFKA_INTER_BROKER_USER") {
        Some(variable) => variable.value,
        None => USER_DEFAULT.to_owned(),
    };
    Some(Users { origin: password.origin, passwords: BTreeMap::from([(name, password.value)]) })
}

/// The clients' users for each enabled SCRAM mechanism, and the brokers' user for their mechanism.
fn scram_users(
    image: &Image<'_>,
    clients: Option<&Users>,
    broker: Option<&Users>,
) -> Vec<ScramUser> {
    let mut users = Vec::new();
    for mechanism in Scram::ALL {
        let is_listed_in = |setting| {
            let mut names = items(image.value(setting).unwrap_or_default());
            names.any(|name| Mechanism::named(name) == Some(Mechanism::Scram(mechanism)))
        };
        let mut passwords = BTreeMap::new();
        if let Some(clients) = clients
            && is_listed_in(MECHANISMS)
        {
            passwords.extend(clients.passwords.clone());
        }
        if let Some(broker) = broker
            && is_listed_in("sasl.mechanism.inter.broker.protocol")
        {
            passwords.extend(broker.passwords.clone());
        }
        for (name, password) in passwords {
            users.push(ScramUser { mechanism, name, password });
        }
    }
    users
}

/// Adds a login module with the users to each listener that offers PLAIN and has no module. The
/// brokers' user is added only to the inter-broker listener.
fn add_plain_modules(image: &mut Image<'_>, clients: Option<&Users>, broker: Option<&Users>) {
    let inter_broker_listener =
        image.value("inter.broker.listener.name").unwrap_or("INTERNAL").to_uppercase();
    for MissingModule { listener, mechanism, setting } in image.missing_modules() {
        if mechanism != Mechanism::Plain {
            continue;
        }
        let mut admitted: Vec<&Users> = clients.into_iter().collect();
        if listener == inter_broker_listener {
            admitted.extend(broker);
        }
        let Some(first) = admitted.first() else { continue };

        let options = admitted
            .iter()
            .flat_map(|users| &users.passwords)
            .map(|(name, password)| (format!("user_{name}"), password.clone()))
            .collect();
        let module = Jaas { class: mechanism.login_module().to_owned(), options };
        image.set(&setting, module.to_setting(), &first.origin);
    }
}

/// Reads a variable with names and a variable with as many passwords. Older images have a default
/// password, which this server never uses.
fn read_user_lists(
    image: &mut Image<'_>,
    names_variable: &str,
    passwords_variable: &str,
) -> Option<Users> {
    let names = image.variable(names_variable);
    let passwords = image.variable(passwords_variable);
    let origin = names.as_ref().or(passwords.as_ref())?.origin.clone();
    let names = split_words(names.as_ref().map_or(USER_DEFAULT, |variable| &variable.value));
    let passwords = split_words(passwords.as_ref().map_or("", |variable| &variable.value));

    if image.has_sasl() && names.len() != passwords.len() {
        let why = format!(
            "{names_variable} has {} entries and {passwords_variable} has {}; commas, semicolons \
             and blanks separate them",
            names.len(),
            passwords.len()
        );
        image.notes.refuse(&origin, why);
    } else if names.len() > USERS_MAX {
        image.notes.refuse(&origin, format!("it has more than {USERS_MAX} users"));
    }
    Some(Users { origin, passwords: names.into_iter().zip(passwords).take(USERS_MAX).collect() })
}

fn split_words(text: &str) -> Vec<String> {
    let words = text.split([',', ';', ' ', '\t', '\n']).filter(|word| !word.is_empty());
    words.map(str::to_owned).collect()
}
