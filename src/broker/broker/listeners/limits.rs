//! Derives the limits on connections from the settings and the quotas.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs};

use crate::broker::clients::quota::part;
use crate::broker::metadata::settings::Settings;
use crate::config::{ConfigFault, ServerConfig};
use crate::net::{LimitRules, Scope};

const PER_IP: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";

/// The reason why an entry of [`OVERRIDES`] can't be used.
#[derive(Debug, thiserror::Error)]
enum OverrideError {
    #[error("write HOST:NUMBER")]
    Malformed,
    #[error(transparent)]
    Unresolved(#[from] io::Error),
}

pub(super) fn rules(config: &ServerConfig, settings: &Settings) -> Result<LimitRules, ConfigFault> {
    let mut open_max = broker_and_listener_limits(config, "max.connections");
    let mut rates = broker_and_listener_limits(config, "max.connection.creation.rate");

    let overrides = config.value(OVERRIDES).unwrap_or_default();
    if overrides.is_empty() && config.value(PER_IP) == Some("0") {
        return Err(config.fault(PER_IP, &format!("0 lets nobody in without {OVERRIDES}")));
    }
    if let Some(limit) = parse_limit(config.value(PER_IP)) {
        open_max.insert(Scope::Address(None), limit);
    }
    for entry in overrides.split_terminator(',') {
        let limits = resolve_override(entry)
            .map_err(|error| config.fault(OVERRIDES, &format!("{entry:?}: {error}")))?;
        open_max.extend(limits);
    }

    add_rate_quotas(&mut rates, settings);
    let descriptors = u32::try_from(config.descriptors.connections).ok();
    Ok(LimitRules { open_max, rates, inter_broker: inter_broker(config), descriptors })
}

/// Reads a setting that the broker and each listener may have.
fn broker_and_listener_limits(config: &ServerConfig, name: &str) -> HashMap<Scope, u32> {
    let mut limits = HashMap::new();
    if let Some(limit) = parse_limit(config.value(name)) {
        limits.insert(Scope::Broker, limit);
    }
    for (number, listener) in config.listeners.iter().enumerate() {
        if let Some(limit) = parse_limit(config.of_listener(&listener.name).own(name)) {
            limits.insert(Scope::Listener(number), limit);
        }
    }
    limits
}

/// Adds the quotas on the rate of new connections. Invalid quotas are ignored.
fn add_rate_quotas(rates: &mut HashMap<Scope, u32>, settings: &Settings) {
    for (entity, quotas) in settings.quotas() {
        let Some(name) = entity.get(part::IP) else { continue };
        // An entity without a name is the default for all addresses.
        let Ok(address) = name.as_deref().map(str::parse).transpose() else { continue };
        let Some(rate) = quotas.get("connection_creation_rate") else { continue };
        if let Ok(limit) = rate.round().to_string().parse() {
            rates.insert(address_scope(address), limit);
        }
    }
}

fn parse_limit(text: Option<&str>) -> Option<u32> {
    text?.parse().ok()
}

/// The number of the inter-broker listener, unless all clients have to share it.
fn inter_broker(config: &ServerConfig) -> Option<usize> {
    let cluster = config.cluster.as_ref()?;
    if config.listeners.len() <= 1 {
        return None;
    }
    config.listeners.iter().position(|listener| listener.name == cluster.inter_broker_listener)
}

/// Parses `HOST:NUMBER`, and returns that limit for each address of the host.
fn resolve_override(entry: &str) -> Result<Vec<(Scope, u32)>, OverrideError> {
    let (host, limit) = entry.rsplit_once(':').ok_or(OverrideError::Malformed)?;
    let limit = limit.trim().parse().map_err(|_| OverrideError::Malformed)?;

    let host = host.trim_matches([' ', '[', ']']);
    let addresses = (host, 0).to_socket_addrs()?;
    Ok(addresses.map(|address| (address_scope(Some(address.ip())), limit)).collect())
}

fn address_scope(address: Option<IpAddr>) -> Scope {
    Scope::Address(address.map(|address| address.to_canonical()))
}
