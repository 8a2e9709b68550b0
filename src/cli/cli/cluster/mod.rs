//! `uringlog cluster`: leaders and lags, brokers, features, API versions, log directories.

mod contact;

mod look;
pub(super) mod retention_pauses;

mod status;

mod health;

use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;

use serde_json::{Value, json};

use super::args;
use super::command::CommandError;
use super::output::{self, Cell, Table, Tone, left, right};
use super::suggestion::with_connection;
use crate::client::apis::api_name;
use crate::client::{
    Client, ClientError, ClusterDescription, Feature, LogDirectory, Node, TopicPartition, features,
};
use crate::sorting::DynSort;

/// The time limit of a request whose response the command can do without.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// Runs the command.
///
/// # Errors
/// [`CommandError`].
pub async fn run(
    action: &args::admin::LiveCluster,
    out: &mut impl Write,
) -> Result<ExitCode, CommandError> {
    use args::admin::LiveCluster as Action;
    let (Action::Status(args::admin::ClusterStatus { server, .. })
    | Action::Health(args::admin::ClusterHealth { server, .. })
    | Action::Describe { server }
    | Action::Features { server }
    | Action::ApiVersions { server, .. }
    | Action::LogDirs { server, .. }) = action;
    let output = server.output();
    let connect = || server.server.connect();
    let outcome = match action {
        Action::Status(options) => status::run(options, &output, out).await,
        Action::Health(options) => return health::run(options, out).await,
        Action::Describe { .. } => {
            let cluster = describe(&connect().await?).await?;
            if !output.json {
                output::print(out, &heading(&cluster))?;
            }
            output.show(out, &brokers_table(&cluster), &cluster_json(&cluster))
        }
        Action::Features { .. } => {
            let client = connect().await?;
            let connection = client.any_connection().await?;
            let features = features(&connection).await?;
            output.show(out, &features_table(&features), &features_json(&features))
        }
        Action::ApiVersions { broker, .. } => {
            let client = connect().await?;
            let connection = match broker {
                Some(id) => client.broker(*id).await?,
                None => client.any_connection().await?,
            };
            let mut apis = connection.spoken().to_vec();
            apis.dyn_sort();
            output.show(out, &apis_table(&apis), &apis_json(&apis))
        }
        Action::LogDirs { broker, partitions, .. } => {
            let directories = log_directories(&connect().await?, *broker).await?;
            let table =
                if *partitions { sizes_table(&directories) } else { dirs_table(&directories) };
            output.show(out, &table, &dirs_json(&directories))
        }
    };
    outcome.map(|()| ExitCode::SUCCESS)
}

/// Describes the cluster with its active controller. If the controller is unknown, this prints a
/// warning with the reason and sets the controller to -1.
async fn describe(client: &Client) -> Result<ClusterDescription, ClientError> {
    let mut cluster = client.describe_cluster().await?;
    match with_timeout("the active controller", client.active_controller()).await {
        Ok(Some(controller)) => cluster.controller = controller,
        Ok(None) => {}
        Err(error) => {
            // A standalone server is its own controller, whether or not the user may ask.
            let is_refusal = !error.is_retriable() && error.code().is_some();
            if is_refusal && cluster.brokers.len() == 1 {
                return Ok(cluster);
            }
            output::say(&format!("warning: the active controller is unknown: {error}"));
            cluster.controller = -1;
        }
    }
    Ok(cluster)
}

/// Waits at most [`REQUEST_TIMEOUT`] for `request`. The timeout's error names `subject`.
async fn with_timeout<T>(
    subject: &str,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    with_timeout_of(REQUEST_TIMEOUT, subject, request).await
}

async fn with_timeout_of<T>(
    limit: Duration,
    subject: &str,
    request: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    match tokio::time::timeout(limit, request).await {
        Ok(response) => response,
        Err(_) => {
            let what = format!("asking for {subject}");
            Err(ClientError::Timeout { what, after: limit, last: String::new() })
        }
    }
}

/// Joins lines for the terminal. The commands that they suggest get the user's connection options.
fn printable_lines(lines: &[String]) -> String {
    lines.iter().map(|line| output::printable(&with_connection(line)) + "\n").collect()
}

