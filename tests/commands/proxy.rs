//! A server behind a proxy that notes which requests each connection carries.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread;

use crate::serving::Serving;

/// The API keys of each connection's requests, in order.
type Requests = Arc<Mutex<Vec<Vec<i16>>>>;

pub struct Proxy {
    pub address: String,
    requests: Requests,
}

impl Proxy {
    /// The server advertises the proxy's address.
    pub fn with_server() -> (Proxy, Serving) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
        let address = listener.local_addr().expect("it is bound").to_string();
        let server = Serving::with_options(&["--advertise", &address]);
        let proxy = Proxy { address, requests: Requests::default() };
        let target = server.address.clone();
        let requests = proxy.requests.clone();
        thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let target = target.clone();
                let requests = requests.clone();
                thread::spawn(move || forward(&client, &target, &requests));
            }
        });
        (proxy, server)
    }

    pub fn requests(&self) -> Vec<Vec<i16>> {
        self.requests.lock().expect("nobody panics with it").clone()
    }
}

/// Until the client closes its connection.
fn forward(client: &TcpStream, target: &str, requests: &Requests) -> io::Result<()> {
    let server = &TcpStream::connect(target)?;
    let lock = || requests.lock().expect("nobody panics with it");
    let number = {
        let mut all = lock();
        all.push(Vec::new());
        all.len() - 1
    };
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut { server }, &mut { client }));
        while let Ok(frame) = read_frame(client) {
            lock()[number].push(i16::from_be_bytes([frame[4], frame[5]]));
            if { server }.write_all(&frame).is_err() {
                break;
            }
        }
        server.shutdown(Shutdown::Both)
    })
}

/// With its length in front.
fn read_frame(mut client: &TcpStream) -> io::Result<Vec<u8>> {
    let mut length = [0; 4];
    client.read_exact(&mut length)?;
    let mut frame = length.to_vec();
    frame.resize(4 + u32::from_be_bytes(length) as usize, 0);
    client.read_exact(&mut frame[4..])?;
    Ok(frame)
}
