//! Placeholders, `${PROVIDER:[PATH:]KEY}`, which keep passwords out of a file (KIP-421). The three
//! providers that come with Kafka are built in. Nothing that is set at run time comes by here: a
//! client could read the server's files that way (CVE-2024-31141).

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

/// The names that guides give their providers. A placeholder with one of these names is never meant
/// as the literal text of a password.
const USUAL_NAMES: [&str; 4] = ["env", "file", "dir", "directory"];

/// A placeholder that can't be filled, with the cause.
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
    #[error("write ${{{provider}:PATH:KEY}}")]
    MissingPath { provider: String },
    #[error(
        "Java plugins can't be loaded; use Kafka's EnvVarConfigProvider, FileConfigProvider or \
         DirectoryConfigProvider"
    )]
    UnknownClass,
    #[error("the file has no such key")]
    MissingKey,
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
    Unreadable(#[from] io::Error),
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

    /// The value with its placeholders filled; `None` when it has none, or one of another kind.
    ///
    /// # Errors
    /// If a placeholder can't be filled. Kafka would go on with its text as the value.
    pub fn resolve(&self, value: &str) -> Result<Option<String>, PlaceholderError> {
        let mut filled = String::new();
        let mut rest = value;
        while let Some((before, opened)) = rest.split_once("${") {
            let Some((placeholder, after)) = opened.split_once('}') else { break };
            let Some((provider, place)) = placeholder.split_once(':') else { return Ok(None) };
            if !self.is_declared(provider) && !USUAL_NAMES.contains(&provider) {
                return Ok(None);
            }
            let replacement = self
                .look_up(provider, place)
                .map_err(|cause| PlaceholderError { placeholder: placeholder.to_owned(), cause })?;
            filled.push_str(before);
            filled.push_str(replacement.trim_end_matches('\n'));
            rest = after;
        }

        if rest == value {
            return Ok(None);
        }
        filled.push_str(rest);
        Ok(Some(filled.trim().to_owned()))
    }

    /// Fills the placeholders of a setting, but leaves failures and secrets to `sift.rs`. A failure
    /// matters only in a setting that is obeyed, and a secret may itself look like a placeholder.
    pub(super) fn fill(&self, setting: &Given) -> Given {
        if !is_secret(&setting.name)
            && let Ok(Some(value)) = self.resolve(&setting.value)
        {
            return Given { value, ..setting.clone() };
        }
        setting.clone()
    }

    fn setting(&self, name: &str) -> Option<&'a str> {
        let (_, value) = self.settings.iter().rfind(|(key, _)| key.eq_ignore_ascii_case(name))?;
        Some(value)
    }

    fn is_declared(&self, provider: &str) -> bool {
        items(self.setting(DECLARED).unwrap_or_default()).any(|declared| declared == provider)
    }

    /// The value that `provider` has for `place`, which is a placeholder's `[PATH:]KEY`.
    fn look_up(&self, provider: &str, place: &str) -> Result<String, LookupError> {
        let option = |name| self.setting(&format!("{DECLARED}.{provider}.{name}"));
        let class = match option("class") {
            Some(class) if self.is_declared(provider) => class,
            _ => return Err(LookupError::Undeclared { provider: provider.to_owned() }),
        };
        let read = |path: &Path| read_allowed(path, option("param.allowed.paths"));
        let class = class.trim_start_matches("org.apache.kafka.common.config.provider.");
        match (class, place.split_once(':')) {
            ("EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider", _) => {
                self.variable(place, option("param.allowlist.pattern").unwrap_or(".*"))
            }
            ("FileConfigProvider", Some((path, key))) => {
                let properties = java_properties::parse(&read(Path::new(path))?);
                let mut pairs = properties.into_iter().filter_map(|property| property.pair);
                let (_, value) =
                    pairs.rfind(|(name, _)| name == key).ok_or(LookupError::MissingKey)?;
                Ok(value)
            }
            ("DirectoryConfigProvider", Some((path, name))) => read(&Path::new(path).join(name)),
            ("FileConfigProvider" | "DirectoryConfigProvider", None) => {
                Err(LookupError::MissingPath { provider: provider.to_owned() })
            }
            _ => Err(LookupError::UnknownClass),
        }
    }

    fn variable(&self, name: &str, pattern: &str) -> Result<String, LookupError> {
        if !Regex::new(&format!("^(?:{pattern})$")).is_ok_and(|regex| regex.is_match(name)) {
            return Err(LookupError::VariableNotAllowed);
        }
        let value = self.environment.get(name).ok_or(LookupError::VariableUnset)?;
        Ok(value.to_str().ok_or(LookupError::VariableNotUtf8)?.to_owned())
    }
}

fn read_allowed(path: &Path, allowed: Option<&str>) -> Result<String, LookupError> {
    let path = path.canonicalize()?;
    let covers =
        |root: &str| Path::new(root).canonicalize().is_ok_and(|root| path.starts_with(root));
    if allowed.is_some_and(|roots| !roots.is_empty() && !items(roots).any(covers)) {
        return Err(LookupError::PathNotAllowed);
    }
    // A pipe could not be read for a second placeholder, and might never end.
    if !path.is_file() {
        return Err(LookupError::NotAFile);
    }
    Ok(file::text(&path)?)
}
