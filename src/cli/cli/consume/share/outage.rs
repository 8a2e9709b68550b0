//! With `--follow`, a worker waits for a server that is away.

use std::cell::Cell;
use std::time::Duration;

use crate::cli::command::CommandError;
use crate::cli::health::speaks_tls;
use crate::cli::output::say;
use crate::cli::produce::is_outage;
use crate::client::{Client, ClientError, ClientOptions, Security};

const PAUSE: Duration = Duration::from_millis(500);

pub(super) struct Outage {
    is_waited_out: bool,
    /// Whether the warning about the current outage has been printed.
    is_announced: Cell<bool>,
}

impl Outage {
    pub(super) fn new(is_waited_out: bool) -> Outage {
        Outage { is_waited_out, is_announced: Cell::new(false) }
    }

    /// Pauses before the next try, or returns the error if the worker does not wait for its end.
    pub(super) async fn pause_after(&self, error: CommandError) -> Result<(), CommandError> {
        let may_pass = matches!(&error, CommandError::Client(error) if is_outage(error));
        if !self.is_waited_out || !may_pass {
            return Err(error);
        }
        if !self.is_announced.replace(true) {
            say(&format!("warning: {error}; waiting for the server"));
        }
        tokio::time::sleep(PAUSE).await;
        Ok(())
    }

    pub(super) fn note_response(&self) {
        if self.is_announced.take() {
            say("the server is back");
        }
    }

    /// Repeats `attempt` for as long as the server is away.
    pub(super) async fn retry<T>(
        &self,
        mut attempt: impl AsyncFnMut() -> Result<T, CommandError>,
    ) -> Result<T, CommandError> {
        loop {
            match attempt().await {
                Ok(value) => return Ok(value),
                Err(error) => self.pause_after(error).await?,
            }
        }
    }
}

/// Connects to the server. A port with TLS ends a plain connection, which must not pass for an
/// outage.
pub(super) async fn connect(
    addresses: &str,
    options: &ClientOptions,
    security: &Security,
) -> Result<Client, CommandError> {
    let error = match Client::connect_secured(addresses, options.clone(), security.clone()).await {
        Ok(client) => return Ok(client),
        Err(error) => error,
    };
    if let ClientError::Lost { address, .. } = &error
        && security.tls().is_none()
        && speaks_tls(address).await
    {
        let advice =
            "this port wants TLS; give the client's settings with --command-config".to_owned();
        return Err(CommandError::Advised { error, advice });
    }
    Err(error.into())
}
