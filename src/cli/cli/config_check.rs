//! `uringlog config check`: what a server would make of a configuration, without starting one.

use std::io::Write;

use serde_json::{Value, json};

use super::args::admin::Check;
use super::command::CommandError;
use super::output::{self, Cell, ColourChoice, Output, Table, left, plural};
use super::serve;
use crate::broker::declared_topics;
use crate::broker::listeners::{Listeners, certificates};
use crate::bucket::Bucket;
use crate::config::{
    ClusterConfig, ConfigFault, DeclaredTopic, ListenerConfig, Origin, Review, ServerConfig,
};
use crate::server::memory;
use crate::sorting::DynSort;

/// Prints what is obeyed, ignored and refused.
///
/// # Errors
/// [`CommandError::Usage`] when a server would refuse the configuration.
pub fn run(options: &Check, out: &mut impl Write) -> Result<(), CommandError> {
    let mut review = ServerConfig::review(&options.overrides.sources(options.file.clone()));
    memory::fit(&mut review.config);
    review.faults.extend(declared_topics::faults(&review.config));
    try_listeners(&mut review);
    let bucket = try_bucket(&mut review);
    if review.faults.is_empty() {
        review.notes.warnings.extend(serve::listeners::warnings(&review.config));
        review.notes.warnings.extend(review.config.memory_warnings());
    }
    let output = Output::of_process(options.json, ColourChoice::Auto);
    let text = if output.json {
        format!("{:#}\n", json(&review, bucket.as_ref()))
    } else {
        text(&review, bucket.as_ref(), output)
    };
    let printed = output::print(out, &text);
    match review.faults.len() {
        0 => printed,
        count => Err(CommandError::Usage(format!(
            "a server would not start: {}",
            plural(count, "error")
        ))),
    }
}

/// Reads their files as a start would, unless a refused setting would be missed then.
fn try_listeners(Review { config, notes, faults }: &mut Review) {
    if !faults.iter().map(ToString::to_string).any(|it| it.contains("ssl.") || it.contains("sasl."))
    {
        let listeners = Listeners::load(config);
        for listener in listeners.iter().flat_map(|it| &it.all) {
            let tls = listener.policy.tls.iter();
            notes.warnings.extend(tls.flat_map(|it| certificates::warnings(&listener.name, it)));
        }
        notes.warnings.extend(listeners.iter().flat_map(|it| it.warnings.clone()));
        faults.extend(listeners.and_then(|_| certificates::of_http(config)).err());
        let clients = config.cluster.iter().flat_map(|it| [&it.to_controllers, &it.to_leaders]);
        faults.extend(clients.filter_map(|it| it.security().err()));
        faults.dyn_sort_by(|one, other| one.origin().cmp(&other.origin()));
    }
}

/// Finds the endpoint and the keys as a start would. No request is sent.
fn try_bucket(Review { config, faults, .. }: &mut Review) -> Option<Bucket> {
    let opened = config.open_bucket(&config.remote().filter(|_| faults.is_empty())?);
    opened.map_err(|error| faults.push(config.fault("uringlog.remote", &error.to_string()))).ok()
}

