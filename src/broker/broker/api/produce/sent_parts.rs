//! The parts that a shard has sent to other shards, until their requests have taken the results.
//!
//! The partitions' shard enforces the request's time limits, so a partition that is late makes only
//! its own batch time out. The request's shard gives up only on a shard that is unresponsive.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};

use slab::Slab;
use smallvec::SmallVec;

use super::pending::Pending;
use super::transfer::{PartId, Transfer};
use crate::broker::state::peers::Peers;
use crate::wire::produce::PartitionResponse;

/// The index in the request of each batch of a part.
pub type RequestIndexes = SmallVec<usize, 1>;

/// The sent parts of all requests of one shard.
#[derive(Default)]
pub struct SentParts {
    parts: RefCell<Slab<SentPart>>,
    next_serial: Cell<u64>,
}

/// The sent parts of one request.
#[derive(Default)]
pub struct RequestParts {
    handles: SmallVec<PartHandle, 1>,
}

/// Owns an entry of [`SentParts`], and removes it when dropped.
struct PartHandle {
    sent: Rc<SentParts>,
    key: usize,
}

struct SentPart {
    serial: u64,
    shard: usize,
    stage: Stage,
    request_indexes: RequestIndexes,
    /// The responses that have arrived, and that the request has not taken yet.
    responses: SmallVec<PartitionResponse, 1>,
    /// The request, if it waits for the next stage.
    waker: Option<Waker>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    InFlight,
    /// The responses have arrived, but the other shard still holds batches that have timed out.
    KeepsMemory,
    /// The other shard has finished with the part, or is unresponsive.
    Finished,
}

impl SentParts {
    /// Stores the results in a transfer, and wakes their requests.
    pub fn receive(&self, transfer: &mut Transfer) {
        let mut parts = self.parts.borrow_mut();
        let mut responses = transfer.responses.drain(..);
        for result in &transfer.results {
            let part_responses = responses.by_ref().take(result.response_count);
            let Some(part) = unfinished(&mut parts, result.id) else {
                part_responses.for_each(drop);
                continue;
            };
            assert_eq!(result.response_count, part.request_indexes.len());
            part.responses.extend(part_responses);
            part.enter(if result.keeps_memory { Stage::KeepsMemory } else { Stage::Finished });
        }
        for id in &transfer.released {
            if let Some(part) = unfinished(&mut parts, *id) {
                part.enter(Stage::Finished);
            }
        }
    }

    /// Ends the waits for unresponsive shards, and frees unused memory.
    pub fn tick(&self, peers: &Peers) {
        let mut parts = self.parts.borrow_mut();
        parts.shrink_to_fit();
        for (_, part) in parts.iter_mut() {
            if peers.is_unresponsive(part.shard) {
                part.enter(Stage::Finished);
            }
        }
    }

    pub fn is_empty(&self) -> bool {
        self.parts.borrow().is_empty()
    }
}

impl RequestParts {
    /// Registers a part that is about to be sent.
    pub fn add(
        &mut self,
        sent: &Rc<SentParts>,
        shard: usize,
        request_indexes: RequestIndexes,
    ) -> PartId {
        let serial = sent.next_serial.get();
        sent.next_serial.set(serial + 1);
        let key = sent.parts.borrow_mut().insert(SentPart {
            serial,
            shard,
            stage: Stage::InFlight,
            request_indexes,
            responses: SmallVec::new(),
            waker: None,
        });
        self.handles.push(PartHandle { sent: sent.clone(), key });
        PartId { key, serial }
    }

    /// Polls until the responses of all other shards are in `pendings`. The batches of an
    /// unresponsive shard keep their initial response, which is a timeout.
    pub fn poll_responses(&self, pendings: &mut [Pending], context: &Context<'_>) -> Poll<()> {
        for handle in &self.handles {
            let part = &mut handle.sent.parts.borrow_mut()[handle.key];
            if part.stage == Stage::InFlight {
                part.waker = Some(context.waker().clone());
                return Poll::Pending;
            }
            for (response, request_index) in part.responses.drain(..).zip(&part.request_indexes) {
                pendings[*request_index] = response.into();
            }
        }
        Poll::Ready(())
    }

