//! A service whose requests say how they are to be answered, and which checks their order.

use std::cell::RefCell;
use std::rc::Rc;

use bytes::BytesMut;
use tokio::sync::oneshot;

use crate::internals::Clocks;
use crate::net::{ConnectionInfo, Reply, Response, ResponsePart, ResponseParts, Service};
use crate::units::usize_of;

const HEADER_BYTES: usize = 12;

/// The way in which the service replies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Manner {
    AtOnce,
    Later,
    Blocking,
    Early,
    NoResponse,
}

pub const MANNERS: [Manner; 5] =
    [Manner::AtOnce, Manner::Later, Manner::Blocking, Manner::Early, Manner::NoResponse];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Request {
    pub is_pipelined: bool,
    /// The index of the manner in [`MANNERS`].
    pub manner: u8,
    pub client: u8,
    /// The shard that the request is for.
    pub shard: u8,
    /// The request's place among those of its client.
    pub number: u32,
    pub response_bytes: u32,
    pub padding_bytes: usize,
}

pub struct Script {
    clients: RefCell<Vec<Progress>>,
    /// Each of these ends one slow reply.
    slow: RefCell<Vec<oneshot::Sender<()>>>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    started: u32,
    /// The number of started requests whose responses are not complete.
    unanswered: u32,
    /// Whether the next request must wait for the last one: a barrier, or one without effect yet.
    is_exclusive: bool,
}

impl Request {
    pub fn frame(self) -> Vec<u8> {
        let length = u32::try_from(HEADER_BYTES + self.padding_bytes).expect("small");
        let mut frame = length.to_be_bytes().to_vec();
        frame.extend([self.is_pipelined.into(), self.manner, self.client, self.shard]);
        frame.extend(self.number.to_be_bytes());
        frame.extend(self.response_bytes.to_be_bytes());
        frame.extend(self.pattern(self.padding_bytes));
        frame
    }

    /// The bytes that the client must get. No other request has the same.
    pub fn response(self) -> Vec<u8> {
        if self.manner() == Manner::NoResponse {
            return Vec::new();
        }
        self.pattern(usize_of(self.response_bytes.into()))
    }

    fn manner(self) -> Manner {
        MANNERS[usize::from(self.manner)]
    }

    fn pattern(self, length: usize) -> Vec<u8> {
        let [.., high, low] = self.number.to_be_bytes();
        let mut bytes = [self.client, high, low].repeat(length.div_ceil(3));
        bytes.truncate(length);
        bytes
    }

    fn decode(frame: &[u8]) -> Request {
        let number_at =
            |at: usize| u32::from_be_bytes(*frame[at..].first_chunk().expect("a header"));
        let request = Request {
            is_pipelined: frame[0] == 1,
            manner: frame[1],
            client: frame[2],
            shard: frame[3],
            number: number_at(4),
            response_bytes: number_at(8),
            padding_bytes: frame.len() - HEADER_BYTES,
        };
        assert!(request.frame()[4..] == *frame, "the frame of {request:?} is garbled");
        request
    }
}

impl Script {
    pub fn new(clients: usize) -> Script {
        Script { clients: vec![Progress::default(); clients].into(), slow: RefCell::default() }
    }

    /// The number of a client's requests that have started.
    pub fn started(&self, client: usize) -> usize {
        usize_of(self.clients.borrow()[client].started.into())
    }

    pub fn release_one(&self, choice: usize) {
        let mut slow = self.slow.borrow_mut();
        if let Some(index) = choice.checked_rem(slow.len()) {
            slow.swap_remove(index);
        }
    }

    /// Returns whether any reply was waiting.
    pub fn release_all(&self) -> bool {
        !self.slow.take().is_empty()
    }

    fn released(&self) -> impl Future<Output = ()> + use<> {
        let (sender, receiver) = oneshot::channel();
        self.slow.borrow_mut().push(sender);
        async move {
            receiver.await.expect_err("the sender is only dropped");
        }
    }

    fn answer(&self, request: Request) -> ResponseParts {
        let progress = &mut self.clients.borrow_mut()[usize::from(request.client)];
        progress.unanswered -= 1;
        progress.is_exclusive &= progress.unanswered != 0 && request.number + 1 != progress.started;
        ResponseParts::from_iter([ResponsePart::Bytes(request.response().into())])
    }
}

impl Service for Script {
    fn is_pipelined(&self, frame: &[u8]) -> bool {
        frame[0] == 1
    }

    fn call(self: &Rc<Self>, frame: BytesMut, connection: &ConnectionInfo, _: Clocks) -> Reply {
        let request = Request::decode(&frame);
        connection.wants([usize::from(request.shard)].into_iter());
        {
            let progress = &mut self.clients.borrow_mut()[usize::from(request.client)];
            assert_eq!(request.number, progress.started, "requests start in order, and once");
            assert!(!progress.is_exclusive, "{request:?} has not waited for the one before it");
            assert!(request.is_pipelined || progress.unanswered == 0, "{request:?} is a barrier");
            progress.started += 1;
            progress.unanswered += 1;
            progress.is_exclusive = !request.is_pipelined || request.manner() == Manner::Blocking;
        }

        let script = self.clone();
        match request.manner() {
            Manner::AtOnce => Reply::Ready(Response::Parts(self.answer(request))),
            Manner::NoResponse => {
                self.answer(request);
                Reply::Ready(Response::Nothing)
            }
            Manner::Early => {
                Reply::Ready(Response::Early(self.answer(request), Box::pin(self.released())))
            }
            Manner::Later => {
                let released = self.released();
                Reply::Later(Box::pin(async move {
                    released.await;
                    Response::Parts(script.answer(request))
                }))
            }
            Manner::Blocking => {
                let released = self.released();
                Reply::Blocking(Box::pin(async move {
                    released.await;
                    Reply::Ready(Response::Parts(script.answer(request)))
                }))
            }
        }
    }
}
