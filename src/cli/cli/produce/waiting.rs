//! `--wait`: further tries while the server is absent.

use std::io;
use std::str::FromStr;
use std::time::Duration;

use tokio::time::Instant;

use crate::cli::command::{CommandError, Interrupt};
use crate::cli::output::say;
use crate::client::ClientError;
use crate::query::time::Span;
use crate::wire::error::ErrorCode;

/// Pause between two tries.
const PAUSE: Duration = Duration::from_millis(200);
/// The least time that a request gets, however short the wait is.
const TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// How long the server may be absent at a time.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Wait(Duration);

impl FromStr for Wait {
    type Err = String;

    /// A span, seconds, or `forever`.
    fn from_str(text: &str) -> Result<Wait, String> {
        if ["forever", "infinite", "inf", "unlimited", "-1"].contains(&text) {
            return Ok(Wait(Duration::MAX));
        }
        let span = text.parse::<Span>().ok().map(|span| span.0.unsigned_abs());
        let seconds = text.parse::<u64>().ok().map(Duration::from_secs);
        let wait = span.map(Duration::from_millis).or(seconds).map(Wait);
        wait.ok_or_else(|| format!("{text:?} is no time to wait; write 90s, 15m, 2h or forever"))
    }
}

impl Wait {
    /// The timeout of a request, which must not outlast the wait.
    pub(super) fn timeout(self, usual: Duration) -> Duration {
        self.0.max(TIMEOUT_MIN).min(usual)
    }
}

/// Repeats what fails for want of a server. Without `--wait` it repeats nothing.
pub(super) struct Waiter {
    wait: Option<(Wait, Interrupt)>,
    is_announced: bool,
}

impl Waiter {
    pub(super) fn new(wait: Option<Wait>) -> Result<Waiter, CommandError> {
        let wait = wait.map(|wait| Interrupt::install().map(|it| (wait, it))).transpose()?;
        Ok(Waiter { wait, is_announced: false })
    }

    /// Whether the error is one to wait out. Says so, once for each absence.
    pub(super) fn notice(&mut self, error: &ClientError) -> bool {
        let is_waited_for = self.wait.is_some() && is_absence(error);
        if is_waited_for && !std::mem::replace(&mut self.is_announced, true) {
            say(&format!("warning: {error}; waiting for the server"));
        }
        is_waited_for
    }

    /// Tries until the server answers, the wait that began at `since` is over, or a signal comes.
    pub(super) async fn retry<T, F>(
        &mut self,
        since: Instant,
        attempt: impl Fn() -> F,
    ) -> Result<T, CommandError>
    where
        F: Future<Output = Result<T, CommandError>>,
    {
        // With an absence already known, the first try is a wait too.
        let mut result = match self.is_announced {
            true => self.limited(since, attempt()).await,
            false => Some(attempt().await),
        };
        let mut last = None;
        loop {
            match result {
                Some(Err(CommandError::Client(error))) if self.notice(&error) => last = Some(error),
                Some(result) => {
                    if std::mem::take(&mut self.is_announced) && result.is_ok() {
                        say("the server is back");
                    }
                    return result;
                }
                None => {
                    let what = "waiting for the server".to_owned();
                    let last = last.as_ref().map(ClientError::to_string).unwrap_or_default();
                    return Err(ClientError::Timeout { what, after: since.elapsed(), last }.into());
                }
            }
            let again = async {
                tokio::time::sleep(PAUSE).await;
                attempt().await
            };
            result = self.limited(since, again).await;
        }
    }

    /// Nothing if the wait ends first.
    async fn limited<T>(&mut self, since: Instant, work: impl Future<Output = T>) -> Option<T> {
        let (wait, interrupt) = self.wait.as_mut()?;
        tokio::select! {
            biased;
            done = work => Some(done),
            () = tokio::time::sleep(wait.0.saturating_sub(since.elapsed())) => None,
            () = interrupt.wait() => None,
        }
    }
}

/// A wrong certificate, another protocol or a missing topic won't pass with time.
fn is_absence(error: &ClientError) -> bool {
    match error {
        ClientError::Connect { source, .. } => source.kind() != io::ErrorKind::InvalidData,
        ClientError::Timeout { .. } => true,
        _ if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => false,
        _ => error.is_retriable() && !error.is_other_protocol(),
    }
}
