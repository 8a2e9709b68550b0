//! Fetches the status from a broker's HTTP port. The request uses HTTP/1.0, which has no chunked
//! encoding, so the response is simply read to the end of the stream.

use std::io;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::Query;
use crate::cli::command::CommandError;
use crate::client::{Broker, Client, Cluster, Resource};
use crate::config::HostPort;
use crate::monitor::lock::{TOKEN_VARIABLE, Token};
use crate::security::tls::{self, TlsSettings};

const CONNECT_WAIT: Duration = Duration::from_secs(3);
const RESPONSE_WAIT: Duration = Duration::from_secs(15);
const RESPONSE_BYTES_MAX: u64 = 16 << 20;

pub struct ByHttp {
    pub address: HostPort,
    pub token: Option<Token>,
    /// The TLS settings, or `None` for plain text.
    pub tls: Option<Box<TlsSettings>>,
}

impl ByHttp {
    /// Finds the HTTP port of the broker at the bootstrap address. The port number comes from that
    /// broker's settings, and the host from its advertised address.
    pub async fn named_by(
        client: &Client,
        cluster: &Cluster,
        token: Option<Token>,
        tls: Box<TlsSettings>,
    ) -> Option<ByHttp> {
        let bootstrap: HostPort = client.any_connection().await.ok()?.address().parse().ok()?;
        // A host may have several names, so a matching port counts for more than a matching host.
        let mismatch = |broker: &&Broker| {
            let own = broker.address.parse::<HostPort>().ok();
            own.map_or((true, true), |address| {
                (address.port != bootstrap.port, address.host != bootstrap.host)
            })
        };
        let broker = cluster.brokers.iter().min_by_key(mismatch)?;
        let settings = client.settings(&Resource::Broker(Some(broker.id))).await.ok()?;
        let value = |name| settings.iter().find(|setting| setting.name == name)?.value.as_deref();
        let tls = (value("uringlog.metrics.tls") == Some("true")).then_some(tls);
        let port = value("uringlog.http")?.parse::<HostPort>().ok()?.port;
        let address = HostPort { port, ..broker.address.parse().ok()? };
        (port != 0).then_some(ByHttp { address, token, tls })
    }

    pub async fn status(&self, query: &Query) -> Result<Value, CommandError> {
        let failure = |why: &str| CommandError::Usage(format!("{}: {why}", self.address));
        let mut path = format!("/status?sort={}&limit={}", query.sort.name(), query.limit);
        if let Some(group) = &query.group {
            path += &format!("&group={}", utf8_percent_encode(group, NON_ALPHANUMERIC));
        }
        let response = self.get(&path).await.map_err(|error| failure(&error.to_string()))?;
        let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
        match (head.split(' ').nth(1), serde_json::from_str::<Value>(body)) {
            (Some("200"), Ok(status)) if status["partitions"].is_array() => Ok(status),
            (Some("401"), _) if self.token.is_some() => Err(failure("the token is wrong")),
            (Some("401"), _) => {
                Err(failure(&format!("give its token by --http-token-file or {TOKEN_VARIABLE}")))
            }
            (Some("403" | "503"), _) => Err(failure(&format!("{:.500}", body.trim()))),
            _ => Err(failure("it has no /status; name the port of serve --http, not of --rest")),
        }
    }

    async fn get(&self, path: &str) -> io::Result<String> {
        let HostPort { host, port } = &self.address;
        let stream = timeout(CONNECT_WAIT, TcpStream::connect((&**host, *port))).await??;
        let Some(settings) = &self.tls else { return self.exchange(stream, path).await };
        let handshake = tls::connect(stream, host, settings.client().map_err(io::Error::other)?);
        self.exchange(timeout(CONNECT_WAIT, handshake).await??, path).await
    }

    async fn exchange(
        &self,
        mut stream: impl AsyncRead + AsyncWrite + Unpin,
        path: &str,
    ) -> io::Result<String> {
        let mut request = format!("GET {path} HTTP/1.0\r\nHost: {}\r\n", self.address);
        if let Some(token) = &self.token {
            request += &format!("Authorization: {}\r\n", token.authorization());
        }
        stream.write_all((request + "\r\n").as_bytes()).await?;
        stream.flush().await?;
        let mut response = Vec::new();
        match timeout(RESPONSE_WAIT, stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response))
            .await?
        {
            // A Kafka port resets the connection. The caller then reports that the port has no
            // status.
            Err(error) if error.kind() != io::ErrorKind::ConnectionReset => Err(error),
            _ => Ok(String::from_utf8_lossy(&response).into_owned()),
        }
    }
}
