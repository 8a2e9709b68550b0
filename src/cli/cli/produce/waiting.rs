//! `--wait`: retries requests while the server is unavailable.

use std::io;
use std::str::FromStr;
use std::time::Duration;

use tokio::time::Instant;

use crate::cli::command::{CommandError, Interrupt};
use crate::cli::output::say;
use crate::client::ClientError;
use crate::query::time::Span;
use crate::wire::error::ErrorCode;

/// The pause between two tries.
const PAUSE: Duration = Duration::from_millis(200);
/// The least time that a request gets, however short the wait is.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The words of rustls for a peer's refusal. A lost connection keeps its cause only as text.
const TLS_ALERT: &str = "received fatal alert";

/// The longest outage of the server that the command waits out.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Wait(Duration);

impl FromStr for Wait {
    type Err = String;

    /// Parses a time span such as `15m`, a number of seconds, or `forever`.
    fn from_str(text: &str) -> Result<Wait, String> {
        if ["forever", "infinite", "inf", "unlimited", "-1"].contains(&text) {
            return Ok(Wait(Duration::MAX));
        }
        if let Ok(Span(ms)) = text.parse() {
            return Ok(Wait(Duration::from_millis(ms.unsigned_abs())));
        }
        if let Ok(seconds) = text.parse::<u64>() {
            return Ok(Wait(Duration::from_secs(seconds)));
        }
        Err(format!("{text:?} is no time to wait; write 90s, 15m, 2h or forever"))
    }
}

impl Wait {
    /// The timeout of a request, which must not outlast the wait.
    pub(super) fn timeout(self, usual: Duration) -> Duration {
        self.0.max(TIMEOUT_MIN).min(usual)
    }
}

/// Retries requests while the server is unavailable. Without `--wait` it retries nothing.
pub(super) struct Waiter {
    /// The value of `--wait`, and the signal handler that ends a wait early.
    wait: Option<(Wait, Interrupt)>,
    /// Whether the warning about the current outage has been printed.
    is_announced: bool,
}

impl Waiter {
    pub(super) fn new(wait: Option<Wait>) -> Result<Waiter, CommandError> {
        let wait = match wait {
            Some(wait) => Some((wait, Interrupt::install()?)),
            None => None,
        };
        Ok(Waiter { wait, is_announced: false })
    }

    /// Returns whether the error is an outage to wait out. Prints a warning once for each outage.
    pub(super) fn notice_outage(&mut self, error: &ClientError) -> bool {
        if self.wait.is_none() || !is_outage(error) {
            return false;
        }
        if !self.is_announced {
            self.is_announced = true;
            say(&format!("warning: {error}; waiting for the server"));
        }
        true
    }

    /// Tries until the server responds, the wait that began at `since` is over, or a signal comes.
    pub(super) async fn retry<T, F>(
        &mut self,
        since: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, CommandError>
    where
        F: Future<Output = Result<T, CommandError>>,
    {
        // If an outage is already known, the wait limits the first try too.
        let mut outcome = if self.is_announced {
            self.within_wait(since, attempt()).await
        } else {
            Some(attempt().await)
        };
        let mut last_error = None;
        while let Some(result) = outcome {
            let should_retry = match &result {
                Err(CommandError::Client(error)) => self.notice_outage(error),
                _ => false,
            };
            match result {
                Err(CommandError::Client(error)) if should_retry => last_error = Some(error),
                result => {
                    if self.is_announced && result.is_ok() {
                        say("the server is back");
                    }
                    self.is_announced = false;
                    return result;
                }
            }

            let next_attempt = async {
                tokio::time::sleep(PAUSE).await;
                attempt().await
            };
            outcome = self.within_wait(since, next_attempt).await;
        }

        let what = "waiting for the server".to_owned();
        let last = last_error.as_ref().map(ClientError::to_string).unwrap_or_default();
        Err(ClientError::Timeout { what, after: since.elapsed(), last }.into())
    }

    /// Runs `work`. Returns `None` if the wait that began at `since` ends first, or a signal comes.
    async fn within_wait<T>(&mut self, since: Instant, work: impl Future<Output = T>) -> Option<T> {
        let (Wait(duration), interrupt) = self.wait.as_mut()?;
        tokio::select! {
            biased;
            output = work => Some(output),
            () = tokio::time::sleep(duration.saturating_sub(since.elapsed())) => None,
            () = interrupt.wait() => None,
        }
    }
}

/// Whether waiting may cure the error. It won't cure a wrong certificate, another protocol or a
/// missing topic.
pub(in crate::cli) fn is_outage(error: &ClientError) -> bool {
    match error {
        ClientError::Connect { source, .. } => source.kind() != io::ErrorKind::InvalidData,
        // In TLS 1.3 the refusal of a client's certificate comes after the handshake.
        ClientError::Lost { why, .. } | ClientError::Timeout { last: why, .. }
            if why.contains(TLS_ALERT) =>
        {
            false
        }
        ClientError::Timeout { .. } => true,
        _ if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => false,
        _ => error.is_retriable() && !error.is_other_protocol(),
    }
}
