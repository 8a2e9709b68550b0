//! The JAAS file that Kafka's JVM would be given. The file supplies the login module for each
//! mechanism of a listener that has no `sasl.jaas.config`.

use std::io;
use std::path::Path;

use super::{Image, MissingModule, Variable};
use crate::config::environment::JVM_VARIABLES;
use crate::config::source::Origin;
use crate::config::{Sources, file};
use crate::security::jaas::{Jaas, JaasFile};
use crate::security::protocol::Mechanism;
use crate::security::scram::Scram;

const PATH_PROPERTY: &str = "java.security.auth.login.config";
const SECTION: &str = "KafkaServer";
const KERBEROS: &str = "com.sun.security.auth.module.Krb5LoginModule";

/// The reason why a JAAS file yields no login module.
#[derive(Debug, thiserror::Error)]
enum JaasFileError {
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    #[error("{0}")]
    Syntax(&'static str),
    #[error("Java plugins can't be loaded; remove {class}")]
    Plugin { class: String },
    #[error("{listener} needs {class} in its {SECTION} entry")]
    ModuleMissing { listener: String, class: &'static str },
    #[error("{option} names a property that no -D in KAFKA_OPTS sets")]
    PropertyUnset { option: String },
}

/// The path of the JAAS file, from the last JVM option that names one.
pub(super) fn named_in(sources: &Sources) -> Option<Variable> {
    let Variable { origin, value } = system_property(sources, PATH_PROPERTY)?;
    let value = value.trim_start_matches('=').trim_start_matches("file:").to_owned();
    Some(Variable { origin, value })
}

/// The value of a Java system property, from the last `-D` option that sets it.
fn system_property(sources: &Sources, name: &str) -> Option<Variable> {
    let prefix = format!("-D{name}=");
    JVM_VARIABLES.into_iter().rev().find_map(|variable| {
        let options = sources.environment.get(variable)?.to_string_lossy().replace(['"', '\''], "");
        let value =
            options.split_whitespace().rev().find_map(|option| option.strip_prefix(&prefix))?;
        Some(Variable { origin: Origin::Variable(variable.to_owned()), value: value.to_owned() })
    })
}

/// Replaces each `${name}` in the values of the options by that system property, as Java does.
fn expand_properties(sources: &Sources, mut module: Jaas) -> Result<Jaas, JaasFileError> {
    for (option, value) in &mut module.options {
        let mut expanded = String::new();
        let mut rest = value.as_str();
        while let Some((before, from_name)) = rest.split_once("${")
            && let Some((name, after)) = from_name.split_once('}')
        {
            let Some(property) = system_property(sources, name) else {
                return Err(JaasFileError::PropertyUnset { option: option.clone() });
            };
            expanded.push_str(before);
            expanded.push_str(&property.value);
            rest = after;
        }
        *value = expanded + rest;
    }
    Ok(module)
}

/// Sets the listeners' missing login modules from the JAAS file at `path`. A fault in the file
/// stops the start.
pub(super) fn apply(image: &mut Image<'_>, path: &Variable) {
    let missing_modules = image.missing_modules();
    if missing_modules.is_empty() {
        return;
    }
    let is_only_scram =
        missing_modules.iter().all(|missing| matches!(missing.mechanism, Mechanism::Scram(_)));
    match read_listener_modules(image.sources, &path.value, &missing_modules) {
        Ok(modules) => {
            for (setting, module) in modules {
                image.set(setting, module.to_setting(), &path.origin);
            }
        }
        // SCRAM needs no file, because its users are in the metadata log.
        Err(JaasFileError::Unreadable(_)) if is_only_scram => {}
        Err(error) => refuse(image, path, &error),
    }
}

/// Returns the name of each missing setting with its login module. SCRAM gets no module, but its
/// listener's section is checked for plugins.
fn read_listener_modules<'a>(
    sources: &Sources,
    path: &str,
    missing_modules: &'a [MissingModule],
) -> Result<Vec<(&'a str, Jaas)>, JaasFileError> {
    let file = read_file(path)?;
    let mut modules = Vec::new();
    for MissingModule { listener, mechanism, setting } in missing_modules {
        let section = listener_section(&file, listener)?;
        if !matches!(mechanism, Mechanism::Scram(_)) {
            let module = merged_module(section, listener, *mechanism)?;
            modules.push((setting.as_str(), expand_properties(sources, module)?));
        }
    }
    Ok(modules)
}

/// Sets `setting` to the module with which this broker logs in to that listener of other nodes.
pub(super) fn apply_login(
    image: &mut Image<'_>,
    path: &Variable,
    listener: &str,
    mechanism: Mechanism,
    setting: &str,
) {
    let module = read_file(&path.value).and_then(|file| {
        let section = listener_section(&file, listener)?;
        let module = merged_module(section, listener, mechanism)?;
        expand_properties(image.sources, module)
    });
    match module {
        Ok(module) => image.set(setting, module.to_setting(), &path.origin),
        Err(error) => refuse(image, path, &error),
    }
}

fn read_file(path: &str) -> Result<JaasFile, JaasFileError> {
    let text = file::read_text(Path::new(path))?;
    text.parse().map_err(JaasFileError::Syntax)
}

fn refuse(image: &mut Image<'_>, path: &Variable, error: &JaasFileError) {
    image.notes.refuse(&path.origin, format!("the JAAS file {:?}: {error}", path.value));
}

/// The modules for a listener: those of its own section, or else those of the common section.
fn listener_section<'a>(file: &'a JaasFile, listener: &str) -> Result<&'a [Jaas], JaasFileError> {
    let JaasFile(sections) = file;
    let own_section = sections.get(&format!("{}.{SECTION}", listener.to_lowercase()));
    let section = own_section.or(sections.get(SECTION)).map(Vec::as_slice).unwrap_or_default();

    let mechanisms = [Mechanism::Plain, Mechanism::Scram(Scram::Sha256), Mechanism::OAuthBearer];
    let built_in_classes = mechanisms.map(Mechanism::login_module);
    for Jaas { class, .. } in section {
        if class != KERBEROS && !built_in_classes.contains(&class.as_str()) {
            return Err(JaasFileError::Plugin { class: class.clone() });
        }
    }
    Ok(section)
}

/// Merges a section's modules for one mechanism. As in Kafka, the first module that has an option
/// decides its value.
fn merged_module(
    section: &[Jaas],
    listener: &str,
    mechanism: Mechanism,
) -> Result<Jaas, JaasFileError> {
    let class = mechanism.login_module();
    let modules: Vec<&Jaas> = section.iter().filter(|module| module.class == class).collect();
    if modules.is_empty() {
        return Err(JaasFileError::ModuleMissing { listener: listener.to_owned(), class });
    }
    let options = modules.iter().rev().flat_map(|module| module.options.clone()).collect();
    Ok(Jaas { class: class.to_owned(), options })
}
