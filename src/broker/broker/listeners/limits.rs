//! From settings and quotas to the limits of connections.

use std::net::{IpAddr, ToSocketAddrs};

use crate::broker::clients::quota::part;
use crate::broker::metadata::settings::Settings;
use crate::config::{ConfigFault, ServerConfig};
use crate::net::{LimitRules, Scope};

const PER_IP: &str = "max.connections.per.ip";
const OVERRIDES: &str = "max.connections.per.ip.overrides";

pub(super) fn rules(config: &ServerConfig, settings: &Settings) -> Result<LimitRules, ConfigFault> {
    let LimitRules { mut open_max, mut rates, .. } = LimitRules::default();
    let rule = |scope, text: Option<&str>| Some((scope, text?.parse::<u32>().ok()?));
    let both = [("max.connections", &mut open_max), ("max.connection.creation.rate", &mut rates)];
    for (name, rules) in both {
        rules.extend(rule(Scope::Broker, config.value(name)));
        for (number, listener) in config.listeners.iter().enumerate() {
            rules.extend(rule(
                Scope::Listener(number),
                config.of_listener(&listener.name).own(name),
            ));
        }
    }
    let overrides = config.value(OVERRIDES).unwrap_or_default();
    if overrides.is_empty() && config.value(PER_IP) == Some("0") {
        return Err(config.fault(PER_IP, &format!("0 lets nobody in without {OVERRIDES}")));
    }
    open_max.extend(rule(Scope::Address(None), config.value(PER_IP)));
    for entry in overrides.split_terminator(',') {
        let fault = |why| config.fault(OVERRIDES, &format!("{entry:?}: {why}"));
        open_max.extend(of_host(entry).map_err(fault)?);
    }
    rates.extend(settings.quotas().iter().filter_map(|(entity, quotas)| {
        let address = entity.get(part::IP)?.as_deref().map(str::parse).transpose().ok()?;
        rule(scope(address), Some(&quotas.get("connection_creation_rate")?.round().to_string()))
    }));
    let descriptors = u32::try_from(config.descriptors.connections).ok();
    Ok(LimitRules { open_max, rates, inter_broker: inter_broker(config), descriptors })
}

/// The number of the inter-broker listener, unless all clients have to share it.
fn inter_broker(config: &ServerConfig) -> Option<usize> {
    let cluster = config.cluster.as_ref().filter(|_| 1 < config.listeners.len())?;
    config.listeners.iter().position(|it| it.name == cluster.inter_broker_listener)
}

fn of_host(entry: &str) -> Result<Vec<(Scope, u32)>, String> {
    let parts = entry.rsplit_once(':').and_then(|it| Some((it.0, it.1.trim().parse().ok()?)));
    let (host, most) = parts.ok_or("write HOST:NUMBER")?;
    let found = (host.trim_matches([' ', '[', ']']), 0).to_socket_addrs();
    Ok(found.map_err(|it| it.to_string())?.map(|it| (scope(Some(it.ip())), most)).collect())
}

fn scope(address: Option<IpAddr>) -> Scope {
    Scope::Address(address.map(|it| it.to_canonical()))
}