    /// Whether a shard still holds batches that have timed out.
    pub fn has_timed_out(&self) -> bool {
        let stage = |handle: &PartHandle| handle.sent.parts.borrow()[handle.key].stage;
        self.handles.iter().any(|handle| stage(handle) == Stage::KeepsMemory)
    }

    /// Waits until the batches that have timed out take no more memory, or until their shards are
    /// unresponsive.
    pub async fn wait_until_released(self) {
        for handle in self.handles {
            poll_fn(|context| handle.poll_finished(context)).await;
        }
    }
}

impl PartHandle {
    fn poll_finished(&self, context: &Context<'_>) -> Poll<()> {
        let part = &mut self.sent.parts.borrow_mut()[self.key];
        if part.stage == Stage::Finished {
            return Poll::Ready(());
        }
        part.waker = Some(context.waker().clone());
        Poll::Pending
    }
}

impl Drop for PartHandle {
    fn drop(&mut self) {
        self.sent.parts.borrow_mut().remove(self.key);
    }
}

impl SentPart {
    fn enter(&mut self, stage: Stage) {
        self.stage = stage;
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }
}

/// Finds a part, unless its request has been dropped or has given up on the other shard.
fn unfinished(parts: &mut Slab<SentPart>, id: PartId) -> Option<&mut SentPart> {
    let part = parts.get_mut(id.key)?;
    (part.serial == id.serial && part.stage != Stage::Finished).then_some(part)
}

#[cfg(test)]
mod tests {
    use super::super::responses::timed_out;
    use super::super::transfer::PartResult;
    use super::*;

    fn request(sent: &Rc<SentParts>) -> (RequestParts, PartId) {
        let mut parts = RequestParts::default();
        let id = parts.add(sent, 1, RequestIndexes::from([0]));
        (parts, id)
    }

    /// Adds a result whose only response names `partition`.
    fn add_result(transfer: &mut Transfer, id: PartId, partition: i32, keeps_memory: bool) {
        transfer.results.push(PartResult { id, response_count: 1, keeps_memory });
        transfer.responses.push(timed_out(partition));
    }

    /// The partition in the request's response, once that has arrived.
    fn response(parts: &RequestParts) -> Poll<i32> {
        let mut pendings = [Pending::from(timed_out(-1))];
        let poll = parts.poll_responses(&mut pendings, &Context::from_waker(Waker::noop()));
        poll.map(|()| pendings[0].response.index)
    }

    #[test]
    fn the_late_result_of_a_dropped_request_reaches_no_other() {
        let sent = Rc::default();
        let (dropped, dropped_id) = request(&sent);
        let (waiting, waiting_id) = request(&sent);
        drop(dropped);
        let (successor, successor_id) = request(&sent);
        assert_eq!(successor_id.key, dropped_id.key);

        let mut transfer = Transfer::default();
        add_result(&mut transfer, dropped_id, 7, false);
        add_result(&mut transfer, waiting_id, 8, false);
        sent.receive(&mut transfer);
        assert_eq!(response(&successor), Poll::Pending);
        assert_eq!(response(&waiting), Poll::Ready(8));
    }

    #[test]
    fn a_part_that_has_timed_out_holds_memory_until_it_is_released() {
        let sent = Rc::default();
        let (parts, id) = request(&sent);
        let mut transfer = Transfer::default();
        add_result(&mut transfer, id, 7, true);
        sent.receive(&mut transfer);
        assert_eq!(response(&parts), Poll::Ready(7));
        assert!(parts.has_timed_out());

        let mut transfer = Transfer::default();
        transfer.released.push(id);
        sent.receive(&mut transfer);
        assert!(!parts.has_timed_out());
        drop(parts);
        assert!(sent.is_empty());
    }
}
