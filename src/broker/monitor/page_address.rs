//! The address of another broker's status page, from the settings that the broker describes.

use std::net::IpAddr;

use crate::client::{Client, ClientOptions, Connection, Resource};
use crate::config::HostPort;
use crate::units::BrokerId;

/// Asks a broker for the URL of its page. Returns `None` if the broker has no page, or does not
/// show its settings to this broker.
pub async fn ask(connection: &Connection, broker: BrokerId) -> Option<String> {
    let client = Client::over(connection.clone(), None, ClientOptions::default());
    let settings = client.settings(&Resource::Broker(Some(broker.0))).await.ok()?;
    let value = |name: &str| settings.iter().find(|setting| setting.name == name)?.value.as_deref();
    let has_tls = value("uringlog.metrics.tls") == Some("true");
    url(value("uringlog.http")?, connection.address(), has_tls)
}

/// Builds the URL from the address that the HTTP port listens on. If that is a wildcard, the host
/// comes from the broker's advertised address.
fn url(listening: &str, advertised: &str, has_tls: bool) -> Option<String> {
    let mut page = listening.parse::<HostPort>().ok()?;
    if page.port == 0 {
        return None;
    }
    let broker = advertised.parse::<HostPort>().ok()?;
    if page.host.parse().is_ok_and(|ip: IpAddr| ip.is_unspecified()) {
        page.host.clone_from(&broker.host);
    }
    let scheme = if has_tls { "https" } else { "http" };
    // A link to another host's loopback address would lead to the reader's own host.
    if is_loopback(&page) && !is_loopback(&broker) {
        return None;
    }
    Some(format!("{scheme}://{page}/"))
}

fn is_loopback(address: &HostPort) -> bool {
    address.host == "localhost" || address.host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_leads_to_the_other_brokers_host() {
        assert_eq!(url("k2:9644", "10.0.0.2:9092", false).as_deref(), Some("http://k2:9644/"));
        assert_eq!(url("0.0.0.0:9644", "k2:9092", true).as_deref(), Some("https://k2:9644/"));
        assert_eq!(url("127.0.0.1:9644", "k2:9092", false), None);
    }
}