fn text(
    Review { config, notes, faults }: &Review,
    bucket: Option<&Bucket>,
    output: Output,
) -> String {
    let obeyed = config.given().map(|(origin, name, value)| (origin, name, format!("= {value}")));
    let ignored = notes.ignored.iter();
    let ignored = ignored.map(|(origin, name, why)| (origin, &**name, format!("ignored: {why}")));
    let mut rows: Vec<_> = obeyed.chain(ignored).collect();
    rows.retain(|(origin, ..)| faults.iter().all(|fault| fault.origin() != Some(origin)));
    rows.dyn_sort();
    let mut table = Table::new(&[left("FROM"), left("SETTING"), left("EFFECT")]);
    for (origin, name, effect) in &rows {
        let from = line(origin).map_or(origin.to_string(), |line| format!("line {line}"));
        table.row([from.as_str(), name, effect].map(Cell::from));
    }
    for (name, value) in config.fitted_to_memory() {
        table.row(["memory budget", name, &format!("= {value}")].map(Cell::from));
    }
    let has_rows = !rows.is_empty() || config.fitted_to_memory().next().is_some();
    let mut lines: Vec<_> = notes.warnings.iter().map(|it| format!("warning: {it}")).collect();
    lines.extend(faults.iter().map(|fault| format!("error: {fault}")));
    lines.extend(bucket.map(|it| {
        let location = it.location();
        let endpoint = it.endpoint();
        let source = it.credentials_source();
        format!(
            "remote: {location} ({endpoint}) with credentials from {source}; uringlog doctor \
             --config FILE tries it"
        )
    }));
    if faults.is_empty() {
        lines.extend(config.declared_topics.iter().map(|topic| topic_line(topic, config)));
        let directory = serve::directory(None, config);
        let joined = config.cluster.as_ref().map_or(String::new(), |cluster| {
            let controllers = controllers(cluster).join(",");
            format!(", as broker {} of the cluster at {controllers}", config.node_id)
        });
        lines.extend(serve::listeners::shard_ports(config).map(|text| format!("note: {text}")));
        lines.push(format!(
            "ok: would serve {} on {}{joined}",
            directory.display(),
            serve::listeners::summary(config)
        ));
    }
    let table = if has_rows { table.render(output.colour, None) } else { String::new() };
    lines.iter().fold(table, |text, line| text + &output::printable(line) + "\n")
}

fn json(Review { config, notes, faults }: &Review, bucket: Option<&Bucket>) -> Value {
    let ignored = |(origin, name, why): &(Origin, String, &str)| {
        let line = line(origin);
        json!({"name": name, "from": origin.to_string(), "line": line, "reason": why})
    };
    let listener = |it: &ListenerConfig| {
        json!({
            "name": it.name,
            "protocol": it.protocol.name(),
            "address": it.address.to_string(),
            "advertised": it.advertised.as_ref().map(ToString::to_string),
        })
    };
    let error = |fault: &ConfigFault| {
        let line = fault.origin().and_then(line);
        json!({"line": line, "message": fault.to_string()})
    };
    let cluster = |it: &ClusterConfig| {
        json!({
            "controllers": controllers(it),
            "controller_protocol": it.to_controllers.protocol.name(),
            "inter_broker_listener": it.inter_broker_listener,
            "inter_broker_protocol": it.to_leaders.protocol.name(),
        })
    };
    let remote = |it: &Bucket| {
        json!({
            "location": it.location().to_string(),
            "endpoint": it.endpoint(),
            "credentials": it.credentials_source(),
        })
    };
    json!({
        "ok": faults.is_empty(),
        "cluster": config.cluster.as_ref().map(cluster),
        "remote": bucket.map(remote),
        "settings": config.given().map(|(_, name, value)| (name, value)).collect::<Value>(),
        "memory_defaults": config.fitted_to_memory().collect::<Value>(),
        "listeners": config.listeners.iter().map(listener).collect::<Value>(),
        "topics": config.declared_topics.iter().map(topic_json).collect::<Value>(),
        "shard_ports": serve::listeners::shard_ports(config),
        "ignored": notes.ignored.iter().map(ignored).collect::<Value>(),
        "warnings": notes.warnings,
        "errors": faults.iter().map(error).collect::<Value>(),
    })
}

fn topic_line(topic: &DeclaredTopic, config: &ServerConfig) -> String {
    let partitions = topic.partitions.unwrap_or(config.partitions_default);
    let mut parts = vec![format!("partitions={partitions}")];
    parts.extend(topic.replicas.map(|replicas| format!("replication.factor={replicas}")));
    parts.extend(topic.configs.iter().map(|(name, value)| format!("{name}={value}")));
    format!("topic: {} ({}): {}", topic.name, topic.origin, parts.join(" "))
}

fn topic_json(topic: &DeclaredTopic) -> Value {
    json!({
        "name": topic.name.as_str(),
        "partitions": topic.partitions,
        "replication_factor": topic.replicas,
        "configs": topic.configs,
    })
}

fn controllers(cluster: &ClusterConfig) -> Vec<String> {
    cluster.controllers.iter().map(ToString::to_string).collect()
}

fn line(origin: &Origin) -> Option<usize> {
    match origin {
        Origin::File { line, .. } => Some(*line),
        Origin::Variable(_) | Origin::Set | Origin::Flag(_) => None,
    }
}
