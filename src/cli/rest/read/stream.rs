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

use super::progress::EventKind;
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
const KEEP_BATCHES_MAX: Duration = Duration::from_secs(2);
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
        let outcome = tokio::select! {
            outcome = send_records(reader, shape, &sender) => outcome,
            error = ended => Err(error),
            () = sender.closed() => Ok(()),
        };
        if let Err(error) = outcome {
            send_error(&error, shape, &sender).await;
        }
    });
    Body::from_stream(futures_util::stream::unfold(receiver, move |mut receiver| async move {
        let piece = next_piece(&mut receiver, shape).await?;
        Some((piece, receiver))
    }))
}

/// Waits for the next piece of the body. An idle stream of events gets a keep-alive comment.
async fn next_piece(
    receiver: &mut mpsc::Receiver<io::Result<Bytes>>,
    shape: Shape,
) -> Option<io::Result<Bytes>> {
    if shape != Shape::Events {
        return receiver.recv().await;
    }
    match timeout(SILENCE_MAX, receiver.recv()).await {
        Ok(piece) => piece,
        Err(_) => Some(Ok(Bytes::from_static(b": keep-alive\n\n"))),
    }
}

/// The event id that the client has received last.
struct ClientPosition {
    id: String,
    /// The time at which the id was last known to match the reader's progress.
    checked_at: Instant,
}

/// Sends pieces until the reader is done, the client is gone, or an error is not worth a retry.
async fn send_records(mut reader: Reader, shape: Shape, sender: &Sender) -> Result<(), RestError> {
    // Only a stream of events has a position.
    let mut client_position: Option<ClientPosition> = None;
    let mut failing_since = None;
    loop {
        let permit = match timeout(KEEP_BATCHES_MAX, sender.reserve()).await {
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
        // Records that are filtered out move the position too, and the client is told of that. Its
        // old id might otherwise point to records that retention has removed.
        let is_check_due = |position: &ClientPosition| WAIT <= position.checked_at.elapsed();
        if shape == Shape::Events && client_position.as_ref().is_none_or(is_check_due) {
            let id = reader.progress().event_id(EventKind::Intermediate);
            let has_moved = client_position.as_ref().is_none_or(|position| position.id != id);
            client_position = Some(ClientPosition { id: id.clone(), checked_at: Instant::now() });
            if has_moved {
                permit.send(Ok(shape::position_event(&id).into()));
                continue;
            }
        }
        match reader.piece(WAIT).await {
            Ok(piece) => {
                failing_since = None;
                if !piece.is_empty() {
                    permit.send(Ok(piece));
                    if let Some(position) = &mut client_position {
                        position.id = reader.progress().event_id(EventKind::Intermediate);
                        position.checked_at = Instant::now();
                    }
                }
            }
            Err(error) => {
                let since = *failing_since.get_or_insert_with(Instant::now);
                if !refusal::is_transient(&error) || reader.retry_time_max() < since.elapsed() {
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
async fn send_error(error: &RestError, shape: Shape, sender: &Sender) {
    let text = match shape {
        Shape::Events => shape::error_event(error),
        Shape::Ndjson => shape::error_json(error) + "\n",
        _ => String::new(),
    };
    let (_drop_signal, written) = oneshot::channel();
    let last_piece = Bytes::from_owner(LastPiece { text, _drop_signal });
    let sent = sender.send(Ok(last_piece)).await;
    if sent.is_ok() && shape != Shape::Events {
        // hyper discards unwritten bytes when a body fails, so the failure has to wait for them.
        let _ = written.await;
        let _ = sender.send(Err(io::Error::other(error.clone()))).await;
    }
}

/// The last bytes of a response, with a channel that closes when hyper drops them.
struct LastPiece {
    text: String,
    _drop_signal: oneshot::Sender<()>,
}

impl AsRef<[u8]> for LastPiece {
    fn as_ref(&self) -> &[u8] {
        self.text.as_bytes()
    }
}
