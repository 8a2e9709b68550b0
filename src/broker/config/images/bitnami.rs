//! Bitnami's image: its variables for TLS and users, and the files that it looks for.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use super::{Image, MECHANISMS, Variable};
use crate::config::environment::BITNAMIS;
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

/// Names from before `KAFKA_CFG_`, and their settings.
const OLD_NAMES: [(&str, &str); 3] = [
    ("max.message.bytes", "message.max.bytes"),
    ("segment.bytes", "log.segment.bytes"),
    ("logs.dirs", "log.dirs"),
];

const MOUNTED: &str = "/bitnami/kafka/config";
const INSTALLED: &str = "/opt/bitnami/kafka/config";
const CLIENT_AUTH: &str = "ssl.client.auth";
const USER_DEFAULT: &str = "user";

/// The largest number of users. Each costs two key derivations at every start.
const USERS_MAX: usize = 1000;

/// A user that a new data directory begins with.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramUser {
    /// The one mechanism that the password is for.
    pub mechanism: Scram,
    /// The name.
    pub name: String,
    /// In clear text.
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

pub(super) fn apply(image: &mut Image<'_>) -> Vec<ScramUser> {
    let Some(origin) = first_variable(image) else { return Vec::new() };
    let mounted = mounted(image).join("server.properties");
    if mounted.is_file() {
        let why = format!(
            "Bitnami's image would obey {mounted:?} and no variable; give that file to --config, \
             and drop --kafka-env"
        );
        image.notes.refuse(&origin, why);
    }
    for (old, name) in OLD_NAMES {
        let is_free = image.setting(name).is_none_or(|setting| !setting.origin.is_kafka_variable());
        let is_old = |setting: &Given| {
            setting.name == old && setting.origin.is_kafka_variable() && !is_own(setting)
        };
        if is_free && let Some(at) = image.given.iter().position(is_old) {
            let Given { value, origin, .. } = image.given.remove(at);
            image.set(name, value, &origin);
        }
    }
    client_auth(image);
    if image.has_tls() {
        stores(image, &origin);
    }
    users(image, &origin)
}

/// The JAAS file that the image finds by itself.
pub(super) fn jaas_file(image: &mut Image<'_>) -> Option<Variable> {
    let origin = first_variable(image)?;
    let path = find(image, "kafka_jaas.conf");
    path.is_file().then(|| Variable { origin, value: path.display().to_string() })
}

/// A variable that shows that the environment was written for this image.
fn first_variable(image: &Image<'_>) -> Option<Origin> {
    let is_listed = |variable: &str| VARIABLES.contains(&variable);
    let is_bitnamis = |variable: &&String| {
        variable.starts_with(BITNAMIS)
            || is_listed(variable)
            || variable.strip_suffix("_FILE").is_some_and(is_listed)
    };
    let listeners = image
        .setting("listeners")
        .filter(|setting| is_own(setting))
        .map(|setting| setting.origin.clone());
    let any = image.sources.environment.keys().find(is_bitnamis).cloned().map(Origin::Variable);
    listeners.or(any)
}

/// A `KAFKA_CFG_*` variable about the listeners: no other image would start with those.
fn own_listeners(image: &Image<'_>) -> Option<Origin> {
    let mut all =
        image.given.iter().filter(|setting| listeners::NAMES.contains(&setting.name.as_str()));
    all.find(|setting| is_own(setting)).map(|setting| setting.origin.clone())
}

fn is_own(setting: &Given) -> bool {
    matches!(&setting.origin, Origin::Variable(name) if name.starts_with(BITNAMIS))
}

/// `KAFKA_CFG_*` beats what the image derives from its other variables.
fn set(image: &mut Image<'_>, name: &str, Variable { origin, value }: &Variable) {
    if image.given.iter().any(|setting| setting.name == name && is_own(setting)) {
        image.notes.ignored.push((origin.clone(), name.to_owned(), "KAFKA_CFG_* beats it"));
    } else {
        image.set(name, value.clone(), origin);
    }
}

fn mounted(image: &mut Image<'_>) -> PathBuf {
    image
        .variable("KAFKA_MOUNTED_CONF_DIR")
        .map_or(MOUNTED.into(), |variable| variable.value.into())
}

/// The image copies the mounted directory over the installed one.
fn find(image: &mut Image<'_>, name: &str) -> PathBuf {
    let mounted = mounted(image).join(name);
    let installed = Path::new(INSTALLED).join(name);
    if !mounted.exists() && installed.exists() { installed } else { mounted }
}

