//! Waits until a broker shows a change that the controller has made, so that the next step of a
//! command or a script does not read the old state.

use std::time::{Duration, Instant};

use crate::client::ClientError;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_secs(10);

/// Polls `is_shown` until it returns true. The controller has made the change in any case, so an
/// error or a timeout only ends the wait.
pub async fn wait(is_shown: impl AsyncFn() -> Result<bool, ClientError>) {
    let start = Instant::now();
    while matches!(is_shown().await, Ok(false)) && start.elapsed() < TIMEOUT {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
