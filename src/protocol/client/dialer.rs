//! Opens a TCP connection to a name that may have several addresses.
//!
//! The attempts overlap, as in RFC 8305, so an address that drops packets costs little time. An
//! address may also accept and then fail or stay silent; the next connection then begins after it.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::net::TcpStream;

use super::resolver;

/// The time after which the next address is tried as well.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);

/// The addresses for one connection.
pub(super) struct Dialer<'a> {
    /// Host and port.
    pub address: &'a str,
    candidates: Vec<SocketAddr>,
    /// The index of the candidate that has accepted, or else of the last that was tried.
    current: usize,
    has_succeeded: bool,
}

impl<'a> Dialer<'a> {
    /// Waits up to `limit` for the lookup of the name.
    pub async fn resolve(address: &'a str, limit: Duration) -> io::Result<Dialer<'a>> {
        let candidates = resolver::resolve(address, limit).await?;
        Ok(Dialer { address, candidates, current: 0, has_succeeded: false })
    }

    /// Returns the first connection that is accepted, or the last error.
    pub async fn connect(&mut self) -> io::Result<TcpStream> {
        let mut untried = self.candidates.iter().copied().enumerate();
        let mut attempts = FuturesUnordered::new();
        let mut failure = io::Error::other("its name has no address");
        loop {
            if let Some((index, candidate)) = untried.next() {
                self.current = index;
                attempts.push(async move { (index, TcpStream::connect(candidate).await) });
            }
            match tokio::time::timeout(ATTEMPT_DELAY, attempts.next()).await {
                Ok(Some((index, Ok(stream)))) => {
                    self.current = index;
                    return Ok(stream);
                }
                Ok(Some((_, Err(error)))) => failure = error,
                Ok(None) => return Err(failure),
                Err(_) => {}
            }
        }
    }

    /// Notes that the node has answered on the connection.
    pub fn succeed(mut self) {
        self.has_succeeded = true;
    }
}

/// A connection attempt that times out is dropped, so only `drop` sees every outcome.
impl Drop for Dialer<'_> {
    fn drop(&mut self) {
        if 1 < self.candidates.len() {
            let next = if self.has_succeeded {
                self.current
            } else {
                (self.current + 1) % self.candidates.len()
            };
            resolver::prefer(self.address, self.candidates[next]);
        }
    }
}
