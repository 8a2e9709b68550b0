//! Settings in environment variables. This server's own variables are `URINGLOG_*`. The variables
//! `KAFKA_*` have the names that Kafka's container images give them.

use super::declared::{LIST_VARIABLE, SEPARATOR_VARIABLE};
use super::mode::Mode;
use super::source::{Given, Origin};
use super::unread::Protection;
use super::{ConfigFault, Notes, Sources, escapes, images, listeners, refusals, security, table};

const OWN_PREFIX: &str = "URINGLOG_";
pub(super) const KAFKA_PREFIX: &str = "KAFKA_";
pub(super) const BITNAMI_PREFIX: &str = "KAFKA_CFG_";
/// The variable that stands for `--kafka-env`.
pub(super) const SWITCH: &str = "URINGLOG_KAFKA_ENV";

/// Variables that are for a JVM, for an image's scripts, or that Kubernetes sets for a service.
/// `*` stands for anything.
const NO_SETTINGS: &[&str] = &[
    "*_OPTS",
    "*_HOME",
    "KAFKA_JMX_*",
    "KAFKA_LOG4J_*",
    "KAFKA_TOOLS_LOG4J_*",
    "KAFKA_GC_*",
    "KAFKA_VERSION",
    "KAFKA_DEBUG",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_KRAFT_MODE",
    "KAFKA_KRAFT_ENABLED",
    "KAFKA_KRAFT_VERSION",
    "KAFKA_CLIENT_LISTENER_NAME",
    "KAFKA_CLIENT_SASL_MECHANISM*",
    "*_SERVICE_HOST",
    "*_SERVICE_PORT",
    "*_SERVICE_PORT_*",
    "*_PORT_*_TCP",
    "*_PORT_*_TCP_*",
];

/// The prefixes of settings whose names contain a word of the operator's choice. Such a word may
/// fit any pattern of [`NO_SETTINGS`].
const FREE_NAMES: [&str; 2] = ["listener.name.", "config.providers."];

/// The variables from which Kafka's scripts and Java take system properties, the weakest first.
pub(super) const JVM_VARIABLES: [&str; 7] = [
    "JAVA_TOOL_OPTIONS",
    "JDK_JAVA_OPTIONS",
    "KAFKA_HEAP_OPTS",
    "KAFKA_JVM_PERFORMANCE_OPTS",
    "KAFKA_OPTS",
    "EXTRA_ARGS",
    "_JAVA_OPTIONS",
];

/// The settings in the environment, in the order of their variables' names. So Kafka's come first.
pub(super) fn read(sources: &Sources, notes: &mut Notes) -> Vec<Given> {
    let mut given = Vec::new();
    for (variable, raw_value) in &sources.environment {
        let value = raw_value.to_string_lossy();
        let setting = match kafka_name(variable) {
            Some(name) if sources.reads_kafka_variables => {
                read_kafka_variable(variable, name, value.trim(), notes)
            }
            Some(_) => None,
            None => read_own_variable(variable, value.trim(), notes),
        };
        let Some(setting) = setting else { continue };
        if raw_value.to_str().is_some() {
            given.push(setting);
        } else {
            note_invalid_utf8(setting, notes);
        }
    }
    given
}

/// The setting in a `KAFKA_*` variable, whose dotted name is `name`.
fn read_kafka_variable(
    variable: &str,
    name: String,
    value: &str,
    notes: &mut Notes,
) -> Option<Given> {
    let is_read_elsewhere =
        images::reads(variable) || [LIST_VARIABLE, SEPARATOR_VARIABLE].contains(&variable);
    if is_read_elsewhere {
        return None;
    }
    let origin = Origin::Variable(variable.to_owned());
    if is_no_setting(variable, &name, value) {
        notes.ignore(&origin, &name, "it is no setting of a broker");
        return None;
    }
    let value = escapes::read(&name, value, &origin, notes)?;
    Some(Given { name, value, origin, is_for_kafka: true })
}

/// Takes note of the variables that are meant for Kafka or its JVM, and that the server doesn't
/// read. A variable is harmless if the `written` settings have the same value.
pub(super) fn note_unread(sources: &Sources, written: &[Given], notes: &mut Notes) {
    const NEEDS_OPTION: &str = "Kafka's variables are read only with --kafka-env";
    let reads_kafka_variables = sources.reads_kafka_variables;
    let has_opted_out = !reads_kafka_variables && sources.environment.contains_key(SWITCH);
    let mut has_warned = false;
    for (variable, value) in &sources.environment {
        let origin = Origin::Variable(variable.clone());
        let value = value.to_string_lossy();
        let value = value.trim();
        let name = kafka_name(variable);

        let is_meant_for_server = reads_kafka_variables || (name.is_some() && !has_opted_out);
        if is_meant_for_server && JVM_VARIABLES.contains(&variable.as_str()) {
            notes.jvm_options(&origin, value);
        }

        let Some(name) = name else { continue };
        if reads_kafka_variables || !table::is_known(&name) {
            continue;
        }
        let last_written = written.iter().rfind(|setting| setting.name == name);
        let is_also_written = last_written.is_some_and(|setting| setting.value == value);
        let protection =
            if has_opted_out || is_also_written { None } else { Protection::of(&name, value) };

        // One warning is enough. It names the first variable that would have an effect.
        let would_be_obeyed = table::server(&name).is_some() || name.ends_with("listeners");
        let mut warning = None;
        if would_be_obeyed && !has_warned {
            warning = Some(format!("{origin}: {NEEDS_OPTION}"));
            has_warned = true;
        }
        let why = format!("{NEEDS_OPTION}; pass it, or set {SWITCH}=false to serve without them");
        notes.not_read(protection, ConfigFault::Refused { origin, name, why }, warning);
    }
}

