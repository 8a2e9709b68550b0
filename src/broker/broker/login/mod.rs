//! SASL logins. On a SASL listener no request reaches the APIs until its client has logged in, and
//! none after its session has expired (`SaslServerAuthenticator`, KIP-368).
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
use steps::{Login, LoginContext, LoginFailure};

/// The shortest time between two re-authentications. A client that begins one sooner gets
/// ILLEGAL_SASL_STATE.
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

/// Handles the next frame of a login, or closes the connection if its session has expired.
#[cold]
pub fn respond(broker: &Rc<BrokerShard>, frame: BytesMut, connection: &ConnectionInfo) -> Reply {
    match connection.admission() {
        Admission::Pending(_) => {}
        Admission::Until(_) if is_renewal(&frame, connection) => {
            let now = Instant::now();
            connection.login::<Login>().renewed_at = Some(now);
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

/// Whether a frame begins a re-authentication that is allowed by now.
fn is_renewal(frame: &[u8], connection: &ConnectionInfo) -> bool {
    if !matches!(frame::peek(frame), Some((api::SASL_HANDSHAKE, _))) {
        return false;
    }
    let renewed_at = connection.login::<Login>().renewed_at;
    renewed_at.is_none_or(|time| RENEWAL_EVERY <= time.elapsed())
}

async fn step(broker: Rc<BrokerShard>, frame: BytesMut, connection: ConnectionInfo) -> Response {
    let listener = &broker.shared.listeners.all[connection.policy().number];
    let context = LoginContext { broker: &broker, listener, connection: &connection };

    // The state is taken out of the connection, so that it is not borrowed across the `.await`.
    let mut login = std::mem::take(&mut *connection.login::<Login>());
    let outcome = login.step(context, frame).await;
    *connection.login() = login;

    let failure = match outcome {
        Ok(frame) => return Response::bytes(frame),
        Err(failure) => failure,
    };
    connection.admit(Admission::Refused);
    match failure {
        LoginFailure::Malformed(reason) => Response::Close(reason),
        LoginFailure::Denied { reason, last_frame } => {
            broker.log_client_fault(|| format!("{}: login failed: {reason}", connection.peer));
            // The delay slows down a client that tries in a loop, and no other client.
            tokio::time::sleep(listener.policy.refusal_delay).await;
            last_frame.map_or(Response::Nothing, Response::bytes)
        }
    }
}
