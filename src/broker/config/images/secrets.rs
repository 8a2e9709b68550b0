//! Apache's and Confluent's images: variables that name files in `/etc/kafka/secrets`.

use std::path::{Path, PathBuf};

use super::{Image, Variable};
use crate::config::escapes;
use crate::config::source::Origin;

const DIRECTORY: &str = "/etc/kafka/secrets";

/// Each variable with its setting. A password is the text of the file, a location its path.
const VARIABLES: [(&str, &str); 5] = [
    ("KAFKA_SSL_KEYSTORE_FILENAME", "ssl.keystore.location"),
    ("KAFKA_SSL_KEYSTORE_CREDENTIALS", "ssl.keystore.password"),
    ("KAFKA_SSL_KEY_CREDENTIALS", "ssl.key.password"),
    ("KAFKA_SSL_TRUSTSTORE_FILENAME", "ssl.truststore.location"),
    ("KAFKA_SSL_TRUSTSTORE_CREDENTIALS", "ssl.truststore.password"),
];

pub(super) fn reads(variable: &str) -> bool {
    VARIABLES.iter().any(|(name, _)| *name == variable)
}

/// Turns the variables into settings, under the same conditions as the images' scripts. Where those
/// ignore a variable, Kafka uses another trust store, and this server has to use that one too.
pub(super) fn apply(image: &mut Image<'_>) {
    let advertised = image.plain_variable("KAFKA_ADVERTISED_LISTENERS");
    let advertises_ssl = advertised.is_some_and(|variable| variable.value.contains("SSL://"));
    let uses_stores = advertises_ssl || (image.has_tls() && !image.has_key_store());
    let client_auth = image.plain_variable("KAFKA_SSL_CLIENT_AUTH");
    let asks_for_certificates = client_auth
        .is_some_and(|variable| matches!(variable.value.as_str(), "required" | "requested"));

    for (variable, name) in VARIABLES {
        let Some(Variable { origin, value: file_name }) = image.variable(variable) else {
            continue;
        };
        if !uses_stores {
            image.notes.ignore(&origin, name, "no advertised listener's name ends in SSL");
        } else if name.contains("truststore") && !asks_for_certificates {
            image.notes.ignore(&origin, name, "KAFKA_SSL_CLIENT_AUTH asks for no certificates");
        } else if let Some(value) = setting_value(image, name, &secret_path(&file_name), &origin) {
            image
                .given
                .retain(|setting| !(setting.name == name && setting.origin.is_kafka_variable()));
            image.set(name, value, &origin);
        }
    }
}

/// The value of the setting `name`: the path for a location, and the file's text for a password.
fn setting_value(
    image: &mut Image<'_>,
    name: &str,
    path: &Path,
    origin: &Origin,
) -> Option<String> {
    if name.ends_with(".location") {
        return Some(path.display().to_string());
    }
    let text = image.read_file(path, origin)?;
    escapes::read(name, &text, origin, image.notes)
}

/// The scripts put the secrets directory before any name. If no such file exists, an absolute name
/// is used as it is, which helps outside a container.
fn secret_path(name: &str) -> PathBuf {
    let in_directory = Path::new(DIRECTORY).join(name.trim_start_matches('/'));
    if name.starts_with('/') && !in_directory.exists() { name.into() } else { in_directory }
}
