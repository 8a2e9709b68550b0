//! Waits until a broker shows a change that the controller has made, so that the next step of a
//! command or a script does not read the old state.

use std::time::{Duration, Instant};

use crate::client::ClientError;

const LOOK_EVERY: Duration = Duration::from_millis(100);
const PATIENCE: Duration = Duration::from_secs(10);

/// The change is made either way, so neither an error nor the end of the wait is a failure.
pub async fn wait(is_shown: impl AsyncFn() -> Result<bool, ClientError>) {
    let start = Instant::now();
    while matches!(is_shown().await, Ok(false)) && start.elapsed() < PATIENCE {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
