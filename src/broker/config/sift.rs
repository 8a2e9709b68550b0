//! Decides for each written setting whether the server obeys, ignores or refuses it.
//!
//! An alias is replaced by the setting's canonical name. A setting that only Kafka has is ignored
//! or refused.

use std::collections::HashMap;
use std::path::Path;

use super::listeners::ListenerState;
use super::mode::Mode;
use super::source::{Given, Origin};
use super::unread::Protection;
use super::value::Kind;
use super::{
    ConfigFault, LISTEN, Notes, Providers, check_setting, cluster_security, durability_setting,
    forward_settings, listeners, prefixed, refusals, remote, share_settings, table,
    unknown_setting,
};
use crate::log::config::Durability;
use crate::security::PEM_AS_PATH;
use crate::sorting::DynSort;

const OPEN_PLACEHOLDER: &str =
    "its placeholder names none of config.providers; write the value, or use the environment";

const CUT_SHORT: &str = "a listener's name ends at the first dot; in a variable, write its `_` as \
                         `__` and its `-` as `___`";

const NO_AUTHORIZER: &str = "without authorizer.class.name every client may do anything";

/// Prefixes under which every unknown name is ignored. A misspelt security setting could be among
/// those names, so each of them is examined for the protection that it asks for.
const IGNORED_PREFIXES: [&str; 3] = ["listener.", "principal.", "broker."];

