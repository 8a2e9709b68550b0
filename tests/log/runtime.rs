//! The network edge, without a server.

use std::cell::Cell;
use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::rc::Rc;

use uringlog::runtime::{self, AcceptRing, Listener, RuntimeKind, Socket};

use crate::refusal::{lacks_io_uring, runnable};

/// The response is too long for a direct send, so tokio-uring's ring carries it.
#[test]
fn a_listener_accepts_and_its_socket_receives_and_sends() {
    const RESPONSE_BYTES: usize = 1 << 20;
    for kind in runnable([RuntimeKind::Uring, RuntimeKind::Tokio]) {
        let bound = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = bound.local_addr().expect("it is bound");
        let mut client = TcpStream::connect(address).expect("it listens");
        let client_address = client.local_addr().expect("it is connected");
        client.write_all(b"ping").expect("it has room");
        let reader = std::thread::spawn(move || client.read_to_end(&mut Vec::new()));
        let work = async {
            let listener = Listener::from_std(kind, bound).expect("a listener");
            assert_eq!(matches!(listener, Listener::Tokio(_)), kind == RuntimeKind::Tokio);
            let (socket, peer) = listener.accept().await.expect("one has connected");
            assert_eq!(peer, client_address);
            assert_eq!(socket.receive(Vec::with_capacity(16)).await.1, b"ping");
            socket.send(vec![7; RESPONSE_BYTES].into()).await.expect("the client reads");
            socket.shut_down();
        };
        runtime::run(kind, work).expect("this host has io_uring");
        assert_eq!(reader.join().expect("the reader ends").ok(), Some(RESPONSE_BYTES), "{kind:?}");
    }
}

#[test]
fn an_accept_that_finds_no_connection_does_not_take_the_next_one() {
    if lacks_io_uring() {
        return;
    }
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("it is bound");
    listener.set_nonblocking(true).expect("an option");
    let mut ring = AcceptRing::new().expect("this host has io_uring");
    for _ in 0..2 {
        let mut client = TcpStream::connect(address).expect("it listens");
        client.write_all(b"x").expect("it has room");
        let (mut stream, peer) = ring.accept(&listener).expect("one has connected");
        assert_eq!(Some(peer), client.local_addr().ok());
        stream.read_exact(&mut [0]).expect("the byte arrives");
        let error = ring.accept(&listener).expect_err("nobody else has connected");
        assert_eq!(error.kind(), ErrorKind::WouldBlock);
    }
}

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
