//! Prepares a load: its topic, its connections, and the ids of its producers.

use std::time::{Duration, Instant};

use uringlog::client::{Client, ClientOptions, Connection, ConnectionOptions, NewTopic, timestamp};

use super::closed::{self, Producer};
use super::idempotence::Sequencer;
use super::plan::{Plan, Reach};
use super::socket::Socket;
use crate::engines::server::tls::Certificate;
use crate::engines::topic;
use crate::failure::ExperimentError;
use crate::measure::usize_of;

/// How long a new topic may take to be there.
const NEW_TOPIC_MAX: Duration = Duration::from_secs(10);

/// Partitions that the connection serves.
pub fn partitions_of(plan: &Plan, connection: i32) -> Vec<i32> {
    let share =
        (connection..plan.partitions).step_by(usize_of(u64::from(plan.connections.unsigned_abs())));
    match plan.reach {
        Reach::Keyed => {
            let first = connection * plan.partitions / plan.connections;
            (first..plan.partitions).chain(0..first).collect()
        }
        Reach::ItsShare if connection < plan.partitions => share.collect(),
        Reach::ItsShare | Reach::OnePartition => vec![connection % plan.partitions],
    }
}

pub async fn create_topic(client: &Client, plan: &Plan) -> Result<(), ExperimentError> {
    let known = client.metadata(Some(&[plan.topic.as_str()])).await?;
    if known.topics.iter().any(|topic| topic.error_code == 0) {
        return Ok(());
    }
    let name = plan.topic.clone();
    let partitions = plan.partitions;
    let configs = plan.topic_settings.clone();
    let topic = NewTopic { name, partitions, replication_factor: -1, configs };
    topic::create(client, topic).await?;
    Ok(topic::await_partitions(client, &plan.topic, 0..partitions).await?)
}

/// Connects the producers of a closed loop.
pub async fn producers(
    client: Option<&Client>,
    plan: &Plan,
    requests_max: u64,
) -> Result<Vec<Producer>, ExperimentError> {
    let security = plan.certificate.as_ref().map(Certificate::client_security).transpose()?;
    let tls = security.and_then(|security| security.tls());
    let mut sequencers = sequencers(plan).await?;
    let count = u64::from(plan.connections.unsigned_abs());
    let mut producers = Vec::new();
    for number in 0..plan.connections {
        let partitions = partitions_of(plan, number);
        let address = leader_address(client, plan, partitions[0]).await?;
        producers.push(Producer {
            socket: Socket::open(&address, tls.as_deref()).await?,
            partitions,
            sequencer: sequencers.pop(),
            requests_max: closed::share(requests_max, number.unsigned_abs().into(), count),
        });
    }
    Ok(producers)
}

/// Opens a connection of its own to the partition's leader.
pub async fn connect(
    client: Option<&Client>,
    plan: &Plan,
    partition: i32,
) -> Result<Connection, ExperimentError> {
    assert!(plan.certificate.is_none(), "only the producers of a closed loop speak TLS");
    let options = ConnectionOptions {
        client_id: "bench-harness".to_owned(),
        in_flight_max: plan.in_flight,
        ..ConnectionOptions::default()
    };
    let address = leader_address(client, plan, partition).await?;
    Ok(Connection::open(&address, &options).await?)
}

/// A broker may need a moment before it knows of a topic that its controller has just made.
async fn leader_address(
    client: Option<&Client>,
    plan: &Plan,
    partition: i32,
) -> Result<String, ExperimentError> {
    let Some(client) = client else { return Ok(plan.bootstrap.clone()) };
    let until = Instant::now() + NEW_TOPIC_MAX;
    loop {
        match client.leader(&plan.topic, partition).await {
            Ok(leader) => return Ok(leader.address().to_owned()),
            Err(error) if error.is_retriable() && Instant::now() < until => {
                client.forget_leaders();
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
            Err(error) => return Err(error.into()),
        }
    }
}

/// Returns a new producer for each connection of an idempotent load, and none for another load.
pub async fn sequencers(plan: &Plan) -> Result<Vec<Sequencer>, ExperimentError> {
    let mut sequencers = Vec::new();
    if plan.is_idempotent {
        assert_eq!(plan.request_batches, 1, "requests with several batches repeat one batch");
        let client = Client::connect(&plan.bootstrap, ClientOptions::default()).await?;
        for _ in 0..plan.connections {
            sequencers.push(Sequencer::new(client.init_producer_id().await?));
        }
    }
    Ok(sequencers)
}

/// Where each partition ends now.
pub async fn ends(client: Option<&Client>, plan: &Plan) -> Result<Vec<i64>, ExperimentError> {
    let client = if plan.reach == Reach::Keyed { None } else { client };
    let Some(client) = client else {
        // These loads don't use the end offsets, and asking would add to the server's CPU time.
        return Ok((0..plan.partitions).map(|_| 0).collect());
    };
    let mut ends = Vec::new();
    for partition in 0..plan.partitions {
        let found = client.list_offsets(&plan.topic, partition, timestamp::LATEST).await?;
        ends.push(found.offset);
    }
    Ok(ends)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::load::Kind;

    #[test]
    fn connections_share_the_partitions() {
        let of = |partitions, connections, reach| {
            let plan = Plan { partitions, connections, reach, ..Plan::new(Kind::Produce, "", "") };
            (0..plan.connections)
                .map(|connection| partitions_of(&plan, connection))
                .collect::<Vec<_>>()
        };
        assert_eq!(of(5, 2, Reach::ItsShare), [vec![0, 2, 4], vec![1, 3]]);
        assert_eq!(of(2, 3, Reach::ItsShare), [[0], [1], [0]]);
        assert_eq!(of(4, 2, Reach::Keyed), [[0, 1, 2, 3], [2, 3, 0, 1]]);
        assert_eq!(of(5, 2, Reach::OnePartition), [[0], [1]]);
        assert_eq!(of(1, 3, Reach::OnePartition), [[0], [0], [0]]);
    }
}