/// Whether a variable only looks like a setting. `name` is the setting that it would stand for.
fn is_no_setting(variable: &str, name: &str, value: &str) -> bool {
    let has_free_name = FREE_NAMES.iter().any(|prefix| name.starts_with(prefix))
        || refusals::matches("KAFKA_TLS_*_CLIENT_AUTH", variable);
    if has_free_name {
        return false;
    }
    let is_service_link = variable.ends_with("_PORT") && value.starts_with("tcp://");
    is_service_link || NO_SETTINGS.iter().any(|pattern| refusals::matches(pattern, variable))
}

/// The setting in a `URINGLOG_*` variable. A variable that names no setting is noted as unread.
fn read_own_variable(variable: &str, value: &str, notes: &mut Notes) -> Option<Given> {
    let name = dotted(variable.strip_prefix(OWN_PREFIX)?);
    if value.is_empty() {
        return None;
    }
    let origin = Origin::Variable(variable.to_owned());
    let (distance, nearest_name) = nearest_setting(variable);
    if distance == 0 {
        return Some(Given::new(nearest_name, value.to_owned(), origin));
    }
    if name.starts_with("listener.name.") {
        return Some(Given::new(&name, value.to_owned(), origin));
    }

    let mut intended_name = name.as_str();
    // Kubernetes sets URINGLOG_PORT too, but to a URL.
    let hint = if variable == "URINGLOG_PORT" && value.parse::<u16>().is_ok() {
        Some("set URINGLOG_LISTEN=HOST:PORT".to_owned())
    } else if is_no_setting(variable, &name, value) {
        return None;
    } else if distance <= 2 {
        intended_name = nearest_name;
        Some(format!("did you mean {}?", own_variable(nearest_name)))
    } else {
        // Most other variables are meant for the client commands, or for scripts.
        None
    };

    let protection = Protection::of(intended_name, value);
    let warning = hint.as_ref().map(|hint| format!("{origin}: not read; {hint}"));
    notes.not_read(protection, ConfigFault::Unknown { origin, name, hint }, warning);
    None
}

/// Notes that a setting is not read because its variable is no UTF-8. That stops the start if the
/// setting concerns access.
fn note_invalid_utf8(setting: Given, notes: &mut Notes) {
    let Given { name, origin, .. } = setting;
    let protection = security::is_about_access(&name).then_some(Protection::Any);
    let why = "its value is not UTF-8".to_owned();
    let warning = format!("{origin}: not read: {why}");
    notes.not_read(protection, ConfigFault::Refused { origin, name, why }, Some(warning));
}

/// The variable for a setting: `URINGLOG_SHARDS` for `uringlog.shards`, and
/// `URINGLOG_NUM_PARTITIONS` for `num.partitions`.
fn own_variable(name: &str) -> String {
    let suffix = name.trim_start_matches("uringlog.").replace('.', "_").to_uppercase();
    format!("{OWN_PREFIX}{suffix}")
}

/// Finds the setting whose variable is most similar to this one. Returns the edit distance and the
/// setting's name.
fn nearest_setting(variable: &str) -> (usize, &'static str) {
    let other_names =
        ["dir", "durability", "forward"].into_iter().chain(listeners::NAMES.iter().copied());
    let names = Mode::Cluster.settings().map(|setting| setting.name).chain(other_names);
    let variable = variable.to_uppercase();
    let distances = names.map(|name| (strsim::osa_distance(&variable, &own_variable(name)), name));
    distances.min().expect("the table of settings is not empty")
}

/// The name of the setting that a `KAFKA_*` variable stands for; `None` for other variables.
///
/// Bitnami's image has a prefix of its own. It has no `__` for an underscore, and instead knows the
/// listeners `SASL_SSL` and `SASL_PLAINTEXT`. It also has no way to write the dashes in the names
/// of SCRAM mechanisms, which people often leave out for the other images too.
fn kafka_name(variable: &str) -> Option<String> {
    let name = match variable.strip_prefix(BITNAMI_PREFIX).map(dotted) {
        Some(name) => {
            name.replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext")
        }
        None => dotted(variable.strip_prefix(KAFKA_PREFIX)?),
    };
    Some(name.replace(".scram.sha.", ".scram-sha-").replace(".scram_sha_", ".scram-sha-"))
}

/// Converts a variable's name as Apache's and Confluent's images do: `_` is a dot, `__` is an
/// underscore, and `___` is a dash.
fn dotted(name: &str) -> String {
    name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}
