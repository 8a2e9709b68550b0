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
    // Both options may fail without harm. Without the first, responses are slower. Without the
    // second, a reader whose host is gone is noticed later.
    let _ = stream.set_nodelay(true);
    let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
    let shared = peer.gateway.shared.clone();
    let Shared { broker, logins, .. } = &*shared;
    let Some((tls, policy)) = broker.tls() else { return serve_http(Box::new(stream), peer).await };

    // A client that sends plain HTTP gets an error message in plain HTTP.
    let mut first_byte = [HANDSHAKE_RECORD];
    if stream.peek(&mut first_byte).await.is_ok() && first_byte != [HANDSHAKE_RECORD] {
        peer.login = Err(RestError::bad_request("this port speaks TLS; use https://"));
        return serve_http(Box::new(stream), peer).await;
    }

    let why = match tls.accept(stream).await {
        Ok(None) => return,
        // As on a SASL listener, the principal comes from the login and never from the certificate.
        Ok(Some(stream)) if logins.are_required() => {
            return serve_http(Box::new(stream), peer).await;
        }
        Ok(Some(stream)) => {
            let (_, session) = stream.get_ref();
            match tls.principal(session) {
                Ok(principal) => {
                    if peer.login.is_ok() {
                        peer.login = Ok(Login::lasting(&principal));
                    }
                    return serve_http(Box::new(stream), peer).await;
                }
                Err(why) => why,
            }
        }
        Err(why) => why,
    };
    policy.failed_handshakes.count();
    logins.warn_rate_limited(|| {
        format!("{}: TLS handshake failed at the REST port: {why}", peer.address)
    });
}

/// Serves the connection's requests, and then discards any input that the client may still send.
async fn serve_http(stream: Box<dyn Transport>, peer: Peer) {
    let peer = Arc::new(peer);
    let mut watched = Watched { stream, activity: peer.activity.clone() };
    let outcome = serve_requests(&mut watched, peer.clone()).await;
    if let Err(error) = &outcome {
        logger::debug!(peer = %peer.address, %error, "a connection to the REST port ended");
    }
    let may_have_unread_input = match outcome {
        Ok(()) => peer.activity.state().has_unread_body,
        Err(error) => error.is_parse(),
    };
    let first_silence_max = if may_have_unread_input {
        DRAIN_SILENCE_MAX
    } else if *peer.gateway.shared.server_phase.borrow() == ServerPhase::Stopping {
        STOP_SILENCE_MAX
    } else {
        return;
    };
    peer.activity.state().enter(Phase::Idle);
    let draining = drain(&mut watched.stream, first_silence_max);
    let _ = timeout(peer.gateway.limits.receive_timeout, draining).await;
}

/// Serves requests until either side closes. During shutdown the request in progress is the last.
async fn serve_requests(watched: &mut Watched, peer: Arc<Peer>) -> Result<(), hyper::Error> {
    let stopping = peer.gateway.stopping();
    // A client that connects during shutdown gets one response, a 503, before the close.
    let is_late = *peer.gateway.shared.server_phase.borrow() == ServerPhase::Stopping;
    let service = service_fn(move |request| {
        let peer = peer.clone();
        async move { Ok::<_, Infallible>(peer.respond(request).await) }
    });
    let mut http = http1::Builder::new();
    http.max_buf_size(BUFFER_BYTES_MAX).max_header_size(REQUEST_HEAD_BYTES_MAX);
    // The port enforces the timeouts itself; see `State::overdue`.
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
    // The error is ignored, since the stream may have been shut down already.
    let _ = stream.shutdown().await;
    let mut piece = vec![0; DRAIN_PIECE_BYTES];
    while let Ok(Ok(1..)) = timeout(silence_max, stream.read(&mut piece)).await {
        silence_max = DRAIN_SILENCE_MAX;
    }
}
