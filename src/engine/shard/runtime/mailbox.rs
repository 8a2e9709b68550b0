//! The control plane's messages to a shard: new topics, scrapes, the order to stop. Requests travel
//! by [`super::channel`].

use tokio::sync::mpsc;

/// The capacity of a mailbox. A sender waits while the mailbox is full.
pub const MAILBOX_MESSAGES_MAX: usize = 1024;

/// The sending end of a mailbox. It is cheap to clone, and any thread may use it.
pub struct Mailbox<M> {
    sender: mpsc::Sender<M>,
}

impl<M> Clone for Mailbox<M> {
    fn clone(&self) -> Self {
        Mailbox { sender: self.sender.clone() }
    }
}

/// The receiver is gone: its shard has stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("the shard has stopped")]
pub struct ShardStopped;

impl<M> Mailbox<M> {
    /// Creates a mailbox and its receiving end.
    pub fn new() -> (Mailbox<M>, Inbox<M>) {
        let (sender, receiver) = mpsc::channel(MAILBOX_MESSAGES_MAX);
        (Mailbox { sender }, Inbox { receiver })
    }

    /// Sends a message. Waits while the mailbox is full.
    ///
    /// # Errors
    /// [`ShardStopped`].
    pub async fn send(&self, message: M) -> Result<(), ShardStopped> {
        self.sender.send(message).await.map_err(|_| ShardStopped)
    }

    /// Sends a message without waiting. Drops it if the mailbox is full or its shard has stopped.
    pub fn offer(&self, message: M) {
        drop(self.sender.try_send(message));
    }

    /// Sends a message from a thread that may block.
    ///
    /// # Errors
    /// [`ShardStopped`].
    pub fn send_blocking(&self, message: M) -> Result<(), ShardStopped> {
        self.sender.blocking_send(message).map_err(|_| ShardStopped)
    }
}

/// The receiving end of a [`Mailbox`].
pub struct Inbox<M> {
    receiver: mpsc::Receiver<M>,
}

impl<M> Inbox<M> {
    /// Waits for the next message. Returns `None` when every sender is gone.
    pub async fn receive(&mut self) -> Option<M> {
        self.receiver.recv().await
    }
}
