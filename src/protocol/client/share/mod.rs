//! Share groups: their administration, and the two halves of a share consumer.

mod admin;

mod member;

mod session;

mod consumer;

pub(super) use admin::describe_one;
pub use consumer::{Acquired, Polled, ShareConsumer};
pub use member::ShareMember;
pub use session::SessionId;

use super::connection::{Connection, Encoded};
use super::error::ClientError;
use crate::wire::cluster::{self, Call};
use crate::wire::frame::FRAME_BYTES_MAX;
use crate::wire::share_client::Status;
use crate::wire::versions::ApiRange;

/// The type of a share group, as ListGroups names it.
pub const SHARE: &str = "share";

async fn call<C: Call>(connection: &Connection, request: &C) -> Result<C::Response, ClientError> {
    let version = version(connection, &C::API)?;
    let header = connection.header_in(C::API.key, version);
    let frame = cluster::encode(&header, request).map_err(ClientError::Encode)?;
    // All versions of the share APIs are flexible, so the response's header has tagged fields.
    let has_tags = true;
    let sent =
        connection.send_limited(Encoded::whole(header, frame), has_tags, FRAME_BYTES_MAX).await?;
    cluster::decode::<C>(sent.body().await?, version).map_err(|error| connection.wrong(error))
}

/// The highest version that both sides know.
fn version(connection: &Connection, ours: &ApiRange) -> Result<i16, ClientError> {
    match connection.spoken().iter().find(|(key, _, _)| *key == ours.key) {
        Some(&(_, min, max)) if min <= ours.max && ours.min <= max => Ok(max.min(ours.max)),
        _ => Err(ClientError::Unsupported {
            address: connection.address().to_owned(),
            api: format!("{} version {}, which share groups need", ours.name, ours.max),
        }),
    }
}

/// Fails with the status' error. `action` is followed by the group's name in the message.
fn check(status: &Status, action: &str, group: &str) -> Result<(), ClientError> {
    let what = || format!("{action} share group {group:?}");
    ClientError::check_message(status.code, status.message.as_deref(), what)
}
