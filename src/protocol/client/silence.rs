//! Ends the connections to a broker that has stopped answering and has left the cluster.
//!
//! A broker that hangs, or whose host is gone, closes no socket. Its partitions and groups move to
//! others, but a request that waits for it would use up its whole time. A slow broker is left
//! alone: only one that the cluster no longer names, and that greets no new connection, is dropped.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::timeout;

use super::cluster::{Client, WeakClient};
use super::connection::Connection;

/// How long a connection may be silent before others are asked, and how long they are waited for.
const PATIENCE: Duration = Duration::from_secs(2);

/// Runs for as long as the client lives.
pub(super) async fn watch(client: WeakClient) {
    let mut awaited = HashMap::new();
    loop {
        tokio::time::sleep(PATIENCE).await;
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
    for other in client.addresses().iter().filter(|it| *it != silent) {
        let ask =
            async { client.metadata_at(&connect(client, other).await?, Some(&[])).await.ok() };
        if let Ok(Some(cluster)) = timeout(PATIENCE, ask).await {
            // A bootstrap address may be another name of a broker, which is never listed.
            let is_listed = cluster.brokers.iter().any(|it| it.address == silent);
            return !is_listed && connect(client, silent).await.is_none();
        }
    }
    false
}

/// A new connection, since a request may be waiting on the shared one.
async fn connect(client: &Client, address: &str) -> Option<Connection> {
    timeout(PATIENCE, client.open(address)).await.ok()?.ok()
}
