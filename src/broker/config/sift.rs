//! Selects the settings that the server obeys from those that were written. Aliases are translated
//! to our names, and each setting that only Kafka has is either ignored or refused.

use std::collections::HashMap;
use std::path::Path;

use super::mode::Mode;
use super::source::{Given, Origin};
use super::unread::Protection;
use super::value::Kind;
use super::{
    ConfigFault, LISTEN, Notes, Providers, check_one, cluster_security, durability_setting,
    listeners, not_a_setting, prefixed, refusals, remote, share_settings, table,
};
use crate::log::config::Durability;
use crate::security::PEM_AS_PATH;
use crate::sorting::DynSort;

const OPEN_PLACEHOLDER: &str =
    "its placeholder names none of config.providers; write the value, or use the environment";

const CUT_SHORT: &str = "a listener's name ends at the first dot; in a variable, write its `_` as \
                         `__` and its `-` as `___`";

const NO_AUTHORIZER: &str = "without authorizer.class.name every client may do anything";

/// Families that are ignored whole, and where a protection under a wrong name would land.
const LOOSE_FAMILIES: [&str; 3] = ["listener.", "principal.", "broker."];

/// The way in which the server treats a setting.
enum Treatment {
    Obeyed(Given),
    Ignored(&'static str),
    /// Ignored, though its writer expects something of it.
    Warned(&'static str),
    /// The name is unknown, but Kafka would start with it. The second field is a known name that
    /// it resembles.
    Strange(ConfigFault, Option<&'static str>),
    /// See `listeners.rs` and `providers.rs`.
    ReadElsewhere,
}

/// The settings to be obeyed, the weakest source first, and what is refused.
pub(super) fn sift(
    given: Vec<Given>,
    mode: Mode,
    providers: &Providers<'_>,
    notes: &mut Notes,
) -> (Vec<Given>, Vec<ConfigFault>) {
    let given = last_ones(given, notes);
    let mut obeyed = Vec::new();
    let mut faults = Vec::new();
    for setting in &given {
        let Given { name, value, origin, .. } = setting;
        let judged = judge(setting, &given, mode, providers);
        let fault = || match &judged {
            Ok(Treatment::Obeyed(own)) => check_one(own.clone(), mode).err(),
            other => other.as_ref().err().cloned(),
        };
        if remote::is_left_over(setting, &given) && fault().is_some() {
            notes.ignored.push((origin.clone(), name.clone(), "tiered storage is off"));
            continue;
        }
        if share_settings::is_lenient(name)
            && let Some(fault) = fault()
        {
            notes.warnings.push(format!("{fault} (ignored)"));
            continue;
        }
        match judged {
            Ok(Treatment::Obeyed(own)) => obeyed.push(own),
            Ok(Treatment::Ignored(why)) => {
                let base = prefixed::split(name).map_or(name.as_str(), |parts| parts.base);
                if LOOSE_FAMILIES.iter().any(|family| base.starts_with(family)) {
                    let fault = not_a_setting(name.clone(), origin.clone());
                    notes.not_read(Protection::of(base, value), fault, None);
                }
                notes.ignored.push((origin.clone(), name.clone(), mode.reason(why)));
            }
            Ok(Treatment::Warned(why)) => notes.warn(origin, format!("{name} is ignored: {why}")),
            Ok(Treatment::Strange(fault, meant)) => {
                let warning = Some(format!("{fault} (ignored)"));
                let protection = meant.and_then(|meant_name| Protection::of(meant_name, value));
                notes.not_read(protection.or(Protection::of(name, value)), fault, warning);
            }
            Ok(Treatment::ReadElsewhere) => {}
            Err(fault) => faults.push(fault),
        }
    }
    match listeners::translate(&given) {
        Ok(addresses) => obeyed.extend(addresses),
        Err(mut more) => {
            more.retain(|new| faults.iter().all(|told| told.origin() != new.origin()));
            faults.extend(more);
        }
    }
    let is_address = |setting: &Given| ["listeners", "host.name"].contains(&setting.name.as_str());
    let is_port = |origin: &Origin| {
        given.iter().any(|setting| setting.name == "port" && setting.origin == *origin)
    };
    let has_address = given.iter().any(is_address)
        || obeyed.iter().any(|setting| setting.name == LISTEN && !is_port(&setting.origin));
    if !has_address && given.iter().any(|setting| setting.is_kafkas) {
        let text = "listeners is not set, so only this host can connect; Kafka's default is \
                    listeners=PLAINTEXT://:9092";
        notes.warnings.push(text.to_owned());
    }
    obeyed.dyn_sort_by_key(|setting| setting.origin.rank());
    (obeyed, faults)
}

/// Keeps only the last value of each name that was written for Kafka. Kafka does the same, and
/// scripts rely on it when they append to the stock file.
fn last_ones(given: Vec<Given>, notes: &mut Notes) -> Vec<Given> {
    let last: HashMap<_, _> = given.iter().map(|setting| (&setting.name, setting)).collect();
    let counts = |setting: &&Given| {
        let last = last[&setting.name];
        if setting.is_kafkas
            && last.origin.rank() == setting.origin.rank()
            && last.value != setting.value
        {
            notes.warn(&setting.origin, format!("{} is set again at {}", last.name, last.origin));
        }
        !setting.is_kafkas || last == *setting
    };
    given.iter().filter(counts).cloned().collect()
}

fn judge(
    setting: &Given,
    all: &[Given],
    mode: Mode,
    providers: &Providers<'_>,
) -> Result<Treatment, ConfigFault> {
    let name = setting.name.as_str();
    let value = setting.value.as_str();
    let origin = &setting.origin;
    let refused = |why: &str| ConfigFault::Refused {
        origin: origin.clone(),
        name: name.to_owned(),
        why: why.to_owned(),
    };
    if let Some(why) = without_effect(setting, all) {
        return Ok(Treatment::Warned(why));
    }
    let own = match prefixed::split(name) {
        None => mode.own_name(name),
        Some(parts) => match (is_in_use(&parts, all, mode), parts.setting(mode)) {
            (None | Some(false), _) if listeners::is_cut_short(all, name) => {
                return Err(refused(CUT_SHORT));
            }
            (None, _) => return Err(refused("no listener has this name; see listeners")),
            (Some(false), _) => return Ok(Treatment::Ignored("that listener is not opened")),
            (Some(true), Some(_)) => prefixed::setting(name, mode).map(|known| known.name),
            (Some(true), None) => {
                return judge_prefixed(setting, parts.base)
                    .map_err(|error| refused(&error.to_string()));
            }
        },
    };
    let known = own.and_then(|own_name| prefixed::setting(own_name, mode));
    if let Some(secret) = known.filter(|known| known.kind == Kind::Password) {
        let filled = providers.resolve(value).map_err(|why| refused(&why.to_string()))?;
        if filled.is_none()
            && let Some(why) = exposure(setting)
        {
            return Err(refused(why));
        }
        let value = filled.unwrap_or_else(|| value.to_owned());
        return Ok(Treatment::Obeyed(Given::new(secret.name, value, origin.clone())));
    }
    let is_old = listeners::OLD_NAMES.contains(&name);
    if is_old && listeners::is_superseded(all, name) {
        return Ok(Treatment::Ignored("the listeners beat it"));
    }
    let is_listener = is_old || listeners::NAMES.contains(&name);
    if own.is_some() || is_listener {
        providers.resolve(value).map_err(|why| refused(&why.to_string()))?;
        if setting.is_kafkas
            && let Some(why) = misreading(own.unwrap_or(name), value)
        {
            return Err(refused(why));
        }
        if value.contains("-----BEGIN") {
            return Err(refused(PEM_AS_PATH));
        }
    }
    let durability = |mode| Ok(Treatment::Obeyed(durability_setting(mode, origin.clone())));
    match (own, name, value) {
        _ if is_listener || name.starts_with("config.providers") => Ok(Treatment::ReadElsewhere),
        (_, "broker.id", "-1") => Ok(Treatment::Ignored("ids are not generated; see node.id")),
        (Some(table::DURABILITY), _, "device") => durability(Durability::Device),
        (Some(table::DURABILITY), _, "page-cache") => durability(Durability::PageCache),
        (Some(table::DURABILITY), ..) => Err(refused("write device or page-cache")),
        (Some(own), ..) => Ok(Treatment::Obeyed(Given::new(own, value.to_owned(), origin.clone()))),
        (_, "metadata.log.dir", _) if !value.is_empty() && !is_data_directory(value, all) => {
            Err(refused(
                "the metadata log lies in the data directory; move __cluster_metadata-0 there and \
                 remove it",
            ))
        }
        _ => match (of_others(name, mode), refusals::remedy(name, value)) {
            (Some(why), _) => Ok(Treatment::Ignored(why)),
            (None, Some(remedy)) => Err(refused(remedy)),
            (None, None) => judge_foreign(setting, mode),
        },
    }
}

/// Whether a listener's setting has a use; `None` when no listener has the name. The controllers'
/// listener is not opened here, but a broker in a cluster connects to it.
fn is_in_use(name: &prefixed::Prefixed<'_>, all: &[Given], mode: Mode) -> Option<bool> {
    let is_connected_to = mode == Mode::Cluster
        && name.listener.eq_ignore_ascii_case(&listeners::of_controllers(all))
        && cluster_security::is_of_clients(name.base);
    if is_connected_to { Some(true) } else { listeners::is_opened(all, name.listener) }
}

/// The reason for ignoring a setting that is meant for other nodes, although a server that had to
/// obey the setting would refuse it.
fn of_others(name: &str, mode: Mode) -> Option<&'static str> {
    match mode {
        Mode::Standalone => {
            let own =
                Mode::Cluster.own_name(name).filter(|own_name| own_name.starts_with("uringlog."));
            own.map(|_| "this server joins no cluster")
        }
        Mode::Cluster => (name == "delete.topic.enable" || name.ends_with("policy.class.name"))
            .then_some("the controllers' own setting decides"),
    }
}

/// The reason for ignoring a setting with a warning, in cases where Kafka would be no stricter with
/// that setting.
fn without_effect(setting: &Given, all: &[Given]) -> Option<&'static str> {
    let Given { name, value, origin, is_kafkas } = setting;
    let is_set = |name: &str| {
        all.iter().rfind(|other| other.name == name).is_some_and(|other| !other.value.is_empty())
    };
    let is_open = !is_set("authorizer.class.name");
    let is_variable = origin.is_kafka_variable();
    match name.as_str() {
        _ if !is_kafkas || value.is_empty() => refusals::warning(name, value),
        "super.users" if is_open => Some(NO_AUTHORIZER),
        "allow.everyone.if.no.acl.found" if is_open && is_variable => {
            value.eq_ignore_ascii_case("false").then_some(NO_AUTHORIZER)
        }
        "security.protocol" if listeners::have_security(all) => {
            Some("it is a client's setting; each listener has its own protocol")
        }
        "zookeeper.connect" if is_variable && is_set("process.roles") => {
            Some("with process.roles Kafka has no ZooKeeper either")
        }
        _ if table::own_name(name).is_some() => None,
        _ => match table::topic_setting(name) {
            Some(topics) if topics.synonyms.iter().any(|synonym| is_set(synonym.name)) => {
                Some("it is a topic's config, and the server's setting is given too")
            }
            _ => refusals::warning(name, value),
        },
    }
}

/// The reason why a setting with a listener's prefix is refused.
#[derive(Debug, thiserror::Error)]
enum PrefixedError {
    #[error("{base} can't have this prefix; see docs/dev/security.md")]
    NotPerListener { base: String },
    #[error("{remedy}")]
    Unsupported { remedy: &'static str },
    #[error("{hint}")]
    Misspelled { hint: String },
    #[error("no such setting or mechanism exists here; remove it")]
    Unknown,
}

/// Judges a listener's setting that is not obeyed, as it would be judged without the prefix.
fn judge_prefixed(setting: &Given, base: &str) -> Result<Treatment, PrefixedError> {
    if table::own_name(base).is_some() {
        return Err(PrefixedError::NotPerListener { base: base.to_owned() });
    }
    if let Some(remedy) = refusals::remedy(base, &setting.value) {
        return Err(PrefixedError::Unsupported { remedy });
    }
    match judge_foreign(&Given { name: base.to_owned(), ..setting.clone() }, Mode::Standalone) {
        Ok(ignored @ Treatment::Ignored(_)) => Ok(ignored),
        Ok(Treatment::Strange(ConfigFault::Unknown { hint: Some(hint), .. }, Some(_)))
        | Err(ConfigFault::Unknown { hint: Some(hint), .. }) => {
            Err(PrefixedError::Misspelled { hint })
        }
        _ => Err(PrefixedError::Unknown),
    }
}

/// The reason for refusing a secret, if there is one. Quotes and `#` are no reason, since they may
/// well be part of the secret.
fn exposure(Given { name, value, origin, is_kafkas }: &Given) -> Option<&'static str> {
    let is_public = value.is_empty()
        || name.contains("certificate")
        || (name.ends_with("jaas.config") && !value.contains('='));
    let has_placeholder = [("${", "}"), ("{{", "}}")]
        .iter()
        .any(|(start, end)| value.split_once(start).is_some_and(|(_, after)| after.contains(end)));
    if *origin == Origin::Set && !is_public {
        Some("all users of the host see arguments; put it into the file or the environment")
    } else {
        (*is_kafkas && has_placeholder).then_some(OPEN_PLACEHOLDER)
    }
}

/// A name that is neither ours nor refused.
fn judge_foreign(setting: &Given, mode: Mode) -> Result<Treatment, ConfigFault> {
    let Given { name, origin, is_kafkas, .. } = setting.clone();
    // Whole families are ignored by their prefix; a slip must not vanish among them.
    let lower = name.to_lowercase();
    let meant = table::names_that_matter().find(|known| {
        *known != name
            && known.len().abs_diff(name.len()) <= 2
            && strsim::osa_distance(&lower, known) <= 2
    });
    let is_slip = meant.is_some() || table::topic_setting(&name).is_some();
    // Compose files are copied with their slips, and so is the file of a cluster's other brokers.
    let is_copied = origin.is_kafka_variable() || (is_kafkas && mode == Mode::Cluster);
    if name.starts_with("uringlog.") || (is_slip && !is_copied) {
        return Err(not_a_setting(name, origin));
    }
    // Kafka starts with them.
    if is_slip {
        return Ok(Treatment::Strange(not_a_setting(name, origin), meant));
    }
    match table::unsupported(&name).or(refusals::rule(&name).map(|_| "it is switched off")) {
        Some(why) => Ok(Treatment::Ignored(why)),
        None if name.contains(".class") => {
            Err(ConfigFault::Refused { origin, name, why: refusals::PLUGIN.to_owned() })
        }
        None if origin.is_kafka_variable() || (is_kafkas && name.contains('.')) => {
            Ok(Treatment::Strange(not_a_setting(name, origin), None))
        }
        None => Err(not_a_setting(name, origin)),
    }
}

/// The reason why a value in Kafka's syntax does not mean what its writer intended. That syntax has
/// no quotes, and no comments after a value.
fn misreading(name: &str, value: &str) -> Option<&'static str> {
    let is_directory = name.starts_with("log.dir");
    if value.contains("${") || value.contains("{{") {
        Some(OPEN_PLACEHOLDER)
    } else if value.starts_with(['"', '\'', '[']) {
        Some("quotes and brackets would be part of the value; remove them")
    } else if value.contains(" #") || value.contains("\t#") {
        Some("the comment would be part of the value; give it a line of its own")
    } else if is_directory
        && (value.is_empty() || value.get(1..2) == Some(":") || value.contains(char::is_control))
    {
        Some("this is no path on Linux; write one such as /var/lib/kafka")
    } else {
        None
    }
}

fn is_data_directory(path: &str, all: &[Given]) -> bool {
    let find = |name| all.iter().rfind(|setting| table::own_name(&setting.name) == Some(name));
    find("log.dirs")
        .or(find("log.dir"))
        .is_some_and(|setting| Path::new(&setting.value) == Path::new(path))
}
