//! Looks up host names for all connections of the process.
//!
//! A lookup can take longer than any caller waits: 5 s when the first name server is down. So it
//! runs on a thread of its own, which outlasts its callers and delays no runtime's end, and the
//! next attempt finds its result. A name has one lookup at a time.

use std::collections::BTreeMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;

/// The most names in the table. A full table forgets all names that are not being looked up.
const HOST_NAMES_MAX: usize = 1024;

/// The time for which addresses stay in use while later lookups fail or are slow, as in Java. They
/// are not kept longer because an address may pass to another host.
const ADDRESSES_VALID_FOR: Duration = Duration::from_secs(30);

/// The least time between two lookups of a name.
const LOOKUP_PAUSE: Duration = Duration::from_millis(500);

/// The longest time that a caller with valid addresses waits for newer ones.
const REFRESH_WAIT_MAX: Duration = Duration::from_millis(50);

static NAMES: Mutex<BTreeMap<String, watch::Sender<Name>>> = Mutex::new(BTreeMap::new());

/// The state of one `host:port`.
#[derive(Default)]
struct Name {
    is_pending: bool,
    /// When the last lookup ended.
    ended: Option<Instant>,
    /// Why the last lookup failed.
    failure: Option<io::Error>,
    /// The result of the last lookup that succeeded, and when it came.
    last_success: Option<(Vec<SocketAddr>, Instant)>,
    /// The address that the next connection tries first.
    preferred: Option<SocketAddr>,
}

/// Returns the addresses of `host:port` in the order in which to try them. Cancel-safe.
pub(super) async fn resolve(address: &str, limit: Duration) -> io::Result<Vec<SocketAddr>> {
    if let Ok(literal) = address.parse() {
        return Ok(vec![literal]);
    }
    let mut name = refresh(address)?;
    let known = name.borrow().addresses(Instant::now());
    let limit = if known.is_ok() { limit.min(REFRESH_WAIT_MAX) } else { limit };
    drop(tokio::time::timeout(limit, name.wait_for(|state| !state.is_pending)).await);
    name.borrow().addresses(Instant::now()).or_else(|error| known.or(Err(error)))
}

/// Begins to look up a name that may be needed soon, unless it has valid addresses.
pub(super) fn prefetch(address: &str) {
    let is_known = |name: &watch::Sender<Name>| name.borrow().addresses(Instant::now()).is_ok();
    if address.parse::<SocketAddr>().is_err() && !names().get(address).is_some_and(is_known) {
        // The connection that needs the name reports the failure.
        drop(refresh(address));
    }
}

/// Makes the next connection to `address` try `first` before the other addresses.
pub(super) fn prefer(address: &str, first: SocketAddr) {
    if let Some(name) = names().get(address) {
        name.send_modify(|state| state.preferred = Some(first));
    }
}

/// Starts a lookup if one is due.
fn refresh(address: &str) -> io::Result<watch::Receiver<Name>> {
    let mut names = names();
    if HOST_NAMES_MAX <= names.len() && !names.contains_key(address) {
        names.retain(|_, name| name.borrow().is_pending);
        if HOST_NAMES_MAX <= names.len() {
            return Err(io::Error::other(format!("{HOST_NAMES_MAX} names are being looked up")));
        }
    }
    let name = names.entry(address.to_owned()).or_default().clone();
    let is_due = name.send_if_modified(|state| state.begin(Instant::now()));
    drop(names);
    if is_due {
        let sender = name.clone();
        let address = address.to_owned();
        crate::threads::spawn_or_run("resolver", move || {
            let outcome = address.to_socket_addrs().map(Iterator::collect);
            sender.send_modify(|state| state.complete(outcome, Instant::now()));
        });
    }
    Ok(name.subscribe())
}

fn names() -> MutexGuard<'static, BTreeMap<String, watch::Sender<Name>>> {
    NAMES.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Name {
    /// Returns whether the caller has to start a lookup.
    fn begin(&mut self, now: Instant) -> bool {
        let is_due = !self.is_pending && self.ended.is_none_or(|ended| ended + LOOKUP_PAUSE <= now);
        self.is_pending |= is_due;
        is_due
    }

    fn complete(&mut self, outcome: io::Result<Vec<SocketAddr>>, now: Instant) {
        self.is_pending = false;
        self.ended = Some(now);
        match outcome {
            Ok(addresses) => {
                self.last_success = Some((addresses, now));
                self.failure = None;
            }
            Err(error) => self.failure = Some(error),
        }
    }

    fn addresses(&self, now: Instant) -> io::Result<Vec<SocketAddr>> {
        match (&self.last_success, &self.failure) {
            (Some((addresses, at)), _) if now < *at + ADDRESSES_VALID_FOR => {
                let first = addresses.iter().position(|address| Some(*address) == self.preferred);
                let (before, after) = addresses.split_at(first.unwrap_or(0));
                Ok([after, before].concat())
            }
            (_, Some(error)) => Err(io::Error::new(error.kind(), error.to_string())),
            (_, None) => Err(io::Error::new(
                io::ErrorKind::TimedOut,
                "the name service (DNS) has not answered the lookup of its name yet",
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_has_one_lookup_at_a_time_and_a_pause_after_it() {
        let mut name = Name::default();
        let start = Instant::now();
        assert!(name.begin(start));
        assert!(!name.begin(start + ADDRESSES_VALID_FOR));
        name.complete(Ok(Vec::new()), start);
        assert!(!name.begin(start));
        assert!(name.begin(start + LOOKUP_PAUSE));
    }

    #[test]
    fn addresses_outlast_a_failed_lookup_for_a_limited_time() {
        let [one, two] = [1, 2].map(|host| SocketAddr::from(([127, 0, 0, host], 9)));
        let mut name = Name { preferred: Some(two), ..Name::default() };
        let start = Instant::now();
        name.complete(Ok(vec![one, two]), start);
        name.complete(Err(io::Error::other("no such name")), start + LOOKUP_PAUSE);
        assert_eq!(name.addresses(start + LOOKUP_PAUSE).expect("still valid"), [two, one]);
        let error = name.addresses(start + ADDRESSES_VALID_FOR).expect_err("too old");
        assert_eq!(error.to_string(), "no such name");
    }
}
