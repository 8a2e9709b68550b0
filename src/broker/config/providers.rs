//! Placeholders, `${PROVIDER:[PATH:]KEY}`, which keep passwords out of a file (KIP-421). The three
//! providers that come with Kafka are built in. Nothing that is set at run time comes by here: a
//! client could read the server's files that way (CVE-2024-31141).

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use regex::Regex;

use super::source::Given;
use super::value::items;
use super::{file, is_secret};
use crate::format::java_properties;

const DECLARED: &str = "config.providers";

/// What guides call their providers. Such a placeholder is never meant as a password's own text.
const USUAL_NAMES: [&str; 4] = ["env", "file", "dir", "directory"];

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
        let settings = settings.filter(|it| it.0.starts_with(DECLARED)).collect();
        Providers { settings, environment }
    }

    /// The value with its placeholders filled; `None` when it has none, or one of another kind.
    ///
    /// # Errors
    /// The placeholder, and why it stays open. Kafka would go on with its text as the value.
    pub fn resolve(&self, value: &str) -> Result<Option<String>, String> {
        let mut filled = String::new();
        let mut rest = value;
        while let Some((before, open)) = rest.split_once("${") {
            let Some((inner, behind)) = open.split_once('}') else { break };
            let parts = inner.split_once(':');
            let parts = parts.filter(|it| self.has(it.0) || USUAL_NAMES.contains(&it.0));
            let Some((provider, place)) = parts else { return Ok(None) };
            let found = self.ask(provider, place).map_err(|why| format!("${{{inner}}}: {why}"))?;
            filled.extend([before, found.trim_end_matches('\n')]);
            rest = behind;
        }
        Ok((rest != value).then(|| (filled + rest).trim().to_owned()))
    }

    /// Failures and secrets are left to `sift.rs`: the first matter only in a setting that is
    /// obeyed, and the text of the second may look like a placeholder itself.
    pub(super) fn fill(&self, setting: &Given) -> Given {
        let filled = (!is_secret(&setting.name)).then(|| self.resolve(&setting.value).ok()?);
        let value = filled.flatten().unwrap_or_else(|| setting.value.clone());
        Given { value, ..setting.clone() }
    }

    fn setting(&self, name: &str) -> Option<&'a str> {
        self.settings.iter().rfind(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1)
    }

    fn has(&self, provider: &str) -> bool {
        items(self.setting(DECLARED).unwrap_or_default()).any(|it| it == provider)
    }

    fn ask(&self, provider: &str, place: &str) -> Result<String, String> {
        let own = |name| self.setting(&format!("{DECLARED}.{provider}.{name}"));
        let class = own("class").filter(|_| self.has(provider)).ok_or_else(|| {
            format!("name {provider} in {DECLARED}, and set {DECLARED}.{provider}.class")
        })?;
        let read = |path: &Path| read_allowed(path, own("param.allowed.paths"));
        let class = class.trim_start_matches("org.apache.kafka.common.config.provider.");
        match (class, place.split_once(':')) {
            ("EnvVarConfigProvider" | "io.strimzi.kafka.EnvVarConfigProvider", _) => {
                self.variable(place, own("param.allowlist.pattern").unwrap_or(".*"))
            }
            ("FileConfigProvider", Some((path, key))) => {
                let properties = java_properties::parse(&read(Path::new(path))?);
                let found = properties.into_iter().filter_map(|it| it.pair).rfind(|it| it.0 == key);
                found.map(|it| it.1).ok_or_else(|| "the file has no such key".to_owned())
            }
            ("DirectoryConfigProvider", Some((path, name))) => read(&Path::new(path).join(name)),
            ("FileConfigProvider" | "DirectoryConfigProvider", None) => {
                Err(format!("write ${{{provider}:PATH:KEY}}"))
            }
            _ => Err("Java plugins can't be loaded; use Kafka's EnvVarConfigProvider, \
                      FileConfigProvider or DirectoryConfigProvider"
                .to_owned()),
        }
    }

    fn variable(&self, name: &str, pattern: &str) -> Result<String, String> {
        if !Regex::new(&format!("^(?:{pattern})$")).is_ok_and(|it| it.is_match(name)) {
            return Err("the provider's allowlist.pattern does not match it".to_owned());
        }
        let value = self.environment.get(name).ok_or("the variable is not set")?;
        Ok(value.to_str().ok_or("the variable is not UTF-8")?.to_owned())
    }
}

fn read_allowed(path: &Path, allowed: Option<&str>) -> Result<String, String> {
    let path = path.canonicalize().map_err(|it| it.to_string())?;
    let covers = |root: &str| Path::new(root).canonicalize().is_ok_and(|it| path.starts_with(it));
    if allowed.is_some_and(|roots| !roots.is_empty() && !items(roots).any(covers)) {
        return Err("it lies outside the provider's allowed.paths".to_owned());
    }
    // A pipe could not be read for a second placeholder, and might never end.
    if !path.is_file() {
        return Err("it is no regular file".to_owned());
    }
    file::text(&path).map_err(|it| it.to_string())
}