/// The treatment of a setting that is not refused.
enum Treatment {
    /// The setting is obeyed. It has its canonical name here.
    Obeyed(Given),
    /// The setting is ignored for this reason.
    Ignored(&'static str),
    /// The setting is ignored for this reason. Its writer expects an effect, and so gets a warning.
    Warned(&'static str),
    /// Neither Kafka nor this server knows the name, but Kafka would start with it.
    Unknown { fault: ConfigFault, similar_name: Option<&'static str> },
    /// The setting is read by `listeners.rs` or `providers.rs`.
    ReadElsewhere,
}

/// Returns the settings to be obeyed, the weakest source first, and the faults of the refused ones.
pub(super) fn sift(
    written: Vec<Given>,
    mode: Mode,
    providers: &Providers<'_>,
    notes: &mut Notes,
) -> (Vec<Given>, Vec<ConfigFault>) {
    let settings = drop_overridden(&written, notes);
    let mut obeyed = Vec::new();
    let mut faults = Vec::new();
    for setting in &settings {
        let Given { name, value, origin, .. } = setting;
        let verdict = judge(setting, &settings, mode, providers);

        // Two kinds of settings never stop the start, even if they are faulty.
        if remote::is_left_over(setting, &settings) && fault_of(&verdict, mode).is_some() {
            notes.ignore(origin, name, "tiered storage is off");
            continue;
        }
        if share_settings::is_lenient(name)
            && let Some(fault) = fault_of(&verdict, mode)
        {
            notes.warnings.push(format!("{fault} (ignored)"));
            continue;
        }

        match verdict {
            Ok(Treatment::Obeyed(canonical)) => obeyed.push(canonical),
            Ok(Treatment::Ignored(why)) => {
                let base = prefixed::base_name(name);
                if IGNORED_PREFIXES.iter().any(|prefix| base.starts_with(prefix)) {
                    let fault = unknown_setting(name.clone(), origin.clone());
                    notes.not_read(Protection::of(base, value), fault, None);
                }
                notes.ignore(origin, name, mode.reason(why));
            }
            Ok(Treatment::Warned(why)) => notes.warn(origin, format!("{name} is ignored: {why}")),
            Ok(Treatment::Unknown { fault, similar_name }) => {
                let warning = format!("{fault} (ignored)");
                let protection = similar_name
                    .and_then(|similar| Protection::of(similar, value))
                    .or(Protection::of(name, value));
                notes.not_read(protection, fault, Some(warning));
            }
            Ok(Treatment::ReadElsewhere) => {}
            Err(fault) => faults.push(fault),
        }
    }

    match listeners::translate(&settings) {
        Ok(addresses) => obeyed.extend(addresses),
        Err(mut listener_faults) => {
            // A place that has a fault already gets no second one.
            listener_faults.retain(|new| faults.iter().all(|old| old.origin() != new.origin()));
            faults.extend(listener_faults);
        }
    }
    if !names_listen_host(&settings, &obeyed) && settings.iter().any(|setting| setting.is_for_kafka)
    {
        let text = "listeners is not set, so only this host can connect; Kafka's default is \
                    listeners=PLAINTEXT://:9092";
        notes.warnings.push(text.to_owned());
    }

    obeyed.dyn_sort_by_key(|setting| setting.origin.rank());
    (obeyed, faults)
}

/// The fault of a setting that is refused, or that would be obeyed but has an invalid value.
fn fault_of(verdict: &Result<Treatment, ConfigFault>, mode: Mode) -> Option<ConfigFault> {
    match verdict {
        Ok(Treatment::Obeyed(setting)) => check_setting(setting.clone(), mode).err(),
        Ok(_) => None,
        Err(fault) => Some(fault.clone()),
    }
}

/// Whether the operator has chosen the host to listen on. A `port` alone chooses none.
fn names_listen_host(settings: &[Given], obeyed: &[Given]) -> bool {
    let names_host = |setting: &Given| matches!(setting.name.as_str(), "listeners" | "host.name");
    let comes_from_port = |listen: &Given| {
        settings.iter().any(|setting| setting.name == "port" && setting.origin == listen.origin)
    };
    settings.iter().any(names_host)
        || obeyed.iter().any(|setting| setting.name == LISTEN && !comes_from_port(setting))
}

/// Drops each setting for Kafka whose name is given again later. Kafka reads only the last value,
/// and scripts rely on that when they append to the stock file.
fn drop_overridden(written: &[Given], notes: &mut Notes) -> Vec<Given> {
    let last_by_name: HashMap<_, _> =
        written.iter().map(|setting| (&setting.name, setting)).collect();
    let mut kept = Vec::new();
    for setting in written {
        let last = last_by_name[&setting.name];
        if !setting.is_for_kafka || last == setting {
            kept.push(setting.clone());
        } else if last.origin.rank() == setting.origin.rank() && last.value != setting.value {
            notes.warn(&setting.origin, format!("{} is set again at {}", last.name, last.origin));
        }
    }
    kept
}

/// Decides on the treatment of one of the `settings`, or refuses it.
fn judge(
    setting: &Given,
    settings: &[Given],
    mode: Mode,
    providers: &Providers<'_>,
) -> Result<Treatment, ConfigFault> {
    let name = setting.name.as_str();
    if let Some(why) = reason_to_warn(setting, settings) {
        return Ok(Treatment::Warned(why));
    }

    let canonical_name = match prefixed::split(name) {
        None => mode.canonical_name(name),
        Some(parts) => match listener_state(&parts, settings, mode) {
            ListenerState::Unknown | ListenerState::Unused
                if listeners::is_cut_short(settings, name) =>
            {
                return Err(refusal(setting, CUT_SHORT));
            }
            ListenerState::Unknown => {
                return Err(refusal(setting, "no listener has this name; see listeners"));
            }
            ListenerState::Unused => return Ok(Treatment::Ignored("that listener is not opened")),
            ListenerState::InUse if parts.setting(mode).is_none() => {
                return judge_prefixed(setting, parts.base);
            }
            ListenerState::InUse => prefixed::setting(name, mode).map(|definition| definition.name),
        },
    };
    if let Some(canonical_name) = canonical_name
        && let Some(definition) = prefixed::setting(canonical_name, mode)
        && definition.kind == Kind::Password
    {
        return judge_secret(setting, definition.name, providers);
    }

    let is_old_listener_name = listeners::OLD_NAMES.contains(&name);
    if is_old_listener_name && listeners::is_superseded(settings, name) {
        return Ok(Treatment::Ignored("the listeners beat it"));
    }
    let defines_listeners = is_old_listener_name || listeners::NAMES.contains(&name);
    if canonical_name.is_some() || defines_listeners {
        check_value_syntax(setting, canonical_name.unwrap_or(name), providers)?;
    }
    if defines_listeners || name.starts_with("config.providers") {
        return Ok(Treatment::ReadElsewhere);
    }
    if name == "broker.id" && setting.value == "-1" {
        return Ok(Treatment::Ignored("ids are not generated; see node.id"));
    }

    match canonical_name {
        Some(table::DURABILITY) => judge_durability(setting),
        Some(canonical_name) => {
            let canonical =
                Given::new(canonical_name, setting.value.clone(), setting.origin.clone());
            Ok(Treatment::Obeyed(canonical))
        }
        None => judge_unsupported(setting, settings, mode),
    }
}

fn refusal(setting: &Given, why: impl ToString) -> ConfigFault {
    ConfigFault::Refused {
        origin: setting.origin.clone(),
        name: setting.name.clone(),
        why: why.to_string(),
    }
}

/// Fills in the placeholders of a secret, or checks a secret that has none.
fn judge_secret(
    setting: &Given,
    canonical_name: &str,
    providers: &Providers<'_>,
) -> Result<Treatment, ConfigFault> {
    let filled = providers.resolve(&setting.value).map_err(|error| refusal(setting, error))?;
    if filled.is_none()
        && let Some(why) = reason_to_refuse_secret(setting)
    {
        return Err(refusal(setting, why));
    }
    let value = filled.unwrap_or_else(|| setting.value.clone());
    Ok(Treatment::Obeyed(Given::new(canonical_name, value, setting.origin.clone())))
}

/// Refuses a value with a placeholder that can't be filled, with stray syntax, or with PEM text.
fn check_value_syntax(
    setting: &Given,
    canonical_name: &str,
    providers: &Providers<'_>,
) -> Result<(), ConfigFault> {
    providers.resolve(&setting.value).map_err(|error| refusal(setting, error))?;
    if setting.is_for_kafka
        && let Some(why) = syntax_mistake(canonical_name, &setting.value)
    {
        return Err(refusal(setting, why));
    }
    if setting.value.contains("-----BEGIN") {
        return Err(refusal(setting, PEM_AS_PATH));
    }
    Ok(())
}

fn judge_durability(setting: &Given) -> Result<Treatment, ConfigFault> {
    let durability = match setting.value.as_str() {
        "device" => Durability::Device,
        "page-cache" => Durability::PageCache,
        _ => return Err(refusal(setting, "write device or page-cache")),
    };
    Ok(Treatment::Obeyed(durability_setting(durability, setting.origin.clone())))
}

/// Judges a name that is no setting of this server in this mode.
fn judge_unsupported(
    setting: &Given,
    settings: &[Given],
    mode: Mode,
) -> Result<Treatment, ConfigFault> {
    let Given { name, value, .. } = setting;
    if name == "metadata.log.dir" && !value.is_empty() && !is_data_directory(value, settings) {
        let why = "the metadata log lies in the data directory; move __cluster_metadata-0 there \
                   and remove it";
        return Err(refusal(setting, why));
    }
    if let Some(why) = reason_to_ignore_in_mode(name, mode) {
        return Ok(Treatment::Ignored(why));
    }
    if forward_settings::is_needless(name, value) {
        return Ok(Treatment::Ignored("the connections to the hub need none"));
    }
    if let Some(remedy) = refusals::remedy(name, value) {
        return Err(refusal(setting, remedy));
    }
    judge_foreign(setting, mode)
}

/// The state of the listener that a prefixed name refers to. The controllers' listener is never
/// opened, but a broker in a cluster connects to it, and so uses its settings for clients.
fn listener_state(parts: &prefixed::Prefixed<'_>, settings: &[Given], mode: Mode) -> ListenerState {
    let is_for_connecting_to_controllers = mode == Mode::Cluster
        && parts.listener.eq_ignore_ascii_case(&listeners::controller_listener(settings))
        && cluster_security::is_client_setting(parts.base);
    if is_for_connecting_to_controllers {
        ListenerState::InUse
    } else {
        listeners::state(settings, parts.listener)
    }
}

/// The reason to ignore a setting that concerns other nodes or the other mode. A server that had to
/// obey such a setting would refuse it.
fn reason_to_ignore_in_mode(name: &str, mode: Mode) -> Option<&'static str> {
    match mode {
        Mode::Standalone => {
            let name_in_cluster = Mode::Cluster.canonical_name(name)?;
            name_in_cluster.starts_with("uringlog.").then_some("this server joins no cluster")
        }
        Mode::Cluster => {
            let is_for_controllers =
                name == "delete.topic.enable" || name.ends_with("policy.class.name");
            is_for_controllers.then_some("the controllers' own setting decides")
        }
    }
}

/// The reason to ignore a setting with a warning. Kafka would be no stricter with such a setting.
fn reason_to_warn(setting: &Given, settings: &[Given]) -> Option<&'static str> {
    let Given { name, value, origin, is_for_kafka } = setting;
    if !is_for_kafka || value.is_empty() {
        return refusals::warning(name, value);
    }

    let is_set = |other_name: &str| {
        let last = settings.iter().rfind(|other| other.name == other_name);
        last.is_some_and(|other| !other.value.is_empty())
    };
    let has_authorizer = is_set("authorizer.class.name");
    let is_variable = origin.is_kafka_variable();
    match name.as_str() {
        "super.users" if !has_authorizer => Some(NO_AUTHORIZER),
        "allow.everyone.if.no.acl.found" if !has_authorizer && is_variable => {
            value.eq_ignore_ascii_case("false").then_some(NO_AUTHORIZER)
        }
        "security.protocol" if listeners::have_security(settings) => {
            Some("it is a client's setting; each listener has its own protocol")
        }
        "zookeeper.connect" if is_variable && is_set("process.roles") => {
            Some("with process.roles Kafka has no ZooKeeper either")
        }
        _ if table::canonical_name(name).is_some() => None,
        _ => match table::topic_setting(name) {
            Some(config) if config.synonyms.iter().any(|synonym| is_set(synonym.name)) => {
                Some("it is a topic's config, and the server's setting is given too")
            }
            _ => refusals::warning(name, value),
        },
    }
}

/// Judges a listener's setting that the server can't obey. `base` is its name without the prefix.
/// The setting is ignored if `base` would be ignored, and refused otherwise.
fn judge_prefixed(setting: &Given, base: &str) -> Result<Treatment, ConfigFault> {
    if table::canonical_name(base).is_some() {
        let why = format!("{base} can't have this prefix; see docs/listeners.md");
        return Err(refusal(setting, why));
    }
    if let Some(remedy) = refusals::remedy(base, &setting.value) {
        return Err(refusal(setting, remedy));
    }

    let unprefixed = Given { name: base.to_owned(), ..setting.clone() };
    let hint = match judge_foreign(&unprefixed, Mode::Standalone) {
        Ok(Treatment::Ignored(why)) => return Ok(Treatment::Ignored(why)),
        Ok(Treatment::Unknown {
            fault: ConfigFault::Unknown { hint, .. },
            similar_name: Some(_),
        }) => hint,
        Err(ConfigFault::Unknown { hint, .. }) => hint,
        _ => None,
    };
    let why = hint.as_deref().unwrap_or("no such setting or mechanism exists here; remove it");
    Err(refusal(setting, why))
}

/// The reason to refuse a secret: it is visible as an argument, or has an unfilled placeholder.
/// Quotes and `#` are accepted, because they may well be part of a secret.
fn reason_to_refuse_secret(setting: &Given) -> Option<&'static str> {
    let Given { name, value, origin, is_for_kafka } = setting;
    let is_module_without_options = name.ends_with("jaas.config") && !value.contains('=');
    let is_certificate = name.contains("certificate") || name.ends_with(".ca.pem");
    let is_public = value.is_empty() || is_certificate || is_module_without_options;
    if *origin == Origin::Set && !is_public {
        return Some(
            "all users of the host see arguments; put it into the file or the environment",
        );
    }