fn heading(cluster: &ClusterDescription) -> String {
    let id = cluster.id.as_deref().unwrap_or("without an id");
    match cluster.controller {
        -1 => format!("cluster {id}, controller unknown\n"),
        controller => format!("cluster {id}, controller {controller}\n"),
    }
}

fn brokers_table(cluster: &ClusterDescription) -> Table {
    let mut table = Table::new(&[
        right("BROKER"),
        left("ADDRESS"),
        left("RACK").optional(2),
        left("ROLE").optional(1),
        left("STATE"),
    ]);
    for broker in &cluster.brokers {
        let is_controller = broker.id == cluster.controller;
        let state = if broker.fenced {
            Cell::from("fenced").toned(Tone::Bad)
        } else {
            Cell::from("up").toned(Tone::Good)
        };
        table.row([
            Cell::from(broker.id),
            Cell::from(broker.address.as_str()),
            Cell::from(broker.rack.as_deref().unwrap_or("-")),
            Cell::from(if is_controller { "controller" } else { "broker" }),
            state,
        ]);
    }
    table
}

fn cluster_json(cluster: &ClusterDescription) -> Value {
    let broker_json = |broker: &Node| {
        json!({
            "id": broker.id,
            "address": broker.address,
            "rack": broker.rack,
            "fenced": broker.fenced,
        })
    };
    json!({
        "cluster_id": cluster.id,
        "controller": cluster.controller,
        "brokers": cluster.brokers.iter().map(broker_json).collect::<Vec<_>>(),
    })
}

fn features_table(features: &[Feature]) -> Table {
    let mut table =
        Table::new(&[left("FEATURE"), right("LEVEL"), right("LOWEST"), right("HIGHEST")]);
    for feature in features {
        let (lowest, highest) = feature.supported;
        let level = Cell::from(feature.level);
        table.row([
            Cell::from(feature.name.as_str()),
            if feature.level < highest { level.toned(Tone::Warning) } else { level },
            Cell::from(lowest),
            Cell::from(highest),
        ]);
    }
    table
}

fn features_json(features: &[Feature]) -> Value {
    let feature_json = |feature: &Feature| {
        let (lowest, highest) = feature.supported;
        json!({
            "feature": feature.name,
            "level": feature.level,
            "supported_min": lowest,
            "supported_max": highest,
        })
    };
    features.iter().map(feature_json).collect()
}

fn apis_table(apis: &[(i16, i16, i16)]) -> Table {
    let mut table = Table::new(&[right("KEY"), left("API"), right("LOWEST"), right("HIGHEST")]);
    for (key, min, max) in apis {
        let name = Cell::from(api_name(*key));
        table.row([Cell::from(*key), name, Cell::from(*min), Cell::from(*max)]);
    }
    table
}

fn apis_json(apis: &[(i16, i16, i16)]) -> Value {
    let api = |(key, min, max): &(i16, i16, i16)| {
        json!({
            "key": key, "api": api_name(*key), "min": min, "max": max,
        })
    };
    apis.iter().map(api).collect()
}

/// Log directories, each with the id of its broker.
type NodeDirectories = Vec<(i32, LogDirectory)>;

