//! `uringlog config check`: reports how a server would interpret a configuration, without starting
//! one.

use std::io::Write;
use std::path::Path;

use serde_json::{Value, json};

use super::args::admin::Check;
use super::command::CommandError;
use super::directory::check_for_server;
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

/// Prints which settings a server would apply, ignore and refuse.
///
/// # Errors
/// [`CommandError::Usage`] when a server would refuse the configuration.
pub fn run(options: &Check, out: &mut impl Write) -> Result<(), CommandError> {
    let mut review = ServerConfig::review(&options.overrides.sources(options.file.clone()));
    memory::fit(&mut review.config);
    let directory = serve::directory(options.dir.as_deref(), &review.config);
    review.faults.extend(declared_topics::faults(&review.config));
    try_listeners(&mut review);
    let bucket = try_bucket(&mut review);
    if review.faults.is_empty() {
        let wrong = check_for_server(&directory, review.config.cluster.is_some()).err();
        review.faults.extend(wrong.map(|wrong| ConfigFault::Directory(wrong.to_string())));
    }
    if review.faults.is_empty() {
        review.notes.warnings.extend(serve::listeners::warnings(&review.config));
        review.notes.warnings.extend(review.config.memory_warnings());
        review.notes.warnings.extend(less_security(&directory, &review.config));
        review.notes.warnings.extend(overrides(&directory, &review.config));
    }
    let output = Output::of_process(options.json, ColourChoice::Auto);
    let text = if output.json {
        format!("{:#}\n", json(&review, bucket.as_ref()))
    } else {
        text(&review, &directory, bucket.as_ref(), output)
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

/// Missing security is only a warning, because the options and the environment of `serve` may
/// supply it, as they do the monitoring token.
fn less_security(directory: &Path, config: &ServerConfig) -> Option<String> {
    let refusal = crate::server::less_security_in(directory, config)?;
    Some(format!("a start with only these settings would be refused: {refusal}"))
}

/// Names the recorded values and the values from run time that a start would obey instead.
fn overrides(directory: &Path, config: &ServerConfig) -> Vec<String> {
    match std::fs::read_dir(directory) {
        Ok(_) => {
            let image = crate::backup::image_in(directory).unwrap_or_default();
            crate::server::overrides_in(directory, config, image.settings())
        }
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Vec::new(),
        Err(error) => {
            vec![format!("the settings that {directory:?} stores are not checked: {error}")]
        }
    }
}

/// Reads the TLS and SASL files as a starting server would.
fn try_listeners(Review { config, notes, faults }: &mut Review) {
    // If a security setting was refused, loading would only report that the setting is missing.
    let is_about_security = |fault: &ConfigFault| {
        let text = fault.to_string();
        text.contains("ssl.") || text.contains("sasl.")
    };
    if faults.iter().any(is_about_security) {
        return;
    }

    match Listeners::load(config) {
        Ok(listeners) => {
            for listener in &listeners.all {
                if let Some(tls) = &listener.policy.tls {
                    notes.warnings.extend(certificates::warnings(&listener.name, tls));
                }
            }
            notes.warnings.extend(listeners.warnings.clone());
            if let Err(fault) = certificates::of_http(config) {
                faults.push(fault);
            }
        }
        Err(fault) => faults.push(fault),
    }
    faults.extend(config.check_hub_security().err());
    if let Some(cluster) = &config.cluster {
        for client in [&cluster.to_controllers, &cluster.to_leaders] {
            if let Err(fault) = client.security() {
                faults.push(fault);
            }
        }
    }
    faults.dyn_sort_by(|left, right| left.origin().cmp(&right.origin()));
}

/// Finds the bucket's endpoint and keys as a starting server would. No request is sent.
fn try_bucket(Review { config, faults, .. }: &mut Review) -> Option<Bucket> {
    let location = config.remote()?;
    if !faults.is_empty() {
        return None;
    }
    match config.open_bucket(&location) {
        Ok(bucket) => Some(bucket),
        Err(error) => {
            faults.push(config.fault("uringlog.remote", &error.to_string()));
            None
        }
    }
}

fn text(
    Review { config, notes, faults }: &Review,
    directory: &Path,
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
    let mut lines: Vec<_> =
        notes.warnings.iter().map(|warning| format!("warning: {warning}")).collect();
    lines.extend(faults.iter().map(|fault| format!("error: {fault}")));
    if let Some(bucket) = bucket {
        let location = bucket.location();
        let endpoint = bucket.endpoint();
        let source = bucket.credentials_source();
        lines.push(format!(
            "remote: {location} ({endpoint}) with credentials from {source}; uringlog doctor \
             --config FILE tries it"
        ));
    }
    if faults.is_empty() {
        lines.extend(config.declared_topics.iter().map(|topic| topic_line(topic, config)));
        let joined = config.cluster.as_ref().map_or(String::new(), |cluster| {
            let controllers = controllers(cluster).join(",");
            format!(", as broker {} of the cluster at {controllers}", config.node_id)
        });
        lines.push(format!(
            "ok: would serve {} on {}{joined}",
            directory.display(),
            serve::listeners::summary(config)
        ));
    }
    let mut text = if has_rows { table.render(output.colour, None) } else { String::new() };
    for line in &lines {
        text += &output::printable(line);
        text.push('\n');
    }
    text
}

fn json(Review { config, notes, faults }: &Review, bucket: Option<&Bucket>) -> Value {
    let ignored = |(origin, name, why): &(Origin, String, &str)| {
        let line = line(origin);
        json!({"name": name, "from": origin.to_string(), "line": line, "reason": why})
    };
    let listener = |listener: &ListenerConfig| {
        json!({
            "name": listener.name,
            "protocol": listener.protocol.name(),
            "address": listener.address.to_string(),
            "advertised": listener.advertised.as_ref().map(ToString::to_string),
        })
    };
    let error = |fault: &ConfigFault| {
        let line = fault.origin().and_then(line);
        json!({"line": line, "message": fault.to_string()})
    };
    let cluster = |cluster: &ClusterConfig| {
        json!({
            "controllers": controllers(cluster),
            "controller_protocol": cluster.to_controllers.protocol.name(),
            "inter_broker_listener": cluster.inter_broker_listener,
            "inter_broker_protocol": cluster.to_leaders.protocol.name(),
        })
    };
    let remote = |bucket: &Bucket| {
        json!({
            "location": bucket.location().to_string(),
            "endpoint": bucket.endpoint(),
            "credentials": bucket.credentials_source(),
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