    let has_brackets = |open: &str, close: &str| {
        value.split_once(open).is_some_and(|(_, rest)| rest.contains(close))
    };
    let has_placeholder = has_brackets("${", "}") || has_brackets("{{", "}}");
    (*is_for_kafka && has_placeholder).then_some(OPEN_PLACEHOLDER)
}

/// Judges a name that this server doesn't have, and that no rule in `refusals.rs` objects to.
fn judge_foreign(setting: &Given, mode: Mode) -> Result<Treatment, ConfigFault> {
    let Given { name, origin, is_for_kafka, .. } = setting.clone();

    // Many names are ignored by their prefix, so misspellings have to be found first.
    let lower_name = name.to_lowercase();
    let similar_name = table::important_names().find(|known| {
        *known != name
            && known.len().abs_diff(name.len()) <= 2
            && strsim::osa_distance(&lower_name, known) <= 2
    });
    let is_misspelt = similar_name.is_some() || table::topic_setting(&name).is_some();
    // People copy Compose files, and the file of a cluster's other brokers, with their
    // misspellings. Kafka starts with those, so this server does too.
    let is_copied = origin.is_kafka_variable() || (is_for_kafka && mode == Mode::Cluster);
    if name.starts_with("uringlog.") || (is_misspelt && !is_copied) {
        return Err(unknown_setting(name, origin));
    }
    if is_misspelt {
        return Ok(Treatment::Unknown { fault: unknown_setting(name, origin), similar_name });
    }

    if let Some(why) = table::unsupported(&name) {
        return Ok(Treatment::Ignored(why));
    }
    if refusals::rule(&name).is_some() {
        return Ok(Treatment::Ignored("it is switched off"));
    }
    if name.contains(".class") {
        return Err(refusal(setting, refusals::PLUGIN));
    }
    let is_tolerated = origin.is_kafka_variable() || (is_for_kafka && name.contains('.'));
    let fault = unknown_setting(name, origin);
    if is_tolerated { Ok(Treatment::Unknown { fault, similar_name: None }) } else { Err(fault) }
}

/// The reason why a value in Kafka's syntax is not what its writer meant. That syntax has no
/// quotes, and no comments after a value.
fn syntax_mistake(name: &str, value: &str) -> Option<&'static str> {
    let is_directory = name.starts_with("log.dir");
    let has_drive_letter = value.get(1..2) == Some(":");
    if value.contains("${") || value.contains("{{") {
        Some(OPEN_PLACEHOLDER)
    } else if value.starts_with(['"', '\'', '[']) {
        Some("quotes and brackets would be part of the value; remove them")
    } else if value.contains(" #") || value.contains("\t#") {
        Some("the comment would be part of the value; give it a line of its own")
    } else if is_directory
        && (value.is_empty() || has_drive_letter || value.contains(char::is_control))
    {
        Some("this is no path on Linux; write one such as /var/lib/kafka")
    } else {
        None
    }
}

fn is_data_directory(path: &str, settings: &[Given]) -> bool {
    let last_given =
        |name| settings.iter().rfind(|setting| table::canonical_name(&setting.name) == Some(name));
    let directory = last_given("log.dirs").or(last_given("log.dir"));
    directory.is_some_and(|setting| Path::new(&setting.value) == Path::new(path))
}
