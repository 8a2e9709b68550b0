//! Ends the connections to a broker that has stopped answering and has left the cluster.
//!
//! A broker that hangs, or whose host is gone, closes no socket. Its partitions and groups move to
//! other brokers, but a request to it would wait until its timeout. A slow broker is left alone: a
//! connection is closed only if the metadata no longer lists its broker and a new connection to
//! that broker fails.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::timeout;

use super::cluster::{Client, WeakClient};
use super::connection::Connection;

/// The time that a connection may be silent before other brokers are asked about it. It also limits
/// the wait for each of them.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Runs for as long as the client lives.
pub(super) async fn watch(client: WeakClient) {
    let mut awaited = HashMap::new();
    loop {
        tokio::time::sleep(SILENCE_MAX).await;
        let Some(client) = client.upgrade() else { return };
        let before = std::mem::take(&mut awaited);
        for connection in client.connections() {
            let Some(response) = connection.awaited() else { continue };
            let address = connection.address();
            if before.get(address) == Some(&response) && has_left(&client, address).await {
                connection.close("the broker does not answer, and has left the cluster");
            }
            awaited.insert(address.to_owned(), response);
        }
    }
}

async fn has_left(client: &Client, silent: &str) -> bool {
    for other in client.addresses().iter().filter(|address| *address != silent) {
        let ask =
            async { client.metadata_at(&connect(client, other).await?, Some(&[])).await.ok() };
        if let Ok(Some(cluster)) = timeout(SILENCE_MAX, ask).await {
            // A bootstrap address may be another name of a broker, which is never listed.
            let is_listed = cluster.brokers.iter().any(|broker| broker.address == silent);
            return !is_listed && connect(client, silent).await.is_none();
        }
    }
    false
}

/// Opens a new connection, since a request may be blocking the shared one.
async fn connect(client: &Client, address: &str) -> Option<Connection> {
    timeout(SILENCE_MAX, client.open(address)).await.ok()?.ok()
}
