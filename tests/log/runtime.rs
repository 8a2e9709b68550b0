//! The network edge, without a server.

use std::cell::Cell;
use std::io::Write;
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;

use uringlog::runtime::{self, RuntimeKind, Socket};

use crate::refusal::runnable;

/// With `yield_now` in its place, tokio-uring would submit the receive only after the work.
#[test]
fn a_socket_is_served_while_long_work_gives_way() {
    for kind in runnable([RuntimeKind::Uring, RuntimeKind::Tokio]) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        TcpStream::connect(address)
            .and_then(|mut stream| stream.write_all(b"ping"))
            .expect("it listens");
        let (stream, _) = listener.accept().expect("one has connected");
        stream.peek(&mut [0]).expect("the bytes arrive");
        let work = async {
            let socket = Socket::from_std(stream).expect("a socket");
            let got = Rc::new(Cell::new(0));
            let noted = got.clone();
            runtime::spawn(async move {
                noted.set(socket.receive(Vec::with_capacity(16)).await.0.expect("bytes"));
            });
            for _ in 0..100 {
                runtime::yield_to_reactor().await;
            }
            got.get()
        };
        assert_eq!(runtime::run(kind, work).expect("this host has io_uring"), 4, "{kind:?}");
    }
}

/// A turn that yields keeps tokio from going idle, and epoll brings the next request meanwhile.
#[test]
fn a_busy_socket_does_not_keep_the_ring_from_being_submitted() {
    for kind in runnable([RuntimeKind::Uring, RuntimeKind::Tokio]) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound");
        let mut client = TcpStream::connect(address).expect("it listens");
        client.set_nodelay(true).expect("it is TCP");
        let (stream, _) = listener.accept().expect("one has connected");
        let arrived = stream.try_clone().expect("a descriptor");
        let work = async {
            let socket = Socket::from_std(stream).expect("a socket");
            let requests = Rc::new(Cell::new(0));
            let mut longest = 0;
            let counted = requests.clone();
            runtime::spawn(async move {
                while counted.get() < 1000 {
                    client.write_all(b"x").expect("it has room");
                    while arrived.peek(&mut [0]).is_err() {}
                    let receive = socket.receive_more(Vec::with_capacity(16));
                    let ((_, bytes), ()) = tokio::join!(receive, tokio::task::yield_now());
                    assert_eq!(bytes, b"x");
                    counted.update(|count| count + 1);
                }
            });
            for _ in 0..10 {
                let before = requests.get();
                runtime::yield_to_reactor().await;
                longest = longest.max(requests.get() - before);
            }
            longest
        };
        let longest = runtime::run(kind, work).expect("this host has io_uring");
        assert!(longest <= 34, "{kind:?}: {longest} requests came before the ring's turn");
    }
}

#[test]
fn the_names_of_the_first_release_are_aliases() {
    use uringlog::{AppendOrigin, EdgeKind, Guard, Offset, Partition, Reached, edge};

    let _: fn(&Partition, Offset) -> Reached = Partition::reached;
    let _ = Partition::standing;
    assert_eq!(Guard::Verified, AppendOrigin::Verified);
    assert_eq!(edge::EdgeKind::Tokio, RuntimeKind::Tokio);
    edge::run(EdgeKind::Tokio, edge::give_way()).expect("a runtime");
}
