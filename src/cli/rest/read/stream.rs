//! Streams a response while its records are being fetched.
//!
//! A task renders a piece only when the socket has taken the previous one. The task is separate
//! from the connection, so that it can free memory and notice a shutdown while the client is
//! stalled.

use std::io;
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, timeout};

use super::reader::Reader;
use super::refusal;
use super::shape::{self, Shape};
use crate::rest::error::RestError;
use crate::tasks;

/// The maximum wait of one fetch. New partitions and revoked rights are noticed between fetches.
pub const WAIT: Duration = Duration::from_secs(2);
/// The interval of keep-alive comments in an idle stream of events, which keep proxies from closing
/// it.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// The time after which the batches that were fetched for a stalled client are freed.
const HOLD_MAX: Duration = Duration::from_secs(2);
/// The pause before a retry after a transient error.
const FAULT_PAUSE: Duration = Duration::from_millis(200);

type Sender = mpsc::Sender<io::Result<Bytes>>;

/// Returns a body that streams the reader's records, until all are sent or `ended` yields an error.
pub fn body(
    reader: Reader,
    shape: Shape,
    ended: impl Future<Output = RestError> + Send + 'static,
) -> Body {
    let (sender, receiver) = mpsc::channel(1);
    tasks::spawn(async move {
        let sent = tokio::select! {
            sent = send(reader, shape, &sender) => sent,
            error = ended => Err(error),
            () = sender.closed() => Ok(()),
        };
        if let Err(error) = sent {
            tell(&error, shape, &sender).await;
        }
    });
    Body::from_stream(futures_util::stream::unfold(receiver, move |mut receiver| async move {
        let piece = match shape {
            Shape::Events => timeout(SILENCE_MAX, receiver.recv())
                .await
                .unwrap_or_else(|_| Some(Ok(Bytes::from_static(b": keep-alive\n\n")))),
            _ => receiver.recv().await,
        };
        Some((piece?, receiver))
    }))
}

async fn send(mut reader: Reader, shape: Shape, sender: &Sender) -> Result<(), RestError> {
    // The id that the client has, and since when.
    let mut told: Option<(String, Instant)> = None;
    let mut failing_since = None;
    loop {
        let permit = match timeout(HOLD_MAX, sender.reserve()).await {
            Ok(permit) => permit,
            Err(_) => {
                reader.release();
                sender.reserve().await
            }
        };
        let Ok(permit) = permit else { return Ok(()) };
        if reader.progress().is_done() {
            if shape == Shape::Events {
                permit.send(Ok(shape::end_event(reader.progress()).into()));
            }
            return Ok(());
        }
        // Records that aren't wanted move the position too, and retention may remove them.
        if shape == Shape::Events && told.as_ref().is_none_or(|(_, at)| WAIT <= at.elapsed()) {
            let id = reader.progress().id(false);
            let before = told.replace((id.clone(), Instant::now()));
            if before.is_none_or(|(before, _)| before != id) {
                permit.send(Ok(shape::position_event(&id).into()));
                continue;
            }
        }
        match reader.piece(WAIT).await {
            Ok(piece) => {
                failing_since = None;
                if !piece.is_empty() {
                    permit.send(Ok(piece));
                    told = told.map(|_| (reader.progress().id(false), Instant::now()));
                }
            }
            Err(error) => {
                let since = *failing_since.get_or_insert_with(Instant::now);
                if !refusal::may_pass(&error) || reader.patience() < since.elapsed() {
                    return Err(error);
                }
                reader.release();
                sleep(FAULT_PAUSE).await;
            }
        }
    }
}

/// Ends a response with an error. A stream of events gets an error event and a regular end, so that
/// the client resumes. Other streams omit the final chunk, which every HTTP client reports.
async fn tell(error: &RestError, shape: Shape, sender: &Sender) {
    let text = match shape {
        Shape::Events => shape::error_event(error),
        Shape::Ndjson => shape::error_json(error) + "\n",
        _ => String::new(),
    };
    let (_dropped, written) = oneshot::channel();
    let sent = sender.send(Ok(Bytes::from_owner(Last { text, _dropped }))).await;
    if sent.is_ok() && shape != Shape::Events {
        // The HTTP library discards what it has not written when a body fails.
        let _ = written.await;
        let _ = sender.send(Err(io::Error::other(error.clone()))).await;
    }
}

/// The last bytes of a response, with a channel that closes when hyper drops them.
struct Last {
    text: String,
    _dropped: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Last {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}
