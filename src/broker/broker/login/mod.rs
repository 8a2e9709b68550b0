//! The gate before the APIs: on a SASL listener no request passes until its client has logged in,
//! and none after its session is over (`SaslServerAuthenticator`, KIP-368).
//!
//! ```text
//! [ApiVersions] SaslHandshake  token ...  requests ...  [SaslHandshake  token ...  requests ...]
//! ```
//!
//! Tokens come in SaslAuthenticate, or as bare frames after a handshake of version 0.

mod exchange;

mod steps;

use std::rc::Rc;
use std::time::{Duration, Instant};

use bytes::BytesMut;

use crate::broker::state::BrokerShard;
use crate::net::{Admission, ConnectionInfo, Reply, Response};
use crate::security::quoted;
use crate::wire::frame;
use crate::wire::versions::api;
use steps::{Login, LoginFailure, Visit};

/// A client that logs in again sooner is told ILLEGAL_SASL_STATE.
const RENEWAL_EVERY: Duration = Duration::from_secs(1);

/// Whether the frame goes to the APIs. If not, it goes to [`respond`].
#[inline]
pub fn passes(frame: &[u8], connection: &ConnectionInfo) -> bool {
    match connection.admission() {
        Admission::Granted => true,
        Admission::Until(end) => Instant::now() < end && !is_renewal(frame, connection),
        Admission::Pending(_) | Admission::Refused => false,
    }
}

/// Takes a login one step on, or ends the connection.
#[cold]
pub fn respond(broker: &Rc<BrokerShard>, frame: BytesMut, connection: &ConnectionInfo) -> Reply {
    match connection.admission() {
        Admission::Pending(_) => {}
        Admission::Until(_) if is_renewal(&frame, connection) => {
            let now = Instant::now();
            connection.login::<Login>().renewed = Some(now);
            connection.admit(Admission::Pending(now + connection.policy().timeout));
        }
        Admission::Until(_) | Admission::Granted | Admission::Refused => {
            connection.admit(Admission::Refused);
            connection.policy().expired_sessions.count();
            let user = quoted(&connection.principal());
            return Reply::Ready(Response::Close(format!("the session of {user} has expired")));
        }
    }
    Reply::Later(Box::pin(step(broker.clone(), frame, connection.clone())))
}

fn is_renewal(frame: &[u8], connection: &ConnectionInfo) -> bool {
    matches!(frame::peek(frame), Some((api::SASL_HANDSHAKE, _)))
        && connection.login::<Login>().renewed.is_none_or(|at| RENEWAL_EVERY <= at.elapsed())
}

async fn step(broker: Rc<BrokerShard>, frame: BytesMut, connection: ConnectionInfo) -> Response {
    let mut login = std::mem::take(&mut *connection.login::<Login>());
    let listener = &broker.shared.listeners.all[connection.policy().number];
    let outcome =
        login.step(Visit { broker: &broker, listener, connection: &connection }, frame).await;
    *connection.login() = login;
    let failure = match outcome {
        Ok(frame) => return Response::bytes(frame),
        Err(failure) => failure,
    };
    connection.admit(Admission::Refused);
    match failure {
        LoginFailure::Malformed(reason) => Response::Close(reason),
        LoginFailure::Denied(reason, frame) => {
            broker.log_client_fault(|| format!("{}: login failed: {reason}", connection.peer));
            // A client that tries in a loop is slowed by its own wait; nobody else is.
            tokio::time::sleep(listener.policy.refusal_delay).await;
            frame.map_or(Response::Nothing, Response::bytes)
        }
    }
}
