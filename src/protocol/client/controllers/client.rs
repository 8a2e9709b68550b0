//! One connection to whichever controller is active.
//!
//! A request goes first to the controller that is believed to be active, then to all others in
//! turn. A standby is asked which controller is active. Whenever any task of the process hears of a
//! newer active controller, a request that still waits for the old one is sent there.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::error::{ControllerError, ControllerFault};
use super::{ActiveController, Controllers};
use crate::client::error::ClientError;
use crate::client::peer::{Peer, Request, Response};
use crate::wire::cluster::{Call, ReplicaFetch};
use crate::wire::error::ErrorCode;

/// The pause after all controllers have been tried.
const BACKOFF: Duration = Duration::from_millis(100);

/// The time that one controller may take for an administrative request, as at Kafka's brokers.
const ADMINISTRATIVE_TIMEOUT: Duration = Duration::from_secs(30);

/// Sends requests to the active controller, one at a time.
#[derive(Debug)]
pub struct ControllerClient {
    controllers: Arc<Controllers>,
    news: watch::Receiver<Option<ActiveController>>,
    /// The connection that gave the last response. It is taken out during a call, so that a call
    /// that is cancelled closes it.
    peer: Option<Peer>,
    /// The addresses left in this round. It outlasts a call, so that calls with short limits don't
    /// all begin at the same silent controller.
    untried: VecDeque<String>,
    /// The address that is being tried with only the rest of a call's time. If that runs out, the
    /// next call begins here: otherwise a silent address could use up the time of every round.
    interrupted: Option<String>,
}

/// A [`Call`] without its type, so that the search for the active controller is compiled once.
struct AnyCall<'a> {
    is_administrative: bool,
    encode: &'a (dyn Fn(&Peer) -> Result<Request, ClientError> + Sync),
    /// Decodes and keeps a response. Returns whether the request belongs to another controller.
    decode: &'a mut (dyn FnMut(&Peer, Response) -> Result<bool, ClientError> + Send),
}

impl ControllerClient {
    /// Connects at its first call, on the runtime of that call.
    pub fn new(controllers: Arc<Controllers>) -> ControllerClient {
        let news = controllers.active.subscribe();
        ControllerClient {
            controllers,
            news,
            peer: None,
            untried: VecDeque::new(),
            interrupted: None,
        }
    }

    /// Sends the request until the active controller answers it, for `limit` at most. It may
    /// arrive more than once. The response's error code is never NOT_CONTROLLER. Cancel-safe.
    ///
    /// # Errors
    /// The most telling [`ControllerError`] that was met. One that
    /// [is permanent](ControllerError::is_permanent) comes before `limit` is over, and only if
    /// every controller has such a fault.
    pub async fn call<C: Call>(
        &mut self,
        call: &C,
        limit: Duration,
    ) -> Result<C::Response, ControllerError> {
        let mut response = None;
        let mut decode = |peer: &Peer, raw_response: Response| {
            let decoded = peer.decode::<C>(raw_response)?;
            let is_misdirected = C::is_misdirected(&decoded);
            response = Some(decoded);
            Ok(is_misdirected)
        };
        let encode = |peer: &Peer| peer.encode(call);
        let is_administrative = C::IS_ADMINISTRATIVE;
        let call = AnyCall { is_administrative, encode: &encode, decode: &mut decode };
        self.search_within(call, limit).await?;
        Ok(response.expect("a search succeeds only with a response"))
    }

    /// The time that the next call may need before it can send; zero if there is a connection.
    pub fn time_to_connect(&self) -> Duration {
        match &self.peer {
            Some(peer) if !peer.is_closed() => Duration::ZERO,
            Some(_) | None => self.controllers.request_timeout(),
        }
    }

    async fn search_within(
        &mut self,
        mut call: AnyCall<'_>,
        limit: Duration,
    ) -> Result<(), ControllerError> {
        let mut worst = None;
        let outcome = timeout(limit, self.search(&mut call, &mut worst)).await;
        outcome.unwrap_or_else(|_| Err(worst.unwrap_or_else(|| self.silence(limit))))
    }

