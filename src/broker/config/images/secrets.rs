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
    VARIABLES.iter().any(|entry| entry.0 == variable)
}

/// Where the scripts pass over a variable, another trust store counts in Kafka, and so it does
/// here.
pub(super) fn apply(image: &mut Image<'_>) {
    let advertised = image.plain_variable("KAFKA_ADVERTISED_LISTENERS");
    let is_used = advertised.is_some_and(|variable| variable.value.contains("SSL://"))
        || (image.has_tls() && !image.has_key_store());
    let client_auth = image.plain_variable("KAFKA_SSL_CLIENT_AUTH");
    let asks =
        client_auth.is_some_and(|variable| ["required", "requested"].contains(&&*variable.value));
    for (variable, name) in VARIABLES {
        let Some(Variable { origin, value }) = image.variable(variable) else { continue };
        if !is_used {
            pass_over(image, origin, name, "no advertised listener's name ends in SSL");
        } else if name.contains("truststore") && !asks {
            pass_over(image, origin, name, "KAFKA_SSL_CLIENT_AUTH asks for no certificates");
        } else if let Some(value) = value_of(image, name, &path(&value), &origin) {
            image
                .given
                .retain(|setting| setting.name != name || !setting.origin.is_kafka_variable());
            image.set(name, value, &origin);
        }
    }
}

fn pass_over(image: &mut Image<'_>, origin: Origin, name: &str, why: &'static str) {
    image.notes.ignored.push((origin, name.to_owned(), why));
}

fn value_of(image: &mut Image<'_>, name: &str, path: &Path, origin: &Origin) -> Option<String> {
    if name.ends_with(".location") {
        return Some(path.display().to_string());
    }
    let text = image.text_of(path, origin)?;
    escapes::read(name, &text, origin, image.notes)
}

/// The scripts put the directory before any name. Outside a container a full path is of more use.
fn path(name: &str) -> PathBuf {
    let inside = Path::new(DIRECTORY).join(name.trim_start_matches('/'));
    if name.starts_with('/') && !inside.exists() { name.into() } else { inside }
}
