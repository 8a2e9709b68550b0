//! Settings in variables: our own, `URINGLOG_*`, and `KAFKA_*` as Kafka's container images name
//! them.

use std::ffi::OsStr;

use super::declared::{LIST_VARIABLE, SEPARATOR_VARIABLE};
use super::mode::Mode;
use super::source::{Given, Origin};
use super::unread::Protection;
use super::{ConfigFault, Notes, Sources, escapes, images, listeners, refusals, security, table};

const OWN: &str = "URINGLOG_";
pub(super) const KAFKAS: &str = "KAFKA_";
pub(super) const BITNAMIS: &str = "KAFKA_CFG_";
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

/// Settings whose names hold a word of the operator's choice, which may fit any of those patterns.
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

/// Reads the settings in the environment. Those from Kafka's variables come first.
pub(super) fn read(sources: &Sources, notes: &mut Notes) -> Vec<Given> {
    let mut given = Vec::new();
    for (variable, value) in &sources.environment {
        let origin = Origin::Variable(variable.clone());
        let text = value.to_string_lossy().trim().to_owned();
        let setting = |name| Given { name, value: text.clone(), origin, is_kafkas: true };
        let setting = match (kafka_name(variable), variable.strip_prefix(OWN)) {
            (Some(_), _) if !sources.reads_kafka_variables || images::reads(variable) => None,
            (Some(_), _) if [LIST_VARIABLE, SEPARATOR_VARIABLE].contains(&variable.as_str()) => {
                None
            }
            (Some(name), _) if is_no_setting(variable, &name, &text) => {
                let Given { origin, name, .. } = setting(name);
                notes.ignored.push((origin, name, "it is no setting of a broker"));
                None
            }
            (Some(name), _) => {
                let setting = setting(name);
                let value = escapes::read(&setting.name, &text, &setting.origin, notes);
                value.map(|value| Given { value, ..setting })
            }
            (None, Some(rest)) if !text.is_empty() => {
                own_setting(variable, Given { is_kafkas: false, ..setting(dotted(rest)) }, notes)
            }
            (None, _) => None,
        };
        if let Some(setting) = setting
            && is_text(&setting, value, notes)
        {
            given.push(setting);
        }
    }
    given
}

/// Takes note of what in the environment is meant for Kafka and not read, unless the same is
/// `written` elsewhere.
pub(super) fn note_unread(sources: &Sources, written: &[Given], notes: &mut Notes) {
    let is_on = sources.reads_kafka_variables;
    let is_declined = !is_on && sources.environment.contains_key(SWITCH);
    let mut is_told = false;
    for (variable, value) in &sources.environment {
        let origin = Origin::Variable(variable.clone());
        let value = value.to_string_lossy();
        let name = kafka_name(variable);
        let value = value.trim();
        if JVM_VARIABLES.contains(&variable.as_str()) && (is_on || (name.is_some() && !is_declined))
        {
            notes.jvm_options(&origin, value);
        }
        let Some(name) = name.filter(|setting_name| !is_on && table::is_known(setting_name)) else {
            continue;
        };
        let last = written.iter().rfind(|setting| setting.name == name);
        let is_missed = !is_declined && last.is_none_or(|setting| setting.value != value);
        let protection = if is_missed { Protection::of(&name, value) } else { None };
        let text = "Kafka's variables are read only with --kafka-env";
        let is_obeyed = table::server(&name).is_some() || name.ends_with("listeners");
        let warning = (is_obeyed && !is_told).then(|| format!("{origin}: {text}"));
        is_told |= is_obeyed;
        let why = format!("{text}; pass it, or set {SWITCH}=false to serve without them");
        notes.not_read(protection, ConfigFault::Refused { origin, name, why }, warning);
    }
}

fn is_no_setting(variable: &str, name: &str, value: &str) -> bool {
    let is_link = variable.ends_with("_PORT") && value.starts_with("tcp://");
    !FREE_NAMES.iter().any(|prefix| name.starts_with(prefix))
        && !refusals::matches("KAFKA_TLS_*_CLIENT_AUTH", variable)
        && (is_link || NO_SETTINGS.iter().any(|pattern| refusals::matches(pattern, variable)))
}

/// The setting that one of our own variables stands for. `written` has its name in Kafka's way.
fn own_setting(variable: &str, written: Given, notes: &mut Notes) -> Option<Given> {
    let Given { name, value, origin, .. } = &written;
    let (meant, hint) = match nearest_own(variable) {
        (0, name) => return Some(Given { name: name.to_owned(), ..written }),
        _ if name.starts_with("listener.name.") => return Some(written),
        // Kubernetes sets it, too, to a URL.
        _ if variable == "URINGLOG_PORT" && value.parse::<u16>().is_ok() => {
            (name.as_str(), Some("set URINGLOG_LISTEN=HOST:PORT".to_owned()))
        }
        _ if is_no_setting(variable, name, value) => return None,
        (1 | 2, name) => (name, Some(format!("did you mean {}?", own(name)))),
        // Most are those of the client commands, or of scripts.
        _ => (name.as_str(), None),
    };
    let warning = hint.as_ref().map(|hint| format!("{origin}: not read; {hint}"));
    let fault = ConfigFault::Unknown { origin: origin.clone(), name: name.clone(), hint };
    notes.not_read(Protection::of(meant, value), fault, warning);
    None
}

/// Whether the variable's `value` is UTF-8; if not, that is noted.
fn is_text(Given { name, origin, .. }: &Given, value: &OsStr, notes: &mut Notes) -> bool {
    if value.to_str().is_none() {
        let why = "its value is not UTF-8".to_owned();
        let warning = Some(format!("{origin}: not read: {why}"));
        let fault = ConfigFault::Refused { origin: origin.clone(), name: name.clone(), why };
        notes.not_read(security::is_about_access(name).then_some(Protection::Any), fault, warning);
    }
    value.to_str().is_some()
}

/// `uringlog.shards` is `URINGLOG_SHARDS`, `num.partitions` is `URINGLOG_NUM_PARTITIONS`.
fn own(name: &str) -> String {
    format!("{OWN}{}", name.trim_start_matches("uringlog.").replace('.', "_").to_uppercase())
}

/// The setting whose variable differs least from this one, and in how many characters.
fn nearest_own(variable: &str) -> (usize, &'static str) {
    let others = ["dir", "durability"].into_iter().chain(listeners::NAMES.iter().copied());
    let names = Mode::Cluster.settings().map(|setting| setting.name).chain(others);
    let variable = variable.to_uppercase();
    names.map(|name| (strsim::osa_distance(&variable, &own(name)), name)).min().expect("many")
}

/// Bitnami's image has a prefix of its own, and no `__`: it knows two listeners' names instead. It
/// has no way to write a dash, and SCRAM's names are often written without one for the others too.
fn kafka_name(variable: &str) -> Option<String> {
    let name = match variable.strip_prefix(BITNAMIS).map(dotted) {
        Some(name) => {
            name.replace("sasl.ssl", "sasl_ssl").replace("sasl.plaintext", "sasl_plaintext")
        }
        None => dotted(variable.strip_prefix(KAFKAS)?),
    };
    Some(name.replace(".scram.sha.", ".scram-sha-").replace(".scram_sha_", ".scram-sha-"))
}

/// Converts a variable's name as Apache's and Confluent's images do: `_` is a dot, `__` an
/// underscore, and `___` a dash.
fn dotted(name: &str) -> String {
    name.to_lowercase().replace('_', ".").replace("...", "-").replace("..", "_")
}
