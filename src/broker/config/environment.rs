//! Settings in variables: our own, `URINGLOG_*`, and `KAFKA_*` as Kafka's container images name
//! them.

use super::server_settings::SERVER;
use super::source::{Given, Origin};
use super::{Notes, Sources, table};

const OWN: &str = "URINGLOG_";
pub(super) const KAFKAS: &str = "KAFKA_";

/// Parts of the names of variables that are for a JVM, for an image's scripts, or that Kubernetes
/// sets for a service called kafka.
const NO_SETTINGS: &[&str] = &[
    "_OPTS",
    "_JMX_",
    "_LOG4J_",
    "_SERVICE_HOST",
    "_SERVICE_PORT",
    "_TCP",
    "_HOME",
    "KAFKA_VERSION",
    "KAFKA_DEBUG",
    "KAFKA_ENABLE_KRAFT",
    "KAFKA_KRAFT_MODE",
    "KAFKA_GC_",
];

/// What the variables say, Kafka's first.
pub(super) fn read(sources: &Sources, notes: &mut Notes) -> Vec<Given> {
    let (mut given, mut unread) = (Vec::new(), None);
    for (variable, value) in &sources.environment {
        let origin = Origin::Variable(variable.clone());
        let Some(value) = value.to_str().map(|value| value.trim().to_owned()) else {
            if variable.starts_with(OWN) || variable.starts_with(KAFKAS) {
                notes.warn(&origin, "not read: its value is not UTF-8".to_owned());
            }
            continue;
        };
        if let Some(name) = kafka_name(variable) {
            if !sources.reads_kafka_variables {
                let is_obeyed = table::server(&name).is_some() || name.ends_with("listeners");
                unread = unread.or(is_obeyed.then_some(variable));
            } else if NO_SETTINGS.iter().any(|it| variable.contains(it))
                || value.starts_with("tcp://")
            {
                notes.ignored.push((origin, name, "it is no setting of a broker"));
            } else {
                given.push(Given { name, value, origin, is_kafkas: true });
            }
        } else if variable.starts_with(OWN) && !value.is_empty() {
            match nearest_own(variable) {
                (0, name) => given.push(Given::new(name, value, origin)),
                // Kubernetes sets it, too, to a URL.
                _ if variable == "URINGLOG_PORT" && value.parse::<u16>().is_ok() => {
                    notes.warn(&origin, "not read; set URINGLOG_LISTEN=HOST:PORT".to_owned());
                }
                (1 | 2, name) => {
                    notes.warn(&origin, format!("not read; did you mean {}?", own(name)))
                }
                // Those of the client commands, of scripts, of Kubernetes.
                _ => {}
            }
        }
    }
    if let Some(variable) = unread {
        let text = "Kafka's variables are read only with --kafka-env".to_owned();
        notes.warn(&Origin::Variable(variable.clone()), text);
    }
    given
}

/// `uringlog.shards` is `URINGLOG_SHARDS`, `num.partitions` is `URINGLOG_NUM_PARTITIONS`.
fn own(name: &str) -> String {
    format!("{OWN}{}", name.trim_start_matches("uringlog.").replace('.', "_").to_uppercase())
}

/// The setting whose variable differs least from this one, and in how many characters.
fn nearest_own(variable: &str) -> (usize, &'static str) {
    let others = ["dir", "durability", "listeners", "advertised.listeners"];
    let names = SERVER.iter().map(|setting| setting.name).chain(others);
    let variable = variable.to_uppercase();
    names.map(|name| (strsim::osa_distance(&variable, &own(name)), name)).min().expect("many")
}

/// Apache's and Confluent's images: `_` is a dot, `__` an underscore, `___` a dash. Bitnami's puts
/// `CFG_` in front.
fn kafka_name(variable: &str) -> Option<String> {
    let name = variable.strip_prefix(KAFKAS)?;
    let name = name.strip_prefix("CFG_").unwrap_or(name).to_lowercase();
    Some(name.replace('_', ".").replace("...", "-").replace("..", "_"))
}
