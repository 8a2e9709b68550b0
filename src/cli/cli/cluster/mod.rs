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
use crate::client::apis::api_name;
use crate::client::{
    Client, ClientError, ClusterDescription, Feature, LogDirectory, Node, TopicPartition, features,
};
use crate::sorting::DynSort;

/// How long a response that the command can do without is waited for.
const PATIENCE: Duration = Duration::from_secs(5);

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
        Action::Status(own) => status::run(&server.server, own.all, &output, out).await,
        Action::Health(own) => return health::run(own, out).await,
        Action::Describe { .. } => {
            let (cluster, failure) = describe(&connect().await?).await?;
            failure.iter().for_each(|it| output::say(&format!("warning: {it}")));
            if !output.json {
                output::print(out, &heading(&cluster))?;
            }
            output.show(out, &brokers_table(&cluster), &cluster_json(&cluster))
        }
        Action::Features { .. } => {
            let features = features(&connect().await?.any_connection().await?).await?;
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
            let found = log_directories(&connect().await?, *broker).await?;
            let table = if *partitions { sizes_table(&found) } else { dirs_table(&found) };
            output.show(out, &table, &dirs_json(&found))
        }
    };
    outcome.map(|()| ExitCode::SUCCESS)
}

/// The cluster with its active controller, or with -1 and the reason why that is unknown.
async fn describe(client: &Client) -> Result<(ClusterDescription, Option<String>), ClientError> {
    let cluster = client.describe_cluster().await?;
    Ok(match within("the active controller", client.active_controller()).await {
        Ok(Some(controller)) => (ClusterDescription { controller, ..cluster }, None),
        Ok(None) => (cluster, None),
        // A standalone server is its own, whether or not the user may ask.
        Err(error)
            if cluster.brokers.len() == 1 && !error.is_retriable() && error.code().is_some() =>
        {
            (cluster, None)
        }
        Err(error) => {
            let failure = format!("the active controller is unknown: {error}");
            (ClusterDescription { controller: -1, ..cluster }, Some(failure))
        }
    })
}

async fn within<T>(
    what: &str,
    asking: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    within_limit(PATIENCE, what, asking).await
}

async fn within_limit<T>(
    limit: Duration,
    what: &str,
    asking: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    tokio::time::timeout(limit, asking).await.unwrap_or_else(|_| {
        let what = format!("asking for {what}");
        Err(ClientError::Timeout { what, after: limit, last: String::new() })
    })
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
        table.row([
            Cell::from(broker.id),
            Cell::from(broker.address.as_str()),
            Cell::from(broker.rack.as_deref().unwrap_or("-")),
            Cell::from(if is_controller { "controller" } else { "broker" }),
            match broker.fenced {
                true => Cell::from("fenced").toned(Tone::Bad),
                false => Cell::from("up").toned(Tone::Good),
            },
        ]);
    }
    table
}

fn cluster_json(cluster: &ClusterDescription) -> Value {
    let broker = |one: &Node| {
        json!({
            "id": one.id, "address": one.address, "rack": one.rack, "fenced": one.fenced,
        })
    };
    json!({
        "cluster_id": cluster.id,
        "controller": cluster.controller,
        "brokers": cluster.brokers.iter().map(broker).collect::<Vec<_>>(),
    })
}

fn features_table(features: &[Feature]) -> Table {
    let mut table =
        Table::new(&[left("FEATURE"), right("LEVEL"), right("LOWEST"), right("HIGHEST")]);
    for one in features {
        let level = Cell::from(one.level);
        table.row([
            Cell::from(one.name.as_str()),
            if one.level < one.supported.1 { level.toned(Tone::Warning) } else { level },
            Cell::from(one.supported.0),
            Cell::from(one.supported.1),
        ]);
    }
    table
}

fn features_json(features: &[Feature]) -> Value {
    let feature = |one: &Feature| {
        json!({
            "feature": one.name,
            "level": one.level,
            "supported_min": one.supported.0,
            "supported_max": one.supported.1,
        })
    };
    features.iter().map(feature).collect()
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

type NodeDirectories = Vec<(i32, LogDirectory)>;

async fn log_directories(
    client: &Client,
    only: Option<i32>,
) -> Result<NodeDirectories, ClientError> {
    let nodes = match only {
        Some(id) => vec![(id, false)],
        None => {
            client.describe_cluster().await?.brokers.iter().map(|it| (it.id, it.fenced)).collect()
        }
    };
    let mut found = Vec::new();
    for &(id, is_fenced) in &nodes {
        if is_fenced {
            output::say(&format!("warning: broker {id} is fenced, and left out"));
            continue;
        }
        match client.log_directories(id).await {
            Ok(directories) => found.extend(directories.into_iter().map(|it| (id, it))),
            Err(error) if 1 < nodes.len() && error.is_retriable() => {
                output::say(&format!("warning: broker {id} is left out: {error}"));
            }
            Err(error) => return Err(error),
        }
    }
    Ok(found)
}

fn state(directory: &LogDirectory) -> Cell {
    match directory.error_code {
        0 => Cell::from("up").toned(Tone::Good),
        code => Cell::from(format!("error {code}")).toned(Tone::Bad),
    }
}

fn dirs_table(found: &NodeDirectories) -> Table {
    let mut table = Table::new(&[
        right("BROKER"),
        left("DIRECTORY").shortened(),
        left("STATE"),
        right("PARTITIONS").optional(2),
        right("SIZE"),
        right("FREE").optional(1),
        right("TOTAL").optional(3),
    ]);
    for (broker, one) in found {
        let size: i64 = one.partitions.iter().map(|(_, size)| size).sum();
        table.row([
            Cell::from(*broker),
            Cell::from(one.path.as_str()),
            state(one),
            Cell::from(one.partitions.len()),
            Cell::from(output::bytes(size)),
            Cell::from(output::bytes(one.usable)),
            Cell::from(output::bytes(one.total)),
        ]);
    }
    table
}

fn sizes_table(found: &NodeDirectories) -> Table {
    let mut table = Table::new(&[
        left("TOPIC"),
        right("PARTITION"),
        right("SIZE"),
        right("BROKER"),
        left("DIRECTORY").optional(1),
    ]);
    let each = found.iter().flat_map(|(broker, one)| {
        one.partitions.iter().map(move |(at, size)| (at, *size, *broker, one.path.as_str()))
    });
    let mut rows: Vec<_> = each.collect();
    rows.dyn_sort();
    for (at, size, broker, path) in rows {
        table.row([
            Cell::from(at.topic.as_str()),
            Cell::from(at.partition),
            Cell::from(output::bytes(size)),
            Cell::from(broker),
            Cell::from(path),
        ]);
    }
    table
}

fn dirs_json(found: &NodeDirectories) -> Value {
    let known = |bytes: i64| Some(bytes).filter(|bytes| *bytes >= 0);
    let directory = |(broker, one): &(i32, LogDirectory)| {
        let partition = |(at, size): &(TopicPartition, i64)| {
            json!({
                "topic": at.topic, "partition": at.partition, "bytes": size,
            })
        };
        json!({
            "broker": broker,
            "directory": one.path,
            "error_code": one.error_code,
            "total_bytes": known(one.total),
            "usable_bytes": known(one.usable),
            "partitions": one.partitions.iter().map(partition).collect::<Vec<_>>(),
        })
    };
    found.iter().map(directory).collect()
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
