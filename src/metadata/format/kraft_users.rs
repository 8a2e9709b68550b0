//! Metadata records about clients and users: quotas and SCRAM credentials.

use std::collections::BTreeMap;

use super::compact::{
    CompactError, Reader, put_items, put_nullable_string, put_string, put_tagged,
};
use super::{read_compact_bytes, skip_tags};

/// The clients that a quota applies to. Each entry maps a type (`user`, `client-id` or `ip`) to a
/// name. The name `None` stands for everybody who has no quota of their own.
pub type QuotaEntity = BTreeMap<String, Option<String>>;

/// The value of a quota. Values are compared by their bits, so that records can implement `Eq`.
#[derive(Clone, Copy, Debug)]
pub struct QuotaValue(pub f64);

impl PartialEq for QuotaValue {
    fn eq(&self, other: &QuotaValue) -> bool {
        self.0.to_bits() == other.0.to_bits()
    }
}

impl Eq for QuotaValue {}

/// A record that sets or removes a quota.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct QuotaRecord {
    /// The entity that the quota applies to.
    pub entity: QuotaEntity,
    /// The name of the quota, such as `producer_byte_rate`.
    pub key: String,
    /// The limit. `None` removes the quota.
    pub value: Option<QuotaValue>,
}

/// A SCRAM credential, with which the broker verifies that a user knows the password (RFC 5802).
#[derive(Clone, PartialEq, Eq)]
pub struct ScramRecord {
    /// The user.
    pub user: String,
    /// 1 for SCRAM-SHA-256, 2 for SCRAM-SHA-512.
    pub mechanism: i8,
    /// The salt of the password's hash.
    pub salt: Vec<u8>,
    /// The hash of the client's key.
    pub stored_key: Vec<u8>,
    /// The server's key.
    pub server_key: Vec<u8>,
    /// The number of hash iterations.
    pub iterations: i32,
}

/// Leaves out the keys, which must not appear in any log.
impl std::fmt::Debug for ScramRecord {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "ScramRecord({}, mechanism {})", self.user, self.mechanism)
    }
}

/// The smallest size of an entity's part: two lengths and a tag count.
const ENTITY_BYTES_MIN: usize = 3;

pub(super) fn put_quota(out: &mut Vec<u8>, record: &QuotaRecord) {
    let parts: Vec<(&String, &Option<String>)> = record.entity.iter().collect();
    put_items(out, &parts, |out, (kind, name)| {
        put_string(out, kind);
        put_nullable_string(out, name.as_deref());
        put_tagged(out, &[]);
    });
    put_string(out, &record.key);
    let is_removed = record.value.is_none();
    let value = record.value.map_or(0.0, |value| value.0);
    out.extend(value.to_be_bytes());
    out.push(u8::from(is_removed));
}

pub(super) fn read_quota(reader: &mut Reader<'_>) -> Result<QuotaRecord, CompactError> {
    let parts = reader.items(ENTITY_BYTES_MIN, |reader| {
        let kind = reader.string()?.to_owned();
        let name = reader.nullable_string()?.map(str::to_owned);
        skip_tags(reader)?;
        Ok((kind, name))
    })?;
    let key = reader.string()?.to_owned();
    let value = QuotaValue(f64::from_be_bytes(reader.array()?));
    let is_removed = reader.i8()? != 0;
    let entity = parts.into_iter().collect();
    Ok(QuotaRecord { entity, key, value: (!is_removed).then_some(value) })
}

pub(super) fn put_scram(out: &mut Vec<u8>, record: &ScramRecord) {
    put_string(out, &record.user);
    out.extend(record.mechanism.to_be_bytes());
    for bytes in [&record.salt, &record.stored_key, &record.server_key] {
        put_items(out, bytes, |out, byte| out.push(*byte));
    }
    out.extend(record.iterations.to_be_bytes());
}

pub(super) fn read_scram(reader: &mut Reader<'_>) -> Result<ScramRecord, CompactError> {
    Ok(ScramRecord {
        user: reader.string()?.to_owned(),
        mechanism: reader.i8()?,
        salt: read_compact_bytes(reader)?,
        stored_key: read_compact_bytes(reader)?,
        server_key: read_compact_bytes(reader)?,
        iterations: reader.i32()?,
    })
}
