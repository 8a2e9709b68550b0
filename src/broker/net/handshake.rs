//! TLS handshakes, on a thread of their own. Each costs a signature, and anybody can ask for
//! thousands; a shard sees only the connections whose handshake has succeeded.

use std::io;
use std::sync::atomic::Ordering;

use tokio::sync::mpsc;

use crate::logger;
use crate::net::LOGGER;
use crate::net::accept::{Arrival, Dispatcher};
use crate::net::listener_policy::PeerState;
use crate::net::tls_session::TlsSession;
use crate::security::quoted;
use crate::tasks;

/// The queue of new connections. `max.connections` bounds it.
pub(super) type Handshakes = mpsc::UnboundedSender<Arrival>;

/// Starts the thread, which ends when the returned sender is dropped.
pub(super) fn start(dispatcher: Dispatcher) -> io::Result<Handshakes> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let work = async move {
        while let Some(arrival) = receiver.recv().await {
            tasks::spawn(secure_and_dispatch(dispatcher.clone(), arrival));
        }
    };
    crate::threads::spawn("handshake", move || runtime.block_on(work))?;
    Ok(sender)
}

async fn secure_and_dispatch(dispatcher: Dispatcher, arrival: Arrival) {
    let peer = arrival.peer;
    let policy = arrival.peer_state.policy.clone();
    let outcome = match tokio::time::timeout(policy.timeout, handshake(arrival)).await {
        Ok(outcome) => outcome,
        Err(_) => Err(io::Error::other("it took longer than uringlog.login.timeout.ms")),
    };
    match outcome {
        Ok(Some(arrival)) => dispatcher.dispatch(dispatcher.choose(), arrival),
        Ok(None) => {}
        Err(error) => {
            policy.failed_handshakes.count();
            dispatcher.refuse(format_args!("{peer}: TLS handshake failed: {error}"));
        }
    }
}

/// Returns the connection with its TLS session, or `None` if the client has closed it without
/// sending anything.
async fn handshake(arrival: Arrival) -> io::Result<Option<Arrival>> {
    let policy = arrival.peer_state.policy.clone();
    let tls = policy.tls.as_ref().expect("others need no handshake");
    arrival.stream.set_nonblocking(true)?;
    arrival.stream.set_nodelay(true)?;
    let stream = tokio::net::TcpStream::from_std(arrival.stream)?;
    // A health check without a certificate sends nothing, and fails if its connection is reset.
    if policy.awaits_topics.load(Ordering::Acquire) && stream.peek(&mut [0]).await? == 0 {
        stream.set_zero_linger()?;
        return Ok(None);
    }
    let accepted = tls.accept_within(stream, policy.large_handshakes.as_ref()).await;
    let Some(stream) = accepted.map_err(io::Error::other)? else { return Ok(None) };
    let (stream, session) = stream.into_inner();
    let mut peer_state = PeerState::new(policy.clone());
    // On a SASL listener the principal comes from the login, never from the certificate.
    if policy.login_bytes_max.is_none() {
        peer_state.principal = tls.principal(&session).map_err(io::Error::other)?.into();
        let principal = &peer_state.principal;
        logger::info!(target: LOGGER, "{} is {} by TLS", arrival.peer, quoted(principal));
    }
    Ok(Some(Arrival {
        stream: stream.into_std()?,
        tls: Some(TlsSession::new(session)),
        peer_state,
        ..arrival
    }))
}
