//! The JAAS file that a JVM would be given. It counts for each mechanism of a listener that has no
//! `sasl.jaas.config`.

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

/// The path in the last option that names one.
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
        let value = options.split_whitespace().rev().find_map(|it| it.strip_prefix(&start))?;
        Some(Variable { origin: Origin::Variable((*name).to_owned()), value: value.to_owned() })
    })
}

/// As in Java, `${name}` in an option's value stands for a system property.
fn expand(sources: &Sources, mut module: Jaas) -> Result<Jaas, String> {
    for (option, value) in &mut module.options {
        let mut expanded = String::new();
        let mut rest = value.as_str();
        while let Some((before, from)) = rest.split_once("${")
            && let Some((name, after)) = from.split_once('}')
        {
            let unset = || format!("{option} names a property that no -D in KAFKA_OPTS sets");
            expanded.extend([before, &property(sources, name).ok_or_else(unset)?.value]);
            rest = after;
        }
        *value = expanded + rest;
    }
    Ok(module)
}

pub(super) fn apply(image: &mut Image<'_>, Variable { origin, value: path }: &Variable) {
    let wanted = image.without_module();
    if wanted.is_empty() {
        return;
    }
    let text = file::text(Path::new(path));
    // SCRAM has its users in the metadata log.
    if text.is_err() && wanted.iter().all(|it| matches!(it.1, Mechanism::Scram(_))) {
        return;
    }
    let modules = text.map_err(|it| it.to_string()).and_then(|text| {
        let file = text.parse::<JaasFile>()?;
        let modules = wanted.iter().map(|(listener, mechanism, _)| {
            let section = section(&file, listener)?;
            match mechanism {
                Mechanism::Scram(_) => Ok(None),
                _ => expand(image.sources, module(section, listener, *mechanism)?).map(Some),
            }
        });
        modules.collect::<Result<Vec<_>, _>>()
    });
    match modules {
        Ok(modules) => {
            for ((_, _, name), module) in wanted.iter().zip(modules) {
                if let Some(module) = module {
                    image.set(name, module.to_setting(), origin);
                }
            }
        }
        Err(why) => image.notes.refuse(origin, format!("the JAAS file {path:?}: {why}")),
    }
}

/// Sets `name` to the module with which this broker logs in to that listener of other nodes.
pub(super) fn apply_login(
    image: &mut Image<'_>,
    Variable { origin, value: path }: &Variable,
    listener: &str,
    mechanism: Mechanism,
    name: &str,
) {
    let found = file::text(Path::new(path)).map_err(|it| it.to_string()).and_then(|text| {
        let file = text.parse::<JaasFile>()?;
        expand(image.sources, module(section(&file, listener)?, listener, mechanism)?)
    });
    match found {
        Ok(module) => image.set(name, module.to_setting(), origin),
        Err(why) => image.notes.refuse(origin, format!("the JAAS file {path:?}: {why}")),
    }
}

/// The modules that count for a listener.
fn section<'a>(file: &'a JaasFile, listener: &str) -> Result<&'a [Jaas], String> {
    let own = file.0.get(&format!("{}.{SECTION}", listener.to_lowercase()));
    let section = own.or(file.0.get(SECTION)).map(Vec::as_slice).unwrap_or_default();
    let built_in = [Mechanism::Plain, Mechanism::Scram(Scram::Sha256), Mechanism::OAuthBearer];
    let is_known = |it: &str| it == KERBEROS || built_in.map(Mechanism::login_module).contains(&it);
    if let Some(Jaas { class, .. }) = section.iter().find(|it| !is_known(&it.class)) {
        return Err(format!("Java plugins can't be loaded; remove {class}"));
    }
    Ok(section)
}

/// The modules of a mechanism as one. As in Kafka, the first that has an option decides it.
fn module(section: &[Jaas], listener: &str, mechanism: Mechanism) -> Result<Jaas, String> {
    let class = mechanism.login_module();
    let modules = Vec::from_iter(section.iter().filter(|it| it.class == class));
    if modules.is_empty() {
        return Err(format!("{listener} needs {class} in its {SECTION} entry"));
    }
    let options = modules.iter().rev().flat_map(|it| it.options.clone()).collect();
    Ok(Jaas { class: class.to_owned(), options })
}
