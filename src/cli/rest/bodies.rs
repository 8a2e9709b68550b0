//! Wrappers for request and response bodies. They count bytes for the metrics, and end a streamed
//! response when its login is no longer valid.

use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use bytes::Bytes;
use hyper::body::{Frame, Incoming, SizeHint};
use tokio::time::{Instant, Sleep, sleep};

use super::activity::{Activity, Phase};
use super::caller::Caller;
use crate::monitor::rest::RestTraffic;
use crate::units::u64_of;

/// The interval at which an idle stream checks that its login is valid and its client connected.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A request body. It records in the connection's [`Activity`] whether it was read to its end.
pub(super) struct RequestBody {
    body: Incoming,
    activity: Activity,
    traffic: Arc<RestTraffic>,
}

/// A response body. The connection counts as busy until the body is dropped.
pub(super) struct ResponseBody {
    body: Body,
    activity: Activity,
    traffic: Arc<RestTraffic>,
    /// The periodic check of a stream; `None` for other responses.
    stream: Option<StreamCheck>,
}

/// The periodic check that a streamed response may go on.
struct StreamCheck {
    /// The stream's user, whose login must stay valid.
    caller: Caller,
    /// Fires when the stream has been idle for [`CHECK_EVERY`].
    timer: Pin<Box<Sleep>>,
}

impl RequestBody {
    pub fn new(body: Incoming, activity: Activity, traffic: Arc<RestTraffic>) -> RequestBody {
        activity.state().has_unread_body = !body.is_end_stream();
        RequestBody { body, activity, traffic }
    }
}

impl HttpBody for RequestBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(context));
        self.traffic.received_bytes.fetch_add(bytes_of(&frame), Ordering::Relaxed);
        if frame.is_none() || self.body.is_end_stream() {
            self.activity.state().has_unread_body = false;
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl ResponseBody {
    pub fn new(
        body: Body,
        caller: Option<Caller>,
        activity: Activity,
        traffic: Arc<RestTraffic>,
    ) -> ResponseBody {
        let is_streamed = body.size_hint().exact().is_none();
        let stream = match caller {
            Some(caller) if is_streamed => {
                Some(StreamCheck { caller, timer: Box::pin(sleep(CHECK_EVERY)) })
            }
            _ => None,
        };
        ResponseBody { body, activity, traffic, stream }
    }
}

impl HttpBody for ResponseBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let ResponseBody { body, activity, traffic, stream } = self.get_mut();
        let polled = Pin::new(body).poll_frame(context);
        if let Some(StreamCheck { caller, timer }) = stream {
            // An error cuts the response short. After a regular end, the client would believe that
            // it has all records.
            if let Err(error) = caller.login.check() {
                return Poll::Ready(Some(Err(axum::Error::new(error))));
            }
            if polled.is_ready() {
                timer.as_mut().reset(Instant::now() + CHECK_EVERY);
            }
            // After a reset the timer is polled again, so that it wakes this task.
            while timer.as_mut().poll(context).is_ready() {
                activity.state().wants_probe = true;
                timer.as_mut().reset(Instant::now() + CHECK_EVERY);
            }
        }
        if let Poll::Ready(frame) = &polled {
            traffic.sent_bytes.fetch_add(bytes_of(frame), Ordering::Relaxed);
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for ResponseBody {
    fn drop(&mut self) {
        self.activity.state().enter(Phase::Idle);
    }
}

fn bytes_of<E>(frame: &Option<Result<Frame<Bytes>, E>>) -> u64 {
    let Some(Ok(frame)) = frame else { return 0 };
    u64_of(frame.data_ref().map_or(0, Bytes::len))
}
