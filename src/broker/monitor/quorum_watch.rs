//! Asks the active controller for the state of its quorum, on a timer. A survey takes the last
//! outcome, so it does not wait while the controllers are down.

use std::cell::RefCell;
use std::sync::Arc;
use std::time::Duration;

use crate::client::{ControllerClient, Controllers};
use crate::monitor::quorum::{Progress, Quorum};
use crate::wire::cluster::DescribeQuorum;
use crate::wire::error::ErrorCode;

const PAUSE: Duration = Duration::from_secs(2);
/// The pause after a denial is long, because the controller logs each denied request.
const DENIED_PAUSE: Duration = Duration::from_secs(60);
/// This is longer than an ordinary election, which must not count as a loss of the quorum.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Keeps `newest` up to date. Never returns.
pub async fn run(controllers: Arc<Controllers>, newest: &RefCell<Quorum>) {
    let mut client = ControllerClient::new(controllers);
    loop {
        let timeout = RESPONSE_TIMEOUT + client.time_to_connect();
        let (quorum, pause) = match client.call(&DescribeQuorum, timeout).await {
            Ok(Ok(response)) => (Quorum::Led(Progress::of(response)), PAUSE),
            Ok(Err(ErrorCode::ClusterAuthorizationFailed)) => (Quorum::Denied, DENIED_PAUSE),
            Ok(Err(code)) => (Quorum::Silent(code.to_string()), PAUSE),
            Err(error) => (Quorum::Silent(error.to_string()), PAUSE),
        };
        newest.replace(quorum);
        tokio::time::sleep(pause).await;
    }
}
