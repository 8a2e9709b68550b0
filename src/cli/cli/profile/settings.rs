//! The contents of a profile: the settings of a Kafka client, under their usual names.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{env, fmt};

use regex::{Captures, Regex};

use crate::cli::args::connection::parse_bootstrap;
use crate::cli::command_config::{VARIABLES, fill_placeholders};
use crate::cli::misspelt;
use crate::config::read_toml;
use crate::security::jaas::Jaas;
use crate::security::protocol::SecurityProtocol;

pub(super) const ADDRESS: &str = "bootstrap.servers";
pub(super) const PROTOCOL: &str = "security.protocol";
pub(super) const MECHANISM: &str = "sasl.mechanism";
pub(super) const USER: &str = "sasl.username";
pub(super) const PASSWORD: &str = "sasl.password";
const JAAS: &str = "sasl.jaas.config";

const NAMES: [&str; 3] = [ADDRESS, PROTOCOL, "client.id"];
const PREFIXES: [&str; 5] = ["ssl.", "sasl.", "https.", "enable.ssl.", "config.providers"];
/// Only settings whose names end in these words are shown, so a misspelt secret stays hidden.
const PUBLIC_ENDINGS: &str = "servers protocol protocols mechanism mechanisms username location \
                              type id scope algorithm suites providers class ms";

pub(super) type Settings = BTreeMap<String, String>;

/// A named connection.
#[derive(Clone, PartialEq)]
pub(in crate::cli) struct Profile {
    pub path: PathBuf,
    /// Always has a valid [`ADDRESS`].
    pub(super) settings: Settings,
}

impl fmt::Debug for Profile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.shown()).finish()
    }
}

impl Profile {
    /// Reads a profile's file. Relative paths in the file start at the file's directory.
    pub(super) fn read(path: PathBuf) -> Result<Profile, String> {
        let mut settings = read_toml(&path, checked).map_err(|error| error.to_string())?;
        if !settings.contains_key(ADDRESS) {
            return Err(format!("{}: add a line {ADDRESS} = \"HOST:PORT\"", path.display()));
        }
        make_paths_absolute(&mut settings, path.parent().expect("a file has a directory"));
        Ok(Profile { path, settings })
    }

    pub(super) fn address(&self) -> &str {
        &self.settings[ADDRESS]
    }

    /// The text of the file. Names are quoted, because one name may be the prefix of another.
    pub(super) fn text(&self) -> String {
        let line = |(name, value): (&String, &String)| {
            format!("{name:?} = {}\n", toml::Value::from(value.as_str()))
        };
        self.settings.iter().map(line).collect()
    }

    /// The settings with their secrets hidden.
    pub(super) fn shown(&self) -> BTreeMap<&str, &str> {
        let shown = self.settings.iter().map(|(name, value)| {
            let is_public =
                PUBLIC_ENDINGS.split(' ').any(|ending| name.rsplit('.').next() == Some(ending));
            let is_public = is_public && !value.contains("-----BEGIN");
            (name.as_str(), if is_public { value.as_str() } else { "(hidden)" })
        });
        shown.collect()
    }

    /// The settings for a client: placeholders are filled, and variables override passwords.
    pub fn resolved(&self) -> Result<Settings, String> {
        let mut settings = self.settings.clone();
        if has_placeholders(&settings) {
            fill_placeholders(&mut settings)?;
        }
        for (name, variable) in VARIABLES {
            let value = env::var(variable).unwrap_or_default();
            if value.is_empty() || !settings.contains_key(PROTOCOL) {
                continue;
            }
            // A password in a JAAS login module would override the variable, so the module is
            // replaced by its user name.
            if name == PASSWORD
                && let Some(text) = settings.get(JAAS)
                && let Ok(mut module) = text.parse::<Jaas>()
                && let Some(user) = module.options.remove("username")
            {
                settings.remove(JAAS);
                settings.insert(USER.to_owned(), user);
            }
            settings.insert(name.to_owned(), value);
        }
        Ok(settings)
    }
}

/// Whether a profile can hold this setting.
pub(super) fn is_known(name: &str) -> bool {
    NAMES.contains(&name) || PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Puts `base` before relative paths, so that a profile works in every working directory.
pub(super) fn make_paths_absolute(settings: &mut Settings, base: &Path) {
    let absolute = |path: &str| match (path.strip_prefix("~/"), env::home_dir()) {
        (Some(rest), Some(home)) => home.join(rest).display().to_string(),
        // For librdkafka, `probe` means the system's certificates.
        _ if ["", "probe"].contains(&path) || path.starts_with("${") => path.to_owned(),
        _ => base.join(path).display().to_string(),
    };
    let within = |text: &str, pattern: &str| {
        let pattern = Regex::new(pattern).expect("the patterns are constants");
        let replace = |captures: &Captures<'_>| {
            format!("{}{}{}", &captures[1], absolute(&captures[2]), &captures[3])
        };
        pattern.replace_all(text, replace).into_owned()
    };
    let has_placeholders = has_placeholders(settings);
    for (name, value) in settings {
        if name.ends_with(".location") {
            *value = absolute(value);
        } else if name.ends_with(".url") {
            *value = within(value, "^(file:)(.+)($)");
        } else if name == JAAS {
            *value = within(value, r#"(store\.location *= *["'])([^"']+)(["'])"#);
        }
        if has_placeholders {
            *value = within(value, r"(\$\{[^:}]+:)([^:}]+)(:)");
        }
    }
}

/// Whether placeholders are filled in. Without a declared config provider, `${` is ordinary text,
/// as it may be in a password.
fn has_placeholders(settings: &Settings) -> bool {
    settings.contains_key("config.providers")
}

fn checked(name: &str, value: &str) -> Result<String, String> {
    match name {
        ADDRESS => parse_bootstrap(value),
        "user" | "username" | "password" => {
            Err(format!("{name:?} is not a setting; a login uses {USER} and {PASSWORD}"))
        }
        _ if !is_known(name) => Err(format!(
            "{name:?} is not one of {}, ssl.* and sasl.*{}",
            NAMES.join(", "),
            misspelt::hint(name, NAMES.into_iter())
        )),
        _ if value.contains("${") => Ok(value.to_owned()),
        PROTOCOL if SecurityProtocol::named(value).is_none() => {
            Err(format!("set {name} to SASL_SSL, SSL, SASL_PLAINTEXT or PLAINTEXT"))
        }
        _ => Ok(value.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_become_absolute() {
        for (name, value, expected) in [
            ("ssl.ca.location", "ca.pem", "/base/ca.pem"),
            ("ssl.ca.location", "/ca.pem", "/ca.pem"),
            ("ssl.ca.location", "${env:CA}", "${env:CA}"),
            ("sasl.oauthbearer.token.endpoint.url", "file:token", "file:/base/token"),
            ("sasl.oauthbearer.token.endpoint.url", "file:///token", "file:///token"),
            (JAAS, "ssl.truststore.location='a';", "ssl.truststore.location='/base/a';"),
            (PASSWORD, "${file:secrets:key}", "${file:/base/secrets:key}"),
            (PASSWORD, "file:word", "file:word"),
        ] {
            let pairs = [(name, value), ("config.providers", "file")];
            let mut settings =
                Settings::from(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
            make_paths_absolute(&mut settings, Path::new("/base"));
            assert_eq!(settings[name], expected);
        }
    }
}
