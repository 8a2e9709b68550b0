//! The connections of the HTTP port. They share the process's descriptors and memory with the
//! broker, so their number and their buffers are bounded.

use std::collections::VecDeque;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use hyper::server::conn::http1;
use hyper::service::{Service, service_fn};
use hyper_util::rt::{TokioIo, TokioTimer};
use hyper_util::service::TowerToHyperService;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

use crate::logger;
use crate::security::tls::ServerTls;
use crate::tasks;

/// The name under which operators filter these lines.
const LOGGER: &str = "uringlog::broker::monitor::connections";

/// At this limit the oldest connection is closed. If the newest were refused instead, idle
/// connections could make a health check fail.
const HTTP_CONNECTIONS_MAX: usize = 128;
const HEAD_BYTES_MAX: usize = 64 << 10;
const IDLE_MAX: Duration = Duration::from_secs(100);
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Accepts and serves connections for ever. Each request has its peer's address as an extension.
pub async fn accept(listener: TcpListener, tls: Option<Arc<ServerTls>>, router: Router) {
    let mut connections = VecDeque::<JoinHandle<()>>::new();
    loop {
        let Ok((stream, peer)) = listener.accept().await else {
            // Most likely the process is out of descriptors.
            tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        connections.retain(|task| !task.is_finished());
        if connections.len() == HTTP_CONNECTIONS_MAX {
            connections.pop_front().expect("it is full").abort();
        }
        connections.push_back(tasks::spawn(serve_connection(
            stream,
            peer,
            tls.clone(),
            router.clone(),
        )));
        tokio::task::yield_now().await;
    }
}

/// Performs the TLS handshake if the port has TLS, and then serves the connection's requests.
async fn serve_connection(
    stream: TcpStream,
    peer: SocketAddr,
    tls: Option<Arc<ServerTls>>,
    router: Router,
) {
    let Some(tls) = tls else { return serve_requests(Box::new(stream), peer, router).await };
    match tokio::time::timeout(IDLE_MAX, tls.accept(stream)).await {
        Ok(Ok(Some(stream))) => serve_requests(Box::new(stream), peer, router).await,
        Ok(Err(error)) => {
            logger::info!(target: LOGGER, %peer, "the HTTP port wants https: {error}")
        }
        Ok(Ok(None)) | Err(_) => {}
    }
}

/// A connection with or without TLS. It is boxed, so that hyper's server is compiled once for both.
trait Stream: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Stream for T {}

async fn serve_requests(stream: Box<dyn Stream>, peer: SocketAddr, router: Router) {
    let router = TowerToHyperService::new(router);
    let service = service_fn(|mut request| {
        request.extensions_mut().insert(peer);
        router.call(request)
    });
    let mut http = http1::Builder::new();
    http.timer(TokioTimer::new()).header_read_timeout(IDLE_MAX).max_buf_size(HEAD_BYTES_MAX);
    // `printf ... | nc` closes its sending half before the response arrives.
    http.half_close(true);
    if let Err(error) = http.serve_connection(TokioIo::new(stream), service).await {
        logger::debug!(target: LOGGER, %peer, %error, "a connection to the HTTP port ended");
    }
}