fn client_auth(image: &mut Image<'_>) {
    let names = image.listeners.iter().map(|(name, _)| name.as_str());
    let controllers = items(image.value("controller.listener.names").unwrap_or("CONTROLLER"));
    let listeners: Vec<_> = names.chain(controllers).map(str::to_uppercase).collect();
    for listener in listeners {
        let origin = Origin::Variable(format!("KAFKA_TLS_{listener}_CLIENT_AUTH"));
        let Some(at) = image.given.iter().position(|setting| setting.origin == origin) else {
            continue;
        };
        let value = image.given.remove(at).value;
        if !value.is_empty() {
            let name = format!("listener.name.{}.{CLIENT_AUTH}", listener.to_lowercase());
            set(image, &name, &Variable { origin, value });
        }
    }
    if let Some(variable) = image.variable("KAFKA_TLS_CLIENT_AUTH") {
        set(image, CLIENT_AUTH, &variable);
    }
    // Kafka's default is none, and this image's is required.
    let by_stores = ["KAFKA_CERTIFICATE_PASSWORD", "KAFKA_TLS_TYPE", "KAFKA_TLS_TRUSTSTORE_FILE"];
    let origin = own_listeners(image)
        .or_else(|| {
            by_stores.iter().find_map(|name| image.variable(name)).map(|variable| variable.origin)
        })
        .or_else(|| if image.has_key_store() { None } else { first_variable(image) });
    let has_ssl =
        image.listeners.iter().any(|(_, protocol)| protocol.has_tls && !protocol.has_sasl);
    if has_ssl && let Some(origin) = origin {
        image.set_default(CLIENT_AUTH, "required".to_owned(), &origin);
        let apaches = Origin::Variable("KAFKA_SSL_CLIENT_AUTH".to_owned());
        let mut all = image.given.iter().filter(|setting| setting.name == CLIENT_AUTH);
        if all.all(|setting| setting.origin == apaches && setting.value != "required") {
            let why = "Bitnami's image doesn't read it, and requires client certificates; write \
                       KAFKA_TLS_CLIENT_AUTH";
            image.notes.refuse(&apaches, why.to_owned());
        }
    }
}

fn stores(image: &mut Image<'_>, origin: &Origin) {
    let kind = image.variable("KAFKA_TLS_TYPE");
    let is_pem = kind.is_some_and(|variable| variable.value.eq_ignore_ascii_case("PEM"));
    let ending = if is_pem { "pem" } else { "jks" };
    let text = |path: PathBuf| path.display().to_string();
    let keys = find(image, &format!("certs/kafka.keystore.{ending}"));
    let has_keys =
        image.value("ssl.keystore.location").or(image.value("ssl.keystore.key")).is_some();
    if !has_keys && (keys.exists() || !image.has_key_store()) {
        image.set_default("ssl.keystore.location", text(keys), origin);
        if is_pem {
            let key = find(image, "certs/kafka.keystore.key");
            image.set_default("ssl.key.location", text(key), origin);
        }
    }
    let trusted = find(image, &format!("certs/kafka.truststore.{ending}"));
    match image.variable("KAFKA_TLS_TRUSTSTORE_FILE") {
        Some(variable) => set(image, "ssl.truststore.location", &variable),
        None if trusted.exists() && image.value("ssl.truststore.certificates").is_none() => {
            image.set_default("ssl.truststore.location", text(trusted), origin);
        }
        None => {}
    }
    let Some(Variable { origin, value }) = image.variable("KAFKA_CERTIFICATE_PASSWORD") else {
        return;
    };
    let names = ["ssl.key.password", "ssl.keystore.password", "ssl.truststore.password"];
    let Some(value) = escapes::read(names[0], &value, &origin, image.notes) else { return };
    let password = Variable { origin, value };
    // PEM files have no store passwords.
    let names = if is_pem { &names[..1] } else { &names[..] };
    for name in names {
        set(image, name, &password);
    }
}

