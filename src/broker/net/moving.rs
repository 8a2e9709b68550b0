//! Between two frames, a connection moves to the shard that serves nearly all of its requests.

use std::net::TcpStream;

use crate::internals::EngineInternals;
use crate::net::accept::Arrival;
use crate::net::connection::Connection;
use crate::net::server::{Server, Service};

/// The other shard that serves nearly all of the connection's requests, if connections may move.
pub(super) fn wanted_shard<S>(server: &Server<S>, connection: &Connection) -> Option<usize> {
    let shard = connection.info.state.affinity.get().shard()?;
    (server.options.follows && shard != server.shard).then_some(shard)
}

/// Returns the shard to which the connection should move, and a copy of its socket. All its
/// requests have finished by then, so no request on the new shard can overtake them.
pub(super) async fn better_shard<S>(
    server: &Server<S>,
    connection: &Connection,
) -> Option<(usize, TcpStream)> {
    let shard = wanted_shard(server, connection)?;
    // The score starts anew, whether or not the move succeeds.
    connection.info.state.affinity.take();
    if !connection.comes_to_rest().await || !server.dispatcher.is_alive(shard) {
        return None;
    }
    let descriptor = connection.transport.socket.descriptor().try_clone().ok()?;
    Some((shard, descriptor.into()))
}

/// Hands the connection to that shard, with the bytes of its next frames that have come already.
pub(super) fn depart<S: Service>(
    server: &Server<S>,
    connection: &Connection,
    shard: usize,
    stream: TcpStream,
    head: Vec<u8>,
) {
    let service_state = Some(server.service.pack(&connection.info));
    connection.has_moved.set(true);
    server.forget(connection);
    server.engine.core().stats.connections_moved.add(1);
    let arrival = Arrival {
        stream,
        peer: connection.info.peer,
        head,
        tls: connection.transport.depart(),
        peer_state: connection.info.state.peer_state.borrow_mut().depart(),
        permit: connection.permit.take().expect("it has not ended"),
        service_state,
    };
    server.dispatcher.dispatch(shard, arrival);
}
