//! An answer that is sent while it is read.
//!
//! A task makes a piece only when the socket has taken the one before. It is a task of its own so
//! that it also frees its memory, and notices a stop, while the client reads nothing.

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

/// How long one fetch waits for records. New partitions and lost rights are noticed after it.
pub const WAIT: Duration = Duration::from_secs(2);
/// A stream of events is not silent for longer, so that proxies keep it open.
const SILENCE_MAX: Duration = Duration::from_secs(10);
/// What was fetched for a client that takes nothing for so long is freed.
const HOLD_MAX: Duration = Duration::from_secs(2);
/// The pause before a fault that may pass is tried again.
const FAULT_PAUSE: Duration = Duration::from_millis(200);

type Sender = mpsc::Sender<io::Result<Bytes>>;

/// The body that `reader` fills until it is done, or until `ended` says why not.
pub fn body(
    reader: Reader,
    shape: Shape,
    ended: impl Future<Output = RestError> + Send + 'static,
) -> Body {
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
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

/// Ends an answer early. A stream of events says why and ends well, so that the client resumes.
/// Any other lacks its last chunk, which every HTTP client reports.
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

/// The last bytes of an answer, which make it known when they are dropped.
struct Last {
    text: String,
    _dropped: oneshot::Sender<()>,
}

impl AsRef<[u8]> for Last {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}