/// Writes the login modules of PLAIN, and returns the users of SCRAM.
fn users(image: &mut Image<'_>, origin: &Origin) -> Vec<ScramUser> {
    let old = listed(image, "KAFKA_BROKER_USER", "KAFKA_BROKER_PASSWORD");
    let clients = listed(image, "KAFKA_CLIENT_USERS", "KAFKA_CLIENT_PASSWORDS");
    if let Some((old, new)) = old.as_ref().zip(clients.as_ref()) {
        image.notes.refuse(&old.origin, format!("{} is set too; keep one", new.origin));
    }
    let clients = clients.or(old);
    if image.listeners.iter().all(|(_, protocol)| !protocol.has_sasl) {
        if let Some(Users { origin, .. }) = &clients {
            let text = "it has no effect without a SASL_SSL or SASL_PLAINTEXT listener";
            image.notes.warn(origin, text.to_owned());
        }
        return Vec::new();
    }
    let broker = image.variable("KAFKA_INTER_BROKER_PASSWORD").map(|password| {
        let user = image.variable("KAFKA_INTER_BROKER_USER");
        let user = user.map_or(USER_DEFAULT.to_owned(), |variable| variable.value);
        Users { origin: password.origin, passwords: [(user, password.value)].into() }
    });
    if own_listeners(image).is_none() {
        for Users { origin, .. } in clients.iter().chain(&broker) {
            let why = "only Bitnami's image adds users by it, and no KAFKA_CFG_* variable names \
                       the listeners; remove it, or write KAFKA_CFG_LISTENERS";
            image.notes.refuse(origin, why.to_owned());
        }
        return Vec::new();
    }
    image.set_default(MECHANISMS, "PLAIN,SCRAM-SHA-256,SCRAM-SHA-512".to_owned(), origin);
    if jaas_file(image).is_none() {
        plain_modules(image, clients.as_ref(), broker.as_ref());
    }
    let mut all = Vec::<ScramUser>::new();
    for mechanism in Scram::ALL {
        let is_in = |name| {
            let mut names = items(image.value(name).unwrap_or_default());
            names.any(|mechanism_name| {
                Mechanism::named(mechanism_name) == Some(Mechanism::Scram(mechanism))
            })
        };
        let mut users = BTreeMap::new();
        if is_in(MECHANISMS)
            && let Some(clients) = &clients
        {
            users.extend(clients.passwords.clone());
        }
        if is_in("sasl.mechanism.inter.broker.protocol")
            && let Some(broker) = &broker
        {
            users.extend(broker.passwords.clone());
        }
        all.extend(users.into_iter().map(|(name, password)| ScramUser {
            mechanism,
            name,
            password,
        }));
    }
    if all.iter().any(|user| scram::USER_BYTES_MAX < user.name.len()) {
        let why = format!("a user's name has more than {} bytes", scram::USER_BYTES_MAX);
        image.notes.refuse(clients.or(broker).as_ref().map_or(origin, |users| &users.origin), why);
    }
    all
}

/// The brokers' own user gets in only on their listener.
fn plain_modules(image: &mut Image<'_>, clients: Option<&Users>, broker: Option<&Users>) {
    let internal = image.value("inter.broker.listener.name").unwrap_or("INTERNAL").to_uppercase();
    for (listener, mechanism, name) in image.without_module() {
        if mechanism != Mechanism::Plain {
            continue;
        }
        let mut users: Vec<_> = clients.into_iter().collect();
        if listener == internal {
            users.extend(broker);
        }
        let Some(first) = users.first() else { continue };
        let passwords = users.iter().flat_map(|users| &users.passwords);
        let options =
            passwords.map(|(user, password)| (format!("user_{user}"), password.clone())).collect();
        let module = Jaas { class: mechanism.login_module().to_owned(), options };
        image.set(&name, module.to_setting(), &first.origin);
    }
}

/// Two lists of one length. Older images have a default password, which is never taken here.
fn listed(image: &mut Image<'_>, users: &str, passwords: &str) -> Option<Users> {
    let words = |text: &str| {
        let words = text.split([',', ';', ' ', '\t', '\n']).filter(|word| !word.is_empty());
        words.map(str::to_owned).collect::<Vec<_>>()
    };
    let names = image.variable(users);
    let secrets = image.variable(passwords);
    let origin = names.as_ref().or(secrets.as_ref())?.origin.clone();
    let names = words(names.as_ref().map_or(USER_DEFAULT, |variable| &variable.value));
    let secrets = words(secrets.as_ref().map_or("", |variable| &variable.value));
    let has_sasl = image.listeners.iter().any(|(_, protocol)| protocol.has_sasl);
    if has_sasl && names.len() != secrets.len() {
        let why = format!(
            "{users} has {} entries and {passwords} has {}; commas, semicolons and blanks separate \
             them",
            names.len(),
            secrets.len()
        );
        image.notes.refuse(&origin, why);
    } else if USERS_MAX < names.len() {
        image.notes.refuse(&origin, format!("it has more than {USERS_MAX} users"));
    }
    Some(Users { origin, passwords: names.into_iter().zip(secrets).take(USERS_MAX).collect() })
}
