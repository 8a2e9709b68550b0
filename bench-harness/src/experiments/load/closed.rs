//! A producer in a closed loop, which sends a request as soon as one is answered.
//!
//! The loop is one task that changes one frame in place, so that the server and not the generator
//! sets the pace.

use std::collections::VecDeque;
use std::rc::Rc;
use std::time::Duration;

use super::drive::Run;
use super::idempotence::Sequencer;
use super::produce_frame::{self, ProduceFrame};
use super::send::batch;
use super::socket::Socket;
use crate::failure::ExperimentError;

/// The last version that names topics. uringlog, Kafka and the floor all speak it.
const VERSION: i16 = 12;

/// One connection of a closed loop.
pub struct Producer {
    pub socket: Socket,
    /// It writes to these round-robin.
    pub partitions: Vec<i32>,
    /// An idempotent producer has one.
    pub sequencer: Option<Sequencer>,
    /// This connection's share of the load's limit.
    pub requests_max: u64,
}

impl Producer {
    /// Sends requests until the plan's time or the limit is reached, and awaits all responses.
    pub async fn produce(mut self, run: Rc<Run>) {
        let mut in_flight = VecDeque::new();
        if let Err(error) = self.exchange(&run, &mut in_flight).await {
            let text = error.to_string();
            in_flight.iter().for_each(|_| run.failed(&text));
        }
    }

    /// `in_flight` has the correlation id and the time of each request that awaits its response.
    async fn exchange(
        &mut self,
        run: &Run,
        in_flight: &mut VecDeque<(i32, Duration)>,
    ) -> Result<(), ExperimentError> {
        let batch = batch(run, Duration::ZERO);
        let request_bytes = run.plan.request_batches * batch.len();
        let mut frame = ProduceFrame::new(&run.plan, VERSION, &batch);
        let mut partitions = self.partitions.iter().copied().cycle();
        let mut correlation_ids = (0..=i32::MAX).cycle();
        let mut requests_left = self.requests_max;
        loop {
            while in_flight.len() < run.plan.in_flight
                && 0 < requests_left
                && let Some(due) = run.begin_request()
            {
                let correlation_id = correlation_ids.next().expect("the ids have no end");
                in_flight.push_back((correlation_id, due));
                requests_left -= 1;
                frame.address(correlation_id, &mut partitions, self.sequencer.as_mut());
                self.socket.send(frame.bytes()).await?;
            }

            let Some(&(correlation_id, due)) = in_flight.front() else { return Ok(()) };
            let response = self.socket.receive(correlation_id).await?;
            // The header of this version ends with an empty list of tags.
            let body = response.get(1..).unwrap_or_default();
            produce_frame::check(body, run.plan.request_batches)?;
            in_flight.pop_front();
            run.answered(due, request_bytes);
        }
    }
}

/// Divides a limit on requests evenly, and returns the share of one connection.
pub fn share(requests_max: u64, connection: u64, connections: u64) -> u64 {
    requests_max / connections + u64::from(connection < requests_max % connections)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shares_add_up_to_the_limit() {
        assert_eq!([0, 1, 2].map(|connection| share(8, connection, 3)), [3, 3, 2]);
        assert_eq!([0, 1, 2].map(|connection| share(1, connection, 3)), [1, 0, 0]);
    }
}
