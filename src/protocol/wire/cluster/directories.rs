//! AssignReplicasToDirs, with which a broker tells the controller the log directory of each
//! replica.

use super::{Body, Call, api, check_limit};
use crate::format::properties::DirectoryId;
use crate::sorting::DynSort;
use crate::units::{BrokerId, PartitionId, TopicId};
use crate::wire::error::{ErrorCode, WireError};
use crate::wire::frame::FRAME_BYTES_MAX;
use crate::wire::guard::LIST_ELEMENTS_MAX;
use crate::wire::versions::ApiRange;
use crate::wire::write::Writer;

/// The request.
#[derive(Clone, Copy, Debug)]
pub struct AssignReplicasToDirs<'a> {
    /// This broker.
    pub broker: BrokerId,
    /// The epoch of this broker's registration.
    pub broker_epoch: i64,
    /// The assignments, in any order. There are at most [`AssignReplicasToDirs::ASSIGNMENTS_MAX`].
    pub assignments: &'a [Assignment],
}

/// One replica and its directory.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Assignment {
    /// A directory of the broker, or the reserved id of a lost one.
    pub directory: DirectoryId,
    /// The topic.
    pub topic: TopicId,
    /// The partition.
    pub partition: PartitionId,
}

/// Each assignment with its error, or the error of the whole request.
pub type Assigned = Result<Vec<(Assignment, ErrorCode)>, ErrorCode>;

impl AssignReplicasToDirs<'_> {
    /// The most assignments in one request. Kafka's brokers have the same limit, because the
    /// controller writes the changes of one request as one batch.
    pub const ASSIGNMENTS_MAX: usize = 2_250;
}

impl Call for AssignReplicasToDirs<'_> {
    type Response = Assigned;
    const API: ApiRange = api(73, "AssignReplicasToDirs", 0, 0);

    fn response_bytes_max(&self) -> i32 {
        FRAME_BYTES_MAX
    }

    fn encode(&self, writer: &mut Writer, _: i16) {
        writer.i32(self.broker.0);
        writer.i64(self.broker_epoch);

        let mut sorted = self.assignments.to_vec();
        sorted.dyn_sort_by_key(|assignment| {
            (assignment.directory.0, assignment.topic, assignment.partition)
        });
        let directory_of = |assignment: &Assignment| assignment.directory;
        let topic_of = |assignment: &Assignment| assignment.topic;
        writer.grouped_list(&sorted, directory_of, |writer, in_directory| {
            writer.raw(&in_directory[0].directory.0);
            writer.grouped_list(in_directory, topic_of, |writer, in_topic| {
                writer.raw(&in_topic[0].topic.0);
                writer
                    .list(in_topic, |writer, assignment| writer.partition_id(assignment.partition));
            });
        });
        writer.no_tags();
    }

    fn decode(body: &mut Body, _: i16) -> Result<Assigned, WireError> {
        let error = body.throttle_and_error()?;
        let mut outcomes = Vec::new();
        body.for_each_struct("directories", LIST_ELEMENTS_MAX, |body| {
            // A directory id is a UUID, like a topic id.
            let directory = DirectoryId(body.topic_id("directory id")?.0);
            body.for_each_struct("topics", LIST_ELEMENTS_MAX, |body| {
                let topic = body.topic_id("topic id")?;
                body.for_each_struct("partitions", LIST_ELEMENTS_MAX, |body| {
                    let partition = body.partition_id()?;
                    let outcome = body.error_code()?;
                    outcomes.push((Assignment { directory, topic, partition }, outcome));
                    check_limit("partitions", outcomes.len(), LIST_ELEMENTS_MAX)
                })
            })
        })?;
        body.skip_tags("tagged fields")?;
        Ok(if error.is_none() { Ok(outcomes) } else { Err(error) })
    }

    fn is_misdirected(response: &Assigned) -> bool {
        *response == Err(ErrorCode::NotController)
    }
}
