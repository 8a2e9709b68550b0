//! Sends the AlterPartition requests of all shards' leaders, one at a time, and hands each response
//! to the shard that has asked.

use std::collections::BTreeMap;

use crate::broker::cluster::agent::{Agent, CallError};
use crate::broker::metadata::placement::shard_of;
use crate::broker::state::commands::ShardCommand;
use crate::broker::state::outage::Outage;
use crate::broker::state::peers::Call;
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
                let rows = rows.into_iter().map(|(id, altered)| (id, committed(altered)));
                let outcomes = membership.isr_changes().answered(rows, agent.now_ms());
                deliver_to_shards(outcomes, shards).await;
                outage.end();
            }
            Err(error) => {
                membership.isr_changes().failed(agent.now_ms());
                outage.fail(&format!("ISRs can't be changed yet, so producers may wait: {error}"));
            }
        }
    }
}

/// Waits until ISR changes are due, and returns them.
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

/// Sends one AlterPartition request. The client looks for the active controller, and may send the
/// request more than once. The partition epochs keep a change from being made twice.
async fn call(
    agent: &Agent,
    client: &mut ControllerClient,
    changes: &[Change],
) -> Result<Vec<AlteredPartition>, CallError> {
    let broker = agent.registration.broker;
    let broker_epoch = agent.membership.broker_epoch();
    let mut partitions = Vec::with_capacity(changes.len());
    for change in changes {
        let (topic, partition) = change.key;
        partitions.push(WantedIsr {
            topic,
            partition,
            leader_epoch: change.leader_epoch,
            partition_epoch: change.partition_epoch,
            isr: change.isr(broker_epoch).collect(),
        });
    }
    let request = AlterPartition { broker, broker_epoch, partitions: &partitions };
    let response = client.call(&request, agent.membership.controllers.request_timeout()).await;
    CallError::flatten(response)
}

/// Translates one partition of the response for the leader, which knows error codes by number.
fn committed(altered: Result<AlteredIsr, ErrorCode>) -> Result<Committed, i16> {
    let AlteredIsr { leader, leader_epoch, partition_epoch, isr } =
        altered.map_err(ErrorCode::to_wire)?;
    Ok(Committed { leader, leader_epoch, partition_epoch, isr })
}

async fn deliver_to_shards(outcomes: Vec<Outcome>, shards: &[Mailbox<ShardCommand>]) {
    let mut by_shard = BTreeMap::<usize, Vec<Outcome>>::new();
    for outcome in outcomes {
        let (topic, partition) = outcome.change.key;
        by_shard.entry(shard_of(topic, partition, shards.len())).or_default().push(outcome);
    }
    for (shard, shard_outcomes) in by_shard {
        let settle: Call = Box::new(move |broker| {
            for outcome in &shard_outcomes {
                broker.settle_isr_change(outcome);
            }
        });
        // A shard that has stopped leads nothing.
        let _ = shards[shard].send(ShardCommand::Look(settle)).await;
    }
}
