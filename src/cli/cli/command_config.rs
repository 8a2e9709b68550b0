//! `--command-config`: the file that Kafka's tools and kcat take their security from.

use std::collections::BTreeMap;
use std::path::Path;

use super::args::Bootstrap;
use super::output::say;
use crate::client::{ClientError, ClientOptions, Security};
use crate::config::{ADDRESS_DEFAULT, Providers, read_client_properties};
use crate::security::tls::TlsSettings;

/// Secrets that the file may leave to the environment.
pub(super) const VARIABLES: [(&str, &str); 2] = [
    ("sasl.password", "URINGLOG_SASL_PASSWORD"),
    ("ssl.key.password", "URINGLOG_SSL_KEY_PASSWORD"),
];

/// Reads the settings for a connection to `bootstrap` from the file at `path`.
pub(super) fn read(path: &Path, bootstrap: &str) -> Result<(ClientOptions, Security), ClientError> {
    let properties = properties(path)?;
    if bootstrap == ADDRESS_DEFAULT
        && properties.get("bootstrap.servers").is_some_and(|servers| servers != bootstrap)
    {
        say(&format!(
            "bootstrap.servers is not read: asking {bootstrap}; --bootstrap names another"
        ));
    }
    settings(properties).map_err(|why| refusal(path, &why))
}

/// Interprets a client's properties, and reads the files that they name.
pub(super) fn settings(
    mut properties: BTreeMap<String, String>,
) -> Result<(ClientOptions, Security), String> {
    let mut options = ClientOptions::default();
    if let Some(id) = properties.remove("client.id") {
        if i16::try_from(id.len()).is_err() {
            return Err(format!("client.id has more than {} bytes", i16::MAX));
        }
        options.connection.client_id = id;
    }
    let security = Security::from_properties(&properties).map_err(|error| error.to_string())?;
    Ok((options, security))
}

/// Reads only the `ssl.*` settings, for a connection to an HTTPS port.
pub(super) fn tls(server: &Bootstrap) -> Result<Box<TlsSettings>, ClientError> {
    let properties = match (&server.command_config, &server.loaded) {
        (Some(path), _) => properties(path)?,
        (None, Some(profile)) => profile.resolved().map_err(ClientError::Argument)?,
        (None, None) => BTreeMap::new(),
    };
    Ok(Box::new(TlsSettings::read(|name| properties.get(name).map(String::as_str))))
}

fn refusal(path: &Path, why: &str) -> ClientError {
    ClientError::Argument(format!("--command-config {path:?}: {why}"))
}

fn properties(path: &Path) -> Result<BTreeMap<String, String>, ClientError> {
    let fault = |why: String| refusal(path, &why);
    let mut properties = read_client_properties(path).map_err(|error| fault(error.to_string()))?;
    // A pipe is empty when it is read a second time. Without settings, the client would connect in
    // plain text.
    if properties.is_empty() && !path.is_file() && path != "/dev/null" {
        return Err(fault("it is empty; a pipe can be read only once".to_owned()));
    }
    fill_placeholders(&mut properties).map_err(fault)?;
    for (name, variable) in VARIABLES {
        if properties.contains_key("security.protocol")
            && let Ok(value) = std::env::var(variable)
        {
            properties.entry(name.to_owned()).or_insert(value);
        }
    }
    Ok(properties)
}

/// Fills the placeholders in the security settings. Other settings are left alone, because the file
/// may belong to an application that has placeholders of its own.
pub(super) fn fill_placeholders(properties: &mut BTreeMap<String, String>) -> Result<(), String> {
    let environment: BTreeMap<_, _> = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value)))
        .collect();
    let original = properties.clone();
    let entries = original.iter().map(|(name, value)| (name.as_str(), value.as_str()));
    let providers = Providers::new(entries, &environment);
    let is_read = |name: &str| {
        ["ssl.", "sasl.", "security.", "https."].iter().any(|prefix| name.starts_with(prefix))
    };
    for (name, value) in properties.iter_mut().filter(|(name, _)| is_read(name)) {
        if let Some(filled) = providers.resolve(value).map_err(|why| format!("{name}: {why}"))? {
            *value = filled;
        }
    }
    Ok(())
}
