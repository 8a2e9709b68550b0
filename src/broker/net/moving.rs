//! A connection moves to the shard that has nearly all that it asks for, between two frames.

use std::net::TcpStream;

use crate::internals::EngineInternals;
use crate::net::accept::Arrival;
use crate::net::connection::Connection;
use crate::net::server::{Server, Service};

/// The shard that the connection is to move to, and its socket for the way. Everything that it has
/// asked for is over by then, so nothing that it asks for there can overtake.
pub(super) async fn better_shard<S>(
    server: &Server<S>,
    connection: &Connection,
) -> Option<(usize, TcpStream)> {
    let affinity = &connection.info.state.affinity;
    let shard =
        affinity.get().shard().filter(|it| server.options.follows && *it != server.shard)?;
    affinity.take();
    if !connection.comes_to_rest().await || !server.dispatcher.is_alive(shard) {
        return None;
    }
    Some((shard, connection.transport.socket.descriptor().try_clone().ok()?.into()))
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
