//! Placeholders of the form `${PROVIDER:[PATH:]KEY}`, which keep passwords out of a file (KIP-421).
//!
//! The three providers that come with Kafka are built in. Values that are set at run time are never
//! resolved, because a client could read the server's files that way (CVE-2024-31141).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::path::Path;

use regex::Regex;

use super::source::Given;
use super::value::items;
use super::{file, is_secret};
use crate::format::java_properties;

const DECLARED: &str = "config.providers";

/// The names that guides give their providers. A placeholder with such a name is never meant as the
/// literal text of a password, even if the provider is not declared.
const USUAL_NAMES: [&str; 4] = ["env", "file", "dir", "directory"];

/// A placeholder that can't be filled.
#[derive(Debug, thiserror::Error)]
#[error("${{{placeholder}}}: {cause}")]
pub struct PlaceholderError {
    /// The text between the braces.
    placeholder: String,
    cause: LookupError,
}

/// The reason why a provider yields no value.
#[derive(Debug, thiserror::Error)]
enum LookupError {
    #[error("name {provider} in {DECLARED}, and set {DECLARED}.{provider}.class")]
    Undeclared { provider: String },
    #[error(
        "Java plugins can't be loaded; use Kafka's EnvVarConfigProvider, FileConfigProvider or \
         DirectoryConfigProvider"
    )]
    Plugin,
    #[error("write ${{{provider}:PATH:KEY}}")]
    PathMissing { provider: String },
    #[error("the file has no such key")]
    KeyMissing,
    #[error("the provider's allowlist.pattern does not match it")]
    VariableNotAllowed,
    #[error("the variable is not set")]
    VariableUnset,
    #[error("the variable is not UTF-8")]
    VariableNotUtf8,
    #[error("it lies outside the provider's allowed.paths")]
    PathNotAllowed,
    #[error("it is no regular file")]
    NotAFile,
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// The providers that a configuration declares.
pub struct Providers<'a> {
    settings: Vec<(&'a str, &'a str)>,
    environment: &'a BTreeMap<String, OsString>,
}

impl<'a> Providers<'a> {
    /// Finds the config providers that the settings declare. If a name repeats, the last one
    /// counts.
    pub fn new(
        settings: impl Iterator<Item = (&'a str, &'a str)>,
        environment: &'a BTreeMap<String, OsString>,
    ) -> Providers<'a> {
        let settings = settings.filter(|(name, _)| name.starts_with(DECLARED)).collect();
        Providers { settings, environment }
    }

    /// Returns the value with its placeholders filled. Returns `None` if the value has no
    /// placeholder, or has a `${...}` that names no provider.
    ///
    /// # Errors
    /// If a placeholder can't be filled. Kafka would go on with the placeholder as the value.
    pub fn resolve(&self, value: &str) -> Result<Option<String>, PlaceholderError> {
        let mut filled = String::new();
        let mut rest = value;
        while let Some((before, from_placeholder)) = rest.split_once("${")
            && let Some((placeholder, after)) = from_placeholder.split_once('}')
        {
            let Some((provider, location)) = placeholder.split_once(':') else { return Ok(None) };
            if !self.is_declared(provider) && !USUAL_NAMES.contains(&provider) {
                return Ok(None);
            }
            let text = self
                .look_up(provider, location)
                .map_err(|cause| PlaceholderError { placeholder: placeholder.to_owned(), cause })?;
            filled.push_str(before);
            filled.push_str(text.trim_end_matches('\n'));
            rest = after;
        }

        let had_no_placeholder = rest == value;
        if had_no_placeholder {
            return Ok(None);
        }
        filled.push_str(rest);
        Ok(Some(filled.trim().to_owned()))
    }

    /// Returns the setting with its placeholders filled, or unchanged if that fails.
    ///
    /// `sift.rs` reports a failure, which matters only in a setting that is obeyed. It also fills
    /// the secrets, which must be resolved only once, since their text may look like a placeholder.
    pub(super) fn fill(&self, setting: &Given) -> Given {
        if !is_secret(&setting.name)
            && let Ok(Some(value)) = self.resolve(&setting.value)
        {
            return Given { value, ..setting.clone() };
        }
        setting.clone()
    }

    fn setting(&self, name: &str) -> Option<&'a str> {
        let (_, value) =
            self.settings.iter().rfind(|(other, _)| other.eq_ignore_ascii_case(name))?;
        Some(value)
    }

    fn is_declared(&self, provider: &str) -> bool {
        items(self.setting(DECLARED).unwrap_or_default()).any(|name| name == provider)
    }

    /// Gets a value from a provider. `location` is the `[PATH:]KEY` of a placeholder.
    fn look_up(&self, provider: &str, location: &str) -> Result<String, LookupError> {
        let provider_setting = |name| self.setting(&format!("{DECLARED}.{provider}.{name}"));
        let class = match provider_setting("class") {
            Some(class) if self.is_declared(provider) => class,
            _ => return Err(LookupError::Undeclared { provider: provider.to_owned() }),
        };
        let class = class.trim_start_matches("org.apache.kafka.common.config.provider.");
        let allowed_paths = provider_setting("param.allowed.paths");

        match (class, location.split_once(':')) {
            ("EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider", _) => {
                let allowed_pattern = provider_setting("param.allowlist.pattern").unwrap_or(".*");
                self.read_variable(location, allowed_pattern)
            }
            ("FileConfigProvider", Some((path, key))) => {
                let text = read_allowed_file(Path::new(path), allowed_paths)?;
                let properties = java_properties::parse(&text);
                let mut pairs = properties.into_iter().filter_map(|property| property.pair);
                let (_, value) =
                    pairs.rfind(|(name, _)| name == key).ok_or(LookupError::KeyMissing)?;
                Ok(value)
            }
            ("DirectoryConfigProvider", Some((directory, name))) => {
                read_allowed_file(&Path::new(directory).join(name), allowed_paths)
            }
            ("FileConfigProvider" | "DirectoryConfigProvider", None) => {
                Err(LookupError::PathMissing { provider: provider.to_owned() })
            }
            _ => Err(LookupError::Plugin),
        }
    }

    fn read_variable(&self, name: &str, allowed_pattern: &str) -> Result<String, LookupError> {
        let regex = Regex::new(&format!("^(?:{allowed_pattern})$"));
        if !regex.is_ok_and(|regex| regex.is_match(name)) {
            return Err(LookupError::VariableNotAllowed);
        }
        let value = self.environment.get(name).ok_or(LookupError::VariableUnset)?;
        let text = value.to_str().ok_or(LookupError::VariableNotUtf8)?;
        Ok(text.to_owned())
    }
}

/// Reads a file that lies under one of the `allowed_paths`. An empty list allows every path.
fn read_allowed_file(path: &Path, allowed_paths: Option<&str>) -> Result<String, LookupError> {
    let path = path.canonicalize()?;
    let is_under =
        |root: &str| Path::new(root).canonicalize().is_ok_and(|root| path.starts_with(root));
    let roots = allowed_paths.unwrap_or_default();
    if !roots.is_empty() && !items(roots).any(is_under) {
        return Err(LookupError::PathNotAllowed);
    }
    // A pipe could not be read for a second placeholder, and might never end.
    if !path.is_file() {
        return Err(LookupError::NotAFile);
    }
    Ok(file::read_text(&path)?)
}