/// Lists the log directories of `only_broker`, or of all brokers. Among several brokers, one that
/// is fenced or fails with a retriable error is left out with a warning.
async fn log_directories(
    client: &Client,
    only_broker: Option<i32>,
) -> Result<NodeDirectories, ClientError> {
    let directories_of = async |id: i32| -> Result<NodeDirectories, ClientError> {
        let directories = client.log_directories(id).await?;
        Ok(directories.into_iter().map(|directory| (id, directory)).collect())
    };
    if let Some(id) = only_broker {
        return directories_of(id).await;
    }

    let brokers = client.describe_cluster().await?.brokers;
    let mut all_directories = Vec::new();
    for broker in &brokers {
        let id = broker.id;
        if broker.fenced {
            output::say(&format!("warning: broker {id} is fenced, and left out"));
            continue;
        }
        match directories_of(id).await {
            Ok(directories) => all_directories.extend(directories),
            Err(error) if brokers.len() > 1 && error.is_retriable() => {
                output::say(&format!("warning: broker {id} is left out: {error}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(all_directories)
}

fn state_cell(directory: &LogDirectory) -> Cell {
    match directory.error_code {
        0 => Cell::from("up").toned(Tone::Good),
        code => Cell::from(format!("error {code}")).toned(Tone::Bad),
    }
}

fn dirs_table(directories: &NodeDirectories) -> Table {
    let mut table = Table::new(&[
        right("BROKER"),
        left("DIRECTORY").shortened(),
        left("STATE"),
        right("PARTITIONS").optional(2),
        right("SIZE"),
        right("FREE").optional(1),
        right("TOTAL").optional(3),
    ]);
    for (broker, directory) in directories {
        let size: i64 = directory.partitions.iter().map(|(_, size)| size).sum();
        table.row([
            Cell::from(*broker),
            Cell::from(directory.path.as_str()),
            state_cell(directory),
            Cell::from(directory.partitions.len()),
            Cell::from(output::bytes(size)),
            Cell::from(output::bytes(directory.usable)),
            Cell::from(output::bytes(directory.total)),
        ]);
    }
    table
}

fn sizes_table(directories: &NodeDirectories) -> Table {
    let mut table = Table::new(&[
        left("TOPIC"),
        right("PARTITION"),
        right("SIZE"),
        right("BROKER"),
        left("DIRECTORY").optional(1),
    ]);
    let mut rows = Vec::new();
    for (broker, directory) in directories {
        for (partition, size) in &directory.partitions {
            rows.push((partition, *size, *broker, directory.path.as_str()));
        }
    }
    rows.dyn_sort();

    for (partition, size, broker, path) in rows {
        table.row([
            Cell::from(partition.topic.as_str()),
            Cell::from(partition.partition),
            Cell::from(output::bytes(size)),
            Cell::from(broker),
            Cell::from(path),
        ]);
    }
    table
}

fn dirs_json(directories: &NodeDirectories) -> Value {
    directories.iter().map(|(broker, directory)| directory_json(*broker, directory)).collect()
}

fn directory_json(broker: i32, directory: &LogDirectory) -> Value {
    let if_known = |bytes: i64| if bytes < 0 { None } else { Some(bytes) };
    let partition_json = |(partition, size): &(TopicPartition, i64)| {
        json!({
            "topic": partition.topic, "partition": partition.partition, "bytes": size,
        })
    };
    json!({
        "broker": broker,
        "directory": directory.path,
        "error_code": directory.error_code,
        "total_bytes": if_known(directory.total),
        "usable_bytes": if_known(directory.usable),
        "partitions": directory.partitions.iter().map(partition_json).collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn brokers_and_the_controller() {
        let node = |id, fenced| Node { id, address: format!("h:{id}"), rack: None, fenced };
        let cluster = ClusterDescription {
            id: Some("abc".to_owned()),
            controller: 2,
            brokers: vec![node(1, false), node(2, false), node(3, true)],
        };
        assert_eq!(heading(&cluster), "cluster abc, controller 2\n");
        let expected = "\
BROKER  ADDRESS  RACK  ROLE        STATE
     1  h:1      -     broker      up
     2  h:2      -     controller  up
     3  h:3      -     broker      fenced
";
        assert_eq!(brokers_table(&cluster).render(false, None), expected);
    }

    #[test]
    fn directories_and_what_lies_in_them() {
        let directory = LogDirectory {
            path: "/data".to_owned(),
            error_code: 0,
            total: 2_000_000_000,
            usable: -1,
            partitions: vec![
                (TopicPartition::new("t", 1), 500),
                (TopicPartition::new("t", 0), 1_000),
            ],
        };
        let found = vec![(1, directory)];
        let expected = "\
BROKER  DIRECTORY  STATE  PARTITIONS    SIZE  FREE   TOTAL
     1  /data      up              2  1.5 kB     -  2.0 GB
";
        assert_eq!(dirs_table(&found).render(false, None), expected);
        let expected = "\
TOPIC  PARTITION    SIZE  BROKER  DIRECTORY
t              0  1.0 kB       1  /data
t              1   500 B       1  /data
";
        assert_eq!(sizes_table(&found).render(false, None), expected);
    }

    #[test]
    fn apis_have_kafkas_names() {
        let text = apis_table(&[(0, 0, 13), (1_000, 0, 1)]).render(false, None);
        assert!(text.contains("   0  Produce"), "{text}");
        assert!(text.contains("1000  API 1000"), "{text}");
    }
}
