//! Finds a setting among a server's, or as the AWS tools do: in a variable or the chosen profile.

use std::collections::HashMap;
use std::ffi::OsStr;
use std::path::PathBuf;

use super::configured::Configured;
use super::error::SettingError;
use super::profile::{Section, read_sections, unquoted};

/// The variable of the setting `INSTANCE_ROLE`. Commands without a configuration read it too.
pub const INSTANCE_ROLE_VARIABLE: &str = "URINGLOG_REMOTE_INSTANCE_ROLE";
/// The variable of the setting `ENCRYPTION`. Commands without a configuration read it too.
pub const ENCRYPTION_VARIABLE: &str = "URINGLOG_REMOTE_SERVER_SIDE_ENCRYPTION";

/// The variables and the settings of a process. They hold secrets, so there is no `Debug`.
pub struct Environment {
    pub variables: HashMap<String, String>,
    pub configured: Configured,
}

/// The variables together with the profile that they choose.
pub struct Settings<'a> {
    pub environment: &'a Environment,
    /// The profile's values from both files; those of the credentials file win.
    pub profile: Section,
    pub profile_name: &'a str,
    /// The file that holds the profile's keys, or else should hold them.
    pub keys_file: PathBuf,
}

/// A value, and the name under which the user set it.
pub struct Setting<'a> {
    pub name: String,
    pub value: &'a str,
}

impl Environment {
    pub fn of_process(configured: Configured) -> Environment {
        let text = |raw: &OsStr| raw.to_string_lossy().into_owned();
        let mut variables = HashMap::new();
        for (name, value) in std::env::vars_os() {
            let name = text(&name);
            if is_variable(&name) {
                variables.insert(name, text(&value));
            }
        }
        if let Some(home) = std::env::home_dir() {
            variables.insert("HOME".to_owned(), text(home.as_os_str()));
        }
        Environment { variables, configured }
    }

    /// An empty variable counts as unset. Docker's `--env-file` leaves quotes in a value.
    pub fn variable(&self, name: &str) -> Option<&str> {
        let value = unquoted(self.variables.get(name)?);
        if value.is_empty() { None } else { Some(value) }
    }

    /// Expands a leading `~/`.
    pub fn path(&self, text: &str) -> PathBuf {
        match (text.strip_prefix("~/"), self.variable("HOME")) {
            (Some(rest), Some(home)) => PathBuf::from(home).join(rest),
            _ => text.into(),
        }
    }

    /// Reads the two shared files as they are now.
    pub fn settings(&self) -> Result<Settings<'_>, SettingError> {
        let file = |variable, default| self.path(self.variable(variable).unwrap_or(default));
        let config_file = file("AWS_CONFIG_FILE", "~/.aws/config");
        let credentials_file = file("AWS_SHARED_CREDENTIALS_FILE", "~/.aws/credentials");
        let chosen = self.variable("AWS_PROFILE").or(self.variable("AWS_DEFAULT_PROFILE"));
        let profile_name = chosen.unwrap_or("default");
        let mut config = read_sections(&config_file)?;
        let credentials = read_sections(&credentials_file)?.remove(profile_name);
        let is_known = credentials.is_some() || config.contains_key(profile_name);
        if !is_known && profile_name != "default" {
            let profile = profile_name.to_owned();
            return Err(SettingError::UnknownProfile { profile, credentials_file, config_file });
        }
        let mut profile = config.remove(profile_name).unwrap_or_default();
        let credentials = credentials.unwrap_or_default();
        let has_keys = |section: &Section| section.contains_key("aws_access_key_id");
        if has_keys(&credentials) {
            // The token of one key must not be sent with another key.
            profile.retain(|name, _| !name.starts_with("aws_"));
        }
        let keys_file = if has_keys(&profile) { config_file.clone() } else { credentials_file };
        profile.extend(credentials);
        if let Some(name) = profile.get("services") {
            let Some(services) = config.remove(&format!("services {name}")) else {
                return Err(SettingError::UnknownServices { section: name.clone(), config_file });
            };
            profile.extend(services);
        }
        Ok(Settings { environment: self, profile, profile_name, keys_file })
    }
}

impl Settings<'_> {
    /// The first of `names` that is set. A name in capitals is a variable's.
    pub fn first(&self, names: &[&str]) -> Option<Setting<'_>> {
        names.iter().find_map(|name| self.get(name))
    }

    /// The first of `names` that is set, provided that its value is `true`.
    pub fn first_if_true(&self, names: &[&str]) -> Option<Setting<'_>> {
        self.first(names).filter(|setting| setting.value.eq_ignore_ascii_case("true"))
    }

    fn get(&self, name: &str) -> Option<Setting<'_>> {
        if let Some(value) = self.environment.configured.values.get(name) {
            return Some(Setting { name: name.to_owned(), value: unquoted(value) });
        }
        if is_variable(name) {
            let value = self.environment.variable(name)?;
            return Some(Setting { name: name.to_owned(), value });
        }
        let value = self.profile.get(name)?;
        Some(Setting { name: format!("{name} in the profile {:?}", self.profile_name), value })
    }
}

fn is_variable(name: &str) -> bool {
    name.starts_with("AWS_") || [INSTANCE_ROLE_VARIABLE, ENCRYPTION_VARIABLE].contains(&name)
}
