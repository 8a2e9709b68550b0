//! Sends the AlterPartition requests of all shards' leaders, one at a time, and hands each response
//! to the shard that has asked.

use std::collections::BTreeMap;

use crate::broker::cluster::agent::Agent;
use crate::broker::metadata::placement::shard_of;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::outage::Outage;
use crate::broker::state::peers::Message;
use crate::client::ControllerClient;
use crate::replica::leader::{Change, Committed, Outcome};
use crate::shard::Mailbox;
use crate::wire::cluster::{AlterPartition, AlteredIsr, AlteredPartition, WantedIsr};
use crate::wire::error::ErrorCode;

/// Runs until the thread ends.
pub(super) async fn run(agent: &Agent, shards: &[Mailbox<ShardCommand>]) {
    let membership = &agent.membership;
    let mut client = ControllerClient::new(membership.controllers.clone());
    let mut outage = Outage::default();
    loop {
        let changes = next_request(agent).await;
        match call(agent, &mut client, &changes).await {
            Ok(rows) => {
                let rows = rows.into_iter().map(|(id, it)| (id, committed(it)));
                let outcomes = membership.isr_changes().answered(rows, agent.now_ms());
                hand_out(outcomes, shards).await;
                outage.end();
            }
            Err(reason) => {
                membership.isr_changes().failed(agent.now_ms());
                outage.fail(&format!("ISRs can't be changed yet, so producers may wait: {reason}"));
            }
        }
    }
}

async fn next_request(agent: &Agent) -> Vec<Change> {
    loop {
        let request = agent.membership.isr_changes().request(agent.now_ms());
        if let Some(changes) = request {
            return changes;
        }
        let due_ms = agent.membership.isr_changes().due_ms();
        match due_ms {
            Some(ms) => agent.sleep_until(ms).await,
            None => agent.membership.isr_change_wanted().await,
        }
    }
}

/// The client looks for the active controller, and may send the request more than once. The
/// partition epochs keep a change from being made twice.
async fn call(
    agent: &Agent,
    client: &mut ControllerClient,
    changes: &[Change],
) -> Result<Vec<AlteredPartition>, String> {
    let broker = agent.registration.broker;
    let broker_epoch = agent.membership.broker_epoch();
    let partitions = Vec::from_iter(changes.iter().map(|change| WantedIsr {
        topic: change.key.0,
        partition: change.key.1,
        leader_epoch: change.leader_epoch,
        partition_epoch: change.partition_epoch,
        isr: change.isr(broker_epoch).collect(),
    }));
    let request = AlterPartition { broker, broker_epoch, partitions: &partitions };
    let response = client.call(&request, agent.membership.controllers.request_timeout()).await;
    response.map_err(|it| it.to_string())?.map_err(|code| format!("the controller answers {code}"))
}

fn committed(altered: Result<AlteredIsr, ErrorCode>) -> Result<Committed, i16> {
    let AlteredIsr { leader, leader_epoch, partition_epoch, isr } =
        altered.map_err(ErrorCode::to_wire)?;
    Ok(Committed { leader, leader_epoch, partition_epoch, isr })
}

async fn hand_out(outcomes: Vec<Outcome>, shards: &[Mailbox<ShardCommand>]) {
    let mut shares = BTreeMap::<usize, Vec<Outcome>>::new();
    for outcome in outcomes {
        let (topic, partition) = outcome.change.key;
        shares.entry(shard_of(topic, partition, shards.len())).or_default().push(outcome);
    }
    for (shard, share) in shares {
        let settle: Message =
            Box::new(move |broker| share.iter().for_each(|it| broker.settle_isr_change(it)));
        // A shard that has stopped leads nothing.
        let _ = shards[shard].send(ShardCommand::Look(settle)).await;
    }
}
