//! The JAAS file that a JVM would be given. It counts for each mechanism of a listener that has no
//! `sasl.jaas.config`.

use std::io;
use std::path::Path;

use super::{Image, Variable};
use crate::config::environment::JVM_VARIABLES;
use crate::config::source::Origin;
use crate::config::{Sources, file};
use crate::security::jaas::{Jaas, JaasFile};
use crate::security::protocol::Mechanism;
use crate::security::scram::Scram;

const PATH_PROPERTY: &str = "java.security.auth.login.config";
const SECTION: &str = "KafkaServer";
const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// The reason why the JAAS file yields no login module.
#[derive(Debug, thiserror::Error)]
enum JaasFileError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    /// The file is malformed; the field has the parser's message.
    #[error("{0}")]
    Syntax(String),
    #[error("{option} names a property that no -D in KAFKA_OPTS sets")]
    UnsetProperty { option: String },
    #[error("Java plugins can't be loaded; remove {class}")]
    UnknownClass { class: String },
    #[error("{listener} needs {class} in its {SECTION} entry")]
    MissingModule { listener: String, class: &'static str },
}

/// The path of the JAAS file, from the last JVM option that names one.
pub(super) fn named_in(sources: &Sources) -> Option<Variable> {
    let Variable { origin, value } = property(sources, PATH_PROPERTY)?;
    let value = value.trim_start_matches('=').trim_start_matches("file:").to_owned();
    Some(Variable { origin, value })
}

/// A system property, by the last option that sets it.
fn property(sources: &Sources, name: &str) -> Option<Variable> {
    let start = format!("-D{name}=");
    JVM_VARIABLES.iter().rev().find_map(|name| {
        let options = sources.environment.get(*name)?.to_string_lossy().replace(['"', '\''], "");
        let value =
            options.split_whitespace().rev().find_map(|option| option.strip_prefix(&start))?;
        Some(Variable { origin: Origin::Variable((*name).to_owned()), value: value.to_owned() })
    })
}

/// As in Java, `${name}` in an option's value stands for a system property.
fn expand(sources: &Sources, mut module: Jaas) -> Result<Jaas, JaasFileError> {
    for (option, value) in &mut module.options {
        let mut expanded = String::new();
        let mut rest = value.as_str();
        while let Some((before, from)) = rest.split_once("${")
            && let Some((name, after)) = from.split_once('}')
        {
            let Some(variable) = property(sources, name) else {
                return Err(JaasFileError::UnsetProperty { option: option.clone() });
            };
            expanded.push_str(before);
            expanded.push_str(&variable.value);
            rest = after;
        }
        *value = expanded + rest;
    }
    Ok(module)
}

/// Sets `sasl.jaas.config` from the file for each listener and mechanism that lacks the setting.
pub(super) fn apply(image: &mut Image<'_>, Variable { origin, value: path }: &Variable) {
    match missing_settings(image, Path::new(path)) {
        Ok(settings) => {
            for (name, module) in settings {
                image.set(&name, module.to_setting(), origin);
            }
        }
        Err(why) => image.notes.refuse(origin, format!("the JAAS file {path:?}: {why}")),
    }
}

/// The names of the settings that are missing, each with its login module from the file.
fn missing_settings(image: &Image<'_>, path: &Path) -> Result<Vec<(String, Jaas)>, JaasFileError> {
    let missing = image.without_module();
    if missing.is_empty() {
        return Ok(Vec::new());
    }

    // SCRAM has its users in the metadata log, so it needs nothing from the file.
    let is_scram = |mechanism: Mechanism| matches!(mechanism, Mechanism::Scram(_));
    let text = file::text(path);
    if text.is_err() && missing.iter().all(|(_, mechanism, _)| is_scram(*mechanism)) {
        return Ok(Vec::new());
    }

    let file = parse(&text?)?;
    let mut settings = Vec::new();
    for (listener, mechanism, name) in missing {
        let section = section(&file, &listener)?;
        if !is_scram(mechanism) {
            let module = module(section, &listener, mechanism)?;
            settings.push((name, expand(image.sources, module)?));
        }
    }
    Ok(settings)
}

fn parse(text: &str) -> Result<JaasFile, JaasFileError> {
    text.parse::<JaasFile>().map_err(|error| JaasFileError::Syntax(error.to_string()))
}

/// Sets `name` to the module with which this broker logs in to that listener of other nodes.
pub(super) fn apply_login(
    image: &mut Image<'_>,
    Variable { origin, value: path }: &Variable,
    listener: &str,
    mechanism: Mechanism,
    name: &str,
) {
    match read_login(image.sources, Path::new(path), listener, mechanism) {
        Ok(module) => image.set(name, module.to_setting(), origin),
        Err(why) => image.notes.refuse(origin, format!("the JAAS file {path:?}: {why}")),
    }
}

fn read_login(
    sources: &Sources,
    path: &Path,
    listener: &str,
    mechanism: Mechanism,
) -> Result<Jaas, JaasFileError> {
    let file = parse(&file::text(path)?)?;
    let section = section(&file, listener)?;
    expand(sources, module(section, listener, mechanism)?)
}

/// The modules that count for a listener.
fn section<'a>(file: &'a JaasFile, listener: &str) -> Result<&'a [Jaas], JaasFileError> {
    let own = file.0.get(&format!("{}.{SECTION}", listener.to_lowercase()));
    let section = own.or(file.0.get(SECTION)).map(Vec::as_slice).unwrap_or_default();
    let built_in = [Mechanism::Plain, Mechanism::Scram(Scram::Sha256), Mechanism::OAuthBearer];
    let is_known =
        |class: &str| class == KERBEROS || built_in.map(Mechanism::login_module).contains(&class);
    if let Some(Jaas { class, .. }) = section.iter().find(|module| !is_known(&module.class)) {
        return Err(JaasFileError::UnknownClass { class: class.clone() });
    }
    Ok(section)
}

/// Merges the modules of a mechanism. As in Kafka, an option comes from the first module that has
/// it.
fn module(section: &[Jaas], listener: &str, mechanism: Mechanism) -> Result<Jaas, JaasFileError> {
    let class = mechanism.login_module();
    let modules: Vec<_> = section.iter().filter(|module| module.class == class).collect();
    if modules.is_empty() {
        return Err(JaasFileError::MissingModule { listener: listener.to_owned(), class });
    }
    let options = modules.iter().rev().flat_map(|module| module.options.clone()).collect();
    Ok(Jaas { class: class.to_owned(), options })
}
