//! The request that a worker ends. The time limits of a stop count from the first request.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

#[derive(Clone)]
pub(super) struct Stop {
    requested_at: watch::Sender<Option<Instant>>,
}

impl Stop {
    pub(super) fn new() -> Stop {
        Stop { requested_at: watch::Sender::new(None) }
    }

    pub(super) fn request(&self) {
        if !self.is_requested() {
            self.requested_at.send_replace(Some(Instant::now()));
        }
    }

    pub(super) fn is_requested(&self) -> bool {
        self.requested_at.borrow().is_some()
    }

    /// Returns when the request is `age` old.
    pub(super) async fn after(&self, age: Duration) {
        let mut changes = self.requested_at.subscribe();
        let requested_at = *changes.wait_for(Option::is_some).await.expect("self is a sender");
        sleep_until(requested_at.expect("the wait has ended with a request") + age).await;
    }
}