    async fn search(
        &mut self,
        call: &mut AnyCall<'_>,
        worst: &mut Option<ControllerError>,
    ) -> Result<(), ControllerError> {
        let mut permanent = Vec::new();
        let mut is_first = true;
        if let Some(address) = self.interrupted.take() {
            self.untried.push_front(address);
        }
        loop {
            let address = self.next_address();
            self.interrupted = if is_first { None } else { Some(address.clone()) };
            is_first = false;
            let outcome = self.attempt(&address, call).await;
            self.interrupted = None;
            let Some(outcome) = outcome else { continue };
            let Err(error) = outcome else { return Ok(()) };
            if self.untried.is_empty() && !self.has_news() {
                sleep(BACKOFF).await;
            }
            if error.is_permanent() && !permanent.contains(&address) {
                permanent.push(address);
            }
            if error.is_permanent()
                && self.controllers.addresses().iter().all(|address| permanent.contains(address))
            {
                return Err(error);
            }
            if worst.as_ref().is_none_or(|worst| worst.fault <= error.fault) {
                *worst = Some(error.among_others());
            }
        }
    }

    fn has_news(&self) -> bool {
        self.news.has_changed().unwrap_or(false)
    }

    fn next_address(&mut self) -> String {
        let has_news = self.has_news();
        let active =
            self.news.borrow_and_update().as_ref().map(|controller| controller.address.clone());
        let is_stale = |peer: &mut Peer| has_news && active.as_deref() != Some(peer.address());
        self.peer.take_if(|peer| peer.is_closed() || is_stale(peer));
        if has_news || self.untried.is_empty() {
            let first = self.peer.as_ref().map(|peer| peer.address().to_owned()).or(active);
            let mut others = self.controllers.addresses();
            others.retain(|address| Some(address) != first.as_ref());
            self.untried = first.into_iter().chain(others).collect();
        }
        self.untried.pop_front().unwrap_or_default()
    }

    /// Tries one address. Returns `None` if another controller has become active meanwhile.
    async fn attempt(
        &mut self,
        address: &str,
        call: &mut AnyCall<'_>,
    ) -> Option<Result<(), ControllerError>> {
        let mut news = self.news.clone();
        let moved = async {
            while news.changed().await.is_ok() {
                if news.borrow().as_ref().is_some_and(|active| active.address != address) {
                    return;
                }
            }
        };
        let outcome = tokio::select! {
            biased;
            outcome = exchange(&self.controllers, self.peer.take(), address, call) => outcome,
            () = moved => return None,
        };
        match outcome {
            Ok(peer) => {
                self.peer = Some(peer);
                self.untried.clear();
                Some(Ok(()))
            }
            Err(error) => Some(Err(error)),
        }
    }

    fn silence(&self, limit: Duration) -> ControllerError {
        let addresses = self.controllers.addresses().join(", ");
        let limit = limit.as_millis();
        let text = format!("no controller at {addresses} has answered within {limit} ms");
        ControllerError::new(ControllerFault::Unreachable, text)
    }
}

async fn exchange(
    controllers: &Controllers,
    peer: Option<Peer>,
    address: &str,
    call: &mut AnyCall<'_>,
) -> Result<Peer, ControllerError> {
    let peer = match peer {
        Some(peer) => peer,
        None => Box::pin(connect(controllers, address)).await?,
    };
    let usual = controllers.request_timeout();
    let limit = if call.is_administrative { ADMINISTRATIVE_TIMEOUT.max(usual) } else { usual };
    let response = peer.exchange((call.encode)(&peer)?, limit).await?;
    let is_misdirected = (call.decode)(&peer, response)?;
    if is_misdirected {
        ask_who_is_active(controllers, &peer).await?;
        return Err(ControllerError::none_active(address));
    }
    controllers.note_apis(&peer);
    Ok(peer)
}

/// Connects, and in two cases asks which controller is active. While no active controller is known,
/// it asks because a standby does not refuse every request. Once the cluster id is known, it asks
/// in order to check that id: most requests name no cluster, and an address may pass to another
/// cluster's controller.
async fn connect(controllers: &Controllers, address: &str) -> Result<Peer, ControllerError> {
    let peer = controllers.connect(address).await?;
    if controllers.active().is_none() || controllers.cluster_id.get().is_some() {
        ask_who_is_active(controllers, &peer).await?;
    }
    Ok(peer)
}

async fn ask_who_is_active(controllers: &Controllers, peer: &Peer) -> Result<(), ControllerError> {
    let cluster_id = controllers.cluster_id.get().map(String::as_str);
    let fetch = ReplicaFetch { cluster_id, ..ReplicaFetch::WHO_IS_ACTIVE };
    let response = peer.call(&fetch, controllers.request_timeout()).await?;
    if response.error == ErrorCode::ClusterAuthorizationFailed {
        return Err(ControllerError::not_authorized(peer.address()));
    }
    if let (ErrorCode::InconsistentClusterId, Some(id)) = (response.error, cluster_id) {
        return Err(ControllerError::other_cluster(peer.address(), id));
    }
    controllers.note_leader(&response);
    Ok(())
}
