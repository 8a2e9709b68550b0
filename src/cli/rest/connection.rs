//! One HTTP connection, from its TLS handshake to its close.

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::activity::{Phase, Transport, Watched};
use super::admission::Peer;
use super::error::RestError;
use super::gateway::{ServerPhase, Shared};
use super::login::Login;
use crate::logger;
use crate::security::tls::HANDSHAKE_RECORD;

/// The size limit of a request's line and headers. A larger request gets a 431.
const REQUEST_HEAD_BYTES_MAX: usize = 64 << 10;

/// The size limit of hyper's buffer in each direction.
const BUFFER_BYTES_MAX: usize = 128 << 10;

/// The timeout of each read while the rest of a refused request is discarded.
const DRAIN_SILENCE_MAX: Duration = Duration::from_secs(2);
/// During shutdown, the time to wait for input that was sent before the last response arrived.
const STOP_SILENCE_MAX: Duration = Duration::from_millis(200);
const DRAIN_PIECE_BYTES: usize = 64 << 10;

/// Performs the TLS handshake, if the port has TLS, and serves the connection until it closes.
pub(super) async fn serve(stream: TcpStream, mut peer: Peer) {
    // Without either it is only slower, or a reader whose host is gone is noticed later.
    let _ = stream.set_nodelay(true);
    let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
    let shared = peer.gateway.shared.clone();
    let Shared { broker, logins, .. } = &*shared;
    let Some((tls, policy)) = broker.tls() else { return converse(Box::new(stream), peer).await };
    let mut first = [HANDSHAKE_RECORD];
    if stream.peek(&mut first).await.is_ok() && first != [HANDSHAKE_RECORD] {
        peer.identity = Err(RestError::bad_request("this port speaks TLS; use https://"));
        return converse(Box::new(stream), peer).await;
    }
    let why = match tls.accept(stream).await {
        Ok(None) => return,
        // As on a SASL listener, the user counts and never the certificate.
        Ok(Some(stream)) if logins.are_demanded() => {
            return converse(Box::new(stream), peer).await;
        }
        Ok(Some(stream)) => match tls.principal(stream.get_ref().1) {
            Ok(principal) => {
                peer.identity = peer.identity.map(|_| Login::lasting(&principal));
                return converse(Box::new(stream), peer).await;
            }
            Err(why) => why,
        },
        Err(why) => why,
    };
    policy.failed_handshakes.count();
    logins.complain(|| format!("{}: TLS handshake failed at the REST port: {why}", peer.address));
}

async fn converse(stream: Box<dyn Transport>, peer: Peer) {
    let peer = Arc::new(peer);
    let mut watched = Watched { stream, activity: peer.activity.clone() };
    let outcome = exchange(&mut watched, peer.clone()).await;
    if let Err(error) = &outcome {
        logger::debug!(peer = %peer.address, %error, "a connection to the REST port ended");
    }
    let has_unread_body = peer.activity.state().has_unread_body;
    let first_silence_max = if outcome.map_or_else(|it| it.is_parse(), |()| has_unread_body) {
        DRAIN_SILENCE_MAX
    } else if *peer.gateway.shared.stage.borrow() == ServerPhase::Stopping {
        STOP_SILENCE_MAX
    } else {
        return;
    };
    peer.activity.state().enter(Phase::Idle);
    let draining = drain(&mut watched.stream, first_silence_max);
    let _ = timeout(peer.gateway.limits.receive_timeout, draining).await;
}

/// Serves requests until either side closes. During shutdown the request in progress is the last.
async fn exchange(watched: &mut Watched, peer: Arc<Peer>) -> Result<(), hyper::Error> {
    let stopping = peer.gateway.stopping();
    // Whoever comes during the stop is told 503 instead of being closed without a word.
    let is_late = *peer.gateway.shared.stage.borrow() == ServerPhase::Stopping;
    let service = service_fn(move |request| {
        let peer = peer.clone();
        async move { Ok::<_, Infallible>(peer.respond(request).await) }
    });
    let mut http = http1::Builder::new();
    http.max_buf_size(BUFFER_BYTES_MAX).max_header_size(REQUEST_HEAD_BYTES_MAX);
    // The port keeps the times.
    http.header_read_timeout(None).half_close(true).keep_alive(!is_late);
    let mut connection = pin!(http.serve_connection(TokioIo::new(watched), service));
    tokio::select! {
        biased;
        outcome = connection.as_mut() => return outcome,
        () = stopping, if !is_late => {}
    }
    connection.as_mut().graceful_shutdown();
    connection.await
}

/// Reads and discards input. Closing a socket with unread bytes resets the connection, and a client
/// that is still sending would never see its last response.
async fn drain(stream: &mut (impl AsyncRead + AsyncWrite + Unpin), mut silence_max: Duration) {
    // It may have been shut down already.
    let _ = stream.shutdown().await;
    let mut piece = vec![0; DRAIN_PIECE_BYTES];
    while let Ok(Ok(1..)) = timeout(silence_max, stream.read(&mut piece)).await {
        silence_max = DRAIN_SILENCE_MAX;
    }
}
