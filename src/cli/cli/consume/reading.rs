//! Reading a topic's partitions from wherever they are led, through changes of leaders.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::follower::{Chunk, Cursor, Left, ReadScope, by_leader, follow};
use crate::client::{Client, ClientError, ClientOptions};
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

/// Responses that wait to be printed.
const CHUNKS_MAX: usize = 4;

/// Reading in flight; it ends when this is dropped.
pub(super) struct Reading {
    client: Client,
    source: ReadScope,
    /// Partitions that no task reads.
    waiting: Vec<Cursor>,
    tasks: JoinSet<Left>,
    sender: mpsc::Sender<Chunk>,
    chunks: mpsc::Receiver<Chunk>,
    /// When a record last came, or a leader was last known to serve.
    progress: Instant,
    /// When the leaders of `waiting` are looked for.
    next_try: Instant,
}

impl Reading {
    pub(super) fn start(client: Client, source: ReadScope, cursors: Vec<Cursor>) -> Reading {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        Reading {
            client,
            source,
            waiting: cursors.into_iter().filter(|one| !one.is_done()).collect(),
            tasks: JoinSet::new(),
            sender,
            chunks,
            progress: Instant::now(),
            next_try: Instant::now(),
        }
    }

    /// Whether nothing is at hand, so that this is the time to let go of what was printed.
    pub(super) fn is_idle(&self) -> bool {
        self.chunks.is_empty()
    }

    /// What comes next; nothing once all partitions are at their ends. May be given up while it
    /// waits.
    ///
    /// # Errors
    /// [`ClientError`], when there has been no progress for too long or no other try helps.
    pub(super) async fn next(&mut self) -> Result<Option<Chunk>, ClientError> {
        loop {
            let is_waiting = !self.waiting.is_empty();
            if is_waiting && self.next_try <= Instant::now() {
                self.begin().await?;
                continue;
            }
            if !is_waiting && self.tasks.is_empty() && self.chunks.is_empty() {
                return Ok(None);
            }
            tokio::select! {
                // Chunks first: a task that has ended may have left some behind.
                biased;
                Some(chunk) = self.chunks.recv() => {
                    self.progress = Instant::now();
                    return Ok(Some(chunk));
                }
                Some(left) = self.tasks.join_next() => {
                    self.take_back(left.expect("a task neither panics nor is cancelled"))?;
                }
                () = tokio::time::sleep_until(self.next_try), if is_waiting => {}
            }
        }
    }

    /// Starts a task for each leader of the partitions that wait.
    async fn begin(&mut self) -> Result<(), ClientError> {
        // Those of one topic stand together in a request.
        self.waiting.dyn_sort();
        let (groups, left) = by_leader(&self.client, &self.source.topics, &self.waiting).await;
        self.waiting.clear();
        for (connection, own) in groups {
            let source = self.source.clone();
            let sender = self.sender.clone();
            self.tasks.spawn(follow(connection, source, own, sender));
        }
        self.take_back(left)
    }

    /// Plans the next try; gives up when there has been no progress for too long.
    fn take_back(&mut self, left: Left) -> Result<(), ClientError> {
        self.waiting.extend(left.cursors.into_iter().filter(|it| !it.is_done()));
        if left.was_served {
            self.progress = Instant::now();
        }
        let Some(error) = left.error else { return Ok(()) };
        let ClientOptions { timeout, retry_pause, .. } = *self.client.options();
        if !error.is_retriable() || self.progress.elapsed() > timeout {
            return Err(named(error));
        }
        self.client.forget_leaders();
        self.next_try = Instant::now() + retry_pause.max(Duration::from_millis(1));
        Ok(())
    }
}

/// Says more about an offset that isn't there.
fn named(error: ClientError) -> ClientError {
    match (error.code(), error) {
        (Some(ErrorCode::OffsetOutOfRange), ClientError::Refused { what, code, .. }) => {
            let message = "the records were deleted before they were read".to_owned();
            ClientError::Refused { what, code, message }
        }
        (_, other) => other,
    }
}
