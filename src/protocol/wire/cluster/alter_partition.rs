//! AlterPartition: a leader asks the controller for changes of ISRs.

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
    /// From its registration.
    pub broker_epoch: i64,
    /// Each partition once, and those of one topic next to each other.
    pub partitions: &'a [WantedIsr],
}

/// The ISR that one partition is to have.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct WantedIsr {
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
    /// The epoch of the leadership that asks.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch of the state that is to be changed.
    pub partition_epoch: i32,
    /// The members with their broker epochs, the leader among them.
    pub isr: Vec<(BrokerId, i64)>,
}

/// A partition's state after its change.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AlteredIsr {
    /// Its leader.
    pub leader: BrokerId,
    /// Its leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// Its partition epoch.
    pub partition_epoch: i32,
    /// The members.
    pub isr: Vec<BrokerId>,
}

/// What has become of one partition's change.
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
        // A leader that was elected uncleanly has nothing to recover once its log is open.
        const RECOVERED: i8 = 0;
        writer.i32(self.broker.0);
        writer.i64(self.broker_epoch);
        let partition = |writer: &mut Writer, it: &WantedIsr| {
            writer.partition_id(it.partition);
            writer.i32(it.leader_epoch.0);
            writer.list(&it.isr, |writer, (member, epoch)| {
                writer.i32(member.0);
                writer.i64(*epoch);
            });
            writer.i8(RECOVERED);
            writer.i32(it.partition_epoch);
        };
        let topic = |writer: &mut Writer, run: &[WantedIsr]| {
            writer.raw(&run[0].topic.0);
            writer.list(run, partition);
        };
        writer.runs(self.partitions, |it| it.topic, topic);
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Altered, WireError> {
        let error = body.throttle_and_error()?;
        let mut outcomes = Vec::new();
        body.list("topics", LIST_ELEMENTS_MAX, |body| {
            let topic = body.topic_id("topic id")?;
            body.list("partitions", LIST_ELEMENTS_MAX, |body| {
                outcomes.push(((topic, body.partition_id()?), outcome(body)?));
                check_limit("partitions", outcomes.len(), LIST_ELEMENTS_MAX)
            })
            .map(drop)
        })?;
        body.skip_tags("tagged fields")?;
        Ok(if error.is_none() { Ok(outcomes) } else { Err(error) })
    }

    /// A controller that is no longer active says so for the partitions that are ahead of it
    /// (KAFKA-14154).
    fn is_misdirected(response: &Altered) -> bool {
        match response {
            Ok(all) => all.iter().any(|(_, it)| *it == Err(ErrorCode::NotController)),
            Err(code) => *code == ErrorCode::NotController,
        }
    }
}

fn outcome(body: &mut Body) -> Result<Result<AlteredIsr, ErrorCode>, WireError> {
    let error = body.error_code()?;
    let leader = body.current_leader()?;
    let mut isr = Vec::new();
    body.each("ISR", NAMES_MAX, |body| body.i32("replica").map(|it| isr.push(BrokerId(it))))?;
    body.i8("recovery state")?;
    let partition_epoch = body.i32("partition epoch")?;
    let state = AlteredIsr { leader: leader.id, leader_epoch: leader.epoch, partition_epoch, isr };
    Ok(if error.is_none() { Ok(state) } else { Err(error) })
}
