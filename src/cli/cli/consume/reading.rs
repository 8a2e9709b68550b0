//! Reads partitions from their leaders, and follows changes of leadership.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::follower::{Chunk, Cursor, ReadScope, Unfinished, follow, group_by_leader};
use crate::client::{Client, ClientError, ClientOptions};
use crate::sorting::DynSort;
use crate::wire::error::ErrorCode;

/// The number of fetched chunks that may wait to be printed.
const CHUNKS_MAX: usize = 4;

/// The tasks that fetch a set of partitions. They end when this is dropped.
pub(super) struct Reading {
    client: Client,
    scope: ReadScope,
    /// Partitions that no task reads.
    waiting: Vec<Cursor>,
    tasks: JoinSet<Unfinished>,
    sender: mpsc::Sender<Chunk>,
    chunks: mpsc::Receiver<Chunk>,
    /// The last time at which records arrived, or a leader was known to serve its partitions.
    last_progress: Instant,
    /// The time at which the leaders of the waiting partitions are looked up.
    next_try: Instant,
}

impl Reading {
    pub(super) fn start(client: Client, scope: ReadScope, cursors: Vec<Cursor>) -> Reading {
        let (sender, chunks) = mpsc::channel(CHUNKS_MAX);
        Reading {
            client,
            scope,
            waiting: cursors.into_iter().filter(|cursor| !cursor.is_done()).collect(),
            tasks: JoinSet::new(),
            sender,
            chunks,
            last_progress: Instant::now(),
            next_try: Instant::now(),
        }
    }

    /// Whether no chunk is ready. The caller should then flush its output.
    pub(super) fn is_idle(&self) -> bool {
        self.chunks.is_empty()
    }

    /// Returns the next chunk, or `None` once all partitions are at their ends. It is cancel safe.
    ///
    /// # Errors
    /// [`ClientError`], if the error is not retriable or there has been no progress for too long.
    pub(super) async fn next(&mut self) -> Result<Option<Chunk>, ClientError> {
        loop {
            let is_waiting = !self.waiting.is_empty();
            if is_waiting && self.next_try <= Instant::now() {
                self.start_tasks().await?;
                continue;
            }
            if !is_waiting && self.tasks.is_empty() && self.chunks.is_empty() {
                return Ok(None);
            }
            tokio::select! {
                // Chunks first: a task that has ended may have left some behind.
                biased;
                Some(chunk) = self.chunks.recv() => {
                    self.last_progress = Instant::now();
                    return Ok(Some(chunk));
                }
                Some(result) = self.tasks.join_next() => {
                    let unfinished = result.expect("a task neither panics nor is cancelled");
                    self.take_back(unfinished)?;
                }
                () = tokio::time::sleep_until(self.next_try), if is_waiting => {}
            }
        }
    }

    /// Starts a task for each leader of the partitions that wait.
    async fn start_tasks(&mut self) -> Result<(), ClientError> {
        // A request needs the partitions of one topic next to each other.
        self.waiting.dyn_sort();
        let (leaders, unreachable) =
            group_by_leader(&self.client, &self.scope.topics, &self.waiting).await;
        self.waiting.clear();
        for (connection, cursors) in leaders {
            let scope = self.scope.clone();
            let sender = self.sender.clone();
            self.tasks.spawn(follow(connection, scope, cursors, sender));
        }
        self.take_back(unreachable)
    }

    /// Lets unfinished partitions wait for the next try. Fails if their error is not retriable, or
    /// if there has been no progress for too long.
    fn take_back(&mut self, unfinished: Unfinished) -> Result<(), ClientError> {
        self.waiting.extend(unfinished.cursors.into_iter().filter(|cursor| !cursor.is_done()));
        if unfinished.was_served {
            self.last_progress = Instant::now();
        }

        let Some(error) = unfinished.error else { return Ok(()) };
        let ClientOptions { timeout, retry_pause, .. } = *self.client.options();
        if !error.is_retriable() || self.last_progress.elapsed() > timeout {
            return Err(explain_out_of_range(error));
        }
        self.client.forget_leaders();
        self.next_try = Instant::now() + retry_pause.max(Duration::from_millis(1));
        Ok(())
    }
}

/// Adds the likely cause to the error for an offset that is out of range.
fn explain_out_of_range(error: ClientError) -> ClientError {
    match (error.code(), error) {
        (Some(ErrorCode::OffsetOutOfRange), ClientError::Refused { what, code, .. }) => {
            let message = "the records were deleted before they were read".to_owned();
            ClientError::Refused { what, code, message }
        }
        (_, other) => other,
    }
}
