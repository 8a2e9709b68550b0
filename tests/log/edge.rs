//! The network edge, without a server.

use std::cell::Cell;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;

use uringlog::edge::{self, EdgeKind, Socket};

/// With `yield_now` in its place, tokio-uring would submit the receive only after the work.
#[test]
fn a_socket_is_served_while_long_work_gives_way() {
    for kind in [EdgeKind::Uring, EdgeKind::Tokio] {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        TcpStream::connect(address).and_then(|mut it| it.write_all(b"ping")).expect("it listens");
        let (stream, _) = listener.accept().expect("one has connected");
        stream.peek(&mut [0]).expect("the bytes arrive");
        let work = async {
            let (socket, got) =
                (Socket::from_std(stream).expect("a socket"), Rc::new(Cell::new(0)));
            let noted = got.clone();
            edge::spawn(async move {
                noted.set(socket.receive(Vec::with_capacity(16)).await.0.expect("bytes"));
            });
            for _ in 0..100 {
                edge::give_way().await;
            }
            got.get()
        };
        assert_eq!(edge::run(kind, work).expect("this host has io_uring"), 4, "{kind:?}");
    }
}
