//! AlterPartition, with which a leader asks the controller to change the in-sync replicas (ISR) of
//! partitions.

use super::{Body, Call, NAMES_MAX, api, check_limit};
use crate::units::{BrokerId, LeaderEpoch, PartitionId, TopicId};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::FRAME_BYTES_MAX;
use crate::wire::guard::LIST_ELEMENTS_MAX;
use crate::wire::versions::ApiRange;
use crate::wire::write::Writer;

/// The request.
#[derive(Clone, Copy, Debug)]
pub struct AlterPartition<'a> {
    /// This broker.
    pub broker: BrokerId,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// The changes. Each partition appears once, and the partitions of a topic are adjacent.
    pub partitions: &'a [WantedIsr],
}

/// The ISR that the leader proposes for one partition.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WantedIsr {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The leader epoch in which this broker proposes the change.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of the state that is to be changed.
    pub partition_epoch: i32,
    /// The members of the ISR with their broker epochs. The leader is one of them.
    pub isr: Vec<(BrokerId, i64)>,
}

/// A partition's state after its change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlteredIsr {
    /// The partition's leader.
    pub leader: BrokerId,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch.
    pub partition_epoch: i32,
    /// The members of the ISR.
    pub isr: Vec<BrokerId>,
}

/// A partition with the outcome of its change.
pub type AlteredPartition = ((TopicId, PartitionId), Result<AlteredIsr, ErrorCode>);

/// Each partition's outcome, or the error of the whole request.
pub type Altered = Result<Vec<AlteredPartition>, ErrorCode>;

impl Call for AlterPartition<'_> {
    type Response = Altered;
    /// Before version 3 the controller can't tell a follower from its earlier incarnation.
    const API: ApiRange = api(56, "AlterPartition", 3, 3);

    fn response_bytes_max(&self) -> i32 {
        FRAME_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.i32(self.broker.0);
        writer.i64(self.broker_epoch);
        let topic_of = |change: &WantedIsr| change.topic;
        writer.grouped_list(self.partitions, topic_of, |writer, changes| {
            writer.raw(&changes[0].topic.0);
            writer.list(changes, encode_change);
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Altered, WireError> {
        let error = body.throttle_and_error()?;
        let mut outcomes = Vec::new();
        body.for_each_struct("topics", LIST_ELEMENTS_MAX, |body| {
            let topic = body.topic_id("topic id")?;
            body.for_each_struct("partitions", LIST_ELEMENTS_MAX, |body| {
                let partition = body.partition_id()?;
                let outcome = decode_outcome(body)?;
                outcomes.push(((topic, partition), outcome));
                check_limit("partitions", outcomes.len(), LIST_ELEMENTS_MAX)
            })
        })?;
        body.skip_tags("tagged fields")?;
        Ok(if error.is_none() { Ok(outcomes) } else { Err(error) })
    }

    /// A controller that is no longer active returns NOT_CONTROLLER for each partition whose state
    /// is newer than its own (KAFKA-14154).
    fn is_misdirected(response: &Altered) -> bool {
        match response {
            Ok(outcomes) => {
                outcomes.iter().any(|(_, outcome)| *outcome == Err(ErrorCode::NotController))
            }
            Err(code) => *code == ErrorCode::NotController,
        }
    }
}

fn encode_change(writer: &mut Writer, change: &WantedIsr) {
    // A leader that was elected uncleanly has nothing to recover once its log is open.
    const RECOVERED: i8 = 0;
    writer.partition_id(change.partition);
    writer.i32(change.leader_epoch.0);
    writer.list(&change.isr, |writer, (member, broker_epoch)| {
        writer.i32(member.0);
        writer.i64(*broker_epoch);
    });
    writer.i8(RECOVERED);
    writer.i32(change.partition_epoch);
}

fn decode_outcome(body: &mut Body) -> Result<Result<AlteredIsr, ErrorCode>, WireError> {
    let error = body.error_code()?;
    let leader = body.current_leader()?;
    let mut isr = Vec::new();
    body.for_each_element("ISR", NAMES_MAX, |body| {
        isr.push(BrokerId(body.i32("replica")?));
        Ok(())
    })?;
    body.i8("recovery state")?;
    let partition_epoch = body.i32("partition epoch")?;
    let state = AlteredIsr { leader: leader.id, leader_epoch: leader.epoch, partition_epoch, isr };
    Ok(if error.is_none() { Ok(state) } else { Err(error) })
}
