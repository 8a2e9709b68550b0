//! TLS handshakes, on a thread of their own. Each costs a signature, and anybody can ask for
//! thousands; a shard sees only the connections that got through.

use std::io;

use tokio::sync::mpsc;

use crate::net::LOGGER;
use crate::net::accept::{Arrival, Dealer};
use crate::net::entrance::Guest;
use crate::net::transport::TlsSession;
use crate::security::quoted;

/// A new connection, and the shard that its door wants for it. Bounded by `max.connections`.
pub(super) type Handshakes = mpsc::UnboundedSender<(Arrival, Option<usize>)>;

/// The thread ends with the sender.
pub(super) fn start(dealer: Dealer) -> io::Result<Handshakes> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (sender, mut receiver) = mpsc::unbounded_channel();
    let work = async move {
        while let Some((arrival, shard)) = receiver.recv().await {
            tokio::spawn(greet(dealer.clone(), arrival, shard));
        }
    };
    std::thread::Builder::new()
        .name("handshake".to_owned())
        .spawn(move || runtime.block_on(work))?;
    Ok(sender)
}

async fn greet(dealer: Dealer, arrival: Arrival, shard: Option<usize>) {
    let (peer, entrance) = (arrival.peer, arrival.guest.entrance.clone());
    let late = |_| Err(io::Error::other("it took longer than uringlog.login.timeout.ms"));
    match tokio::time::timeout(entrance.timeout, shake(arrival)).await.unwrap_or_else(late) {
        Ok(Some(arrival)) => dealer.deal(dealer.choose(shard), arrival),
        Ok(None) => {}
        Err(error) => {
            entrance.failed_handshakes.count();
            dealer.refuse(format_args!("{peer}: TLS handshake failed: {error}"));
        }
    }
}

async fn shake(arrival: Arrival) -> io::Result<Option<Arrival>> {
    let entrance = arrival.guest.entrance.clone();
    let tls = entrance.tls.as_ref().expect("others need no handshake");
    arrival.stream.set_nonblocking(true)?;
    arrival.stream.set_nodelay(true)?;
    let stream = tokio::net::TcpStream::from_std(arrival.stream)?;
    let Some(stream) = tls.accept(stream).await.map_err(io::Error::other)? else { return Ok(None) };
    let ((stream, session), mut guest) = (stream.into_inner(), Guest::new(entrance.clone()));
    // With SASL the user counts, never the certificate.
    if entrance.login_bytes_max.is_none() {
        guest.principal = tls.principal(&session).map_err(io::Error::other)?.into();
        tracing::info!(target: LOGGER, "{} is {} by TLS", arrival.peer, quoted(&guest.principal));
    }
    Ok(Some(Arrival {
        stream: stream.into_std()?,
        tls: Some(TlsSession::new(session)),
        guest,
        ..arrival
    }))
}
