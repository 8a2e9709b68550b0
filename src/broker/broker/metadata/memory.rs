//! The memory that configs, ACLs, quotas and credentials take, and whether a change of them fits.
//!
//! A change that takes no memory is never refused, so what exists can be altered or deleted.

use crate::broker::metadata::errors::Refusal;
use crate::broker::metadata::image::{Image, Topic};
use crate::broker::process_memory::{self, Growth};
use crate::config::{Mebibytes, MemoryBudget, MemoryUse, ServerConfig};
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::format::kraft_users::QuotaEntity;
use crate::units::u64_of;
use crate::wire::error::ErrorCode;

/// The overhead of an entry in the settings, which each change copies, or of an ACL in its three
/// maps.
const ENTRY_BYTES: usize = 1024;

/// The overhead of a quota. Its entity has two maps of its own: one for the entity's names, and one
/// for its quotas.
const QUOTA_BYTES: usize = 4096;

/// The overhead of a topic's config. It is small because all images share the config, and a topic's
/// configs share one node of their map.
const TOPIC_CONFIG_BYTES: usize = 256;

/// The number of copies of each text: in the published image, in the working one, in the next one,
/// and in a snapshot.
const COPIES: usize = 4;

/// A record's effect on memory: the bytes that it replaces or removes, and the bytes that it adds.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Replacement {
    pub old_bytes: usize,
    pub new_bytes: usize,
}

impl Replacement {
    /// The effect that `record` would have on `image`. ACLs are left out, because their memory is
    /// computed from the totals that they keep themselves.
    pub fn of(image: &Image, record: &MetadataRecord) -> Replacement {
        let settings = image.settings();
        let stored_credential_bytes = |user: &str, mechanism| {
            let stored = settings.credentials().get(&(user.to_owned(), mechanism));
            stored.map_or(0, |credential| credential_bytes(user, &credential.salt))
        };
        match record {
            MetadataRecord::Config { resource, name, value } => {
                Replacement::of_config(image, resource, name, value.as_deref())
            }
            MetadataRecord::ClientQuota(quota) => {
                let of_entity = settings.quotas().get(&quota.entity);
                let exists = of_entity.is_some_and(|quotas| quotas.contains_key(&quota.key));
                Replacement {
                    old_bytes: if exists { quota_bytes(&quota.entity) } else { 0 },
                    new_bytes: if quota.value.is_some() { quota_bytes(&quota.entity) } else { 0 },
                }
            }
            MetadataRecord::UserScramCredential(scram) => Replacement {
                old_bytes: stored_credential_bytes(&scram.user, scram.mechanism),
                new_bytes: credential_bytes(&scram.user, &scram.salt),
            },
            MetadataRecord::RemoveUserScramCredential { user, mechanism } => {
                Replacement { old_bytes: stored_credential_bytes(user, *mechanism), new_bytes: 0 }
            }
            MetadataRecord::RemoveTopic { topic_id } => {
                let old_bytes = image.topic_by_id(*topic_id).map_or(0, |topic| topic_bytes(topic));
                Replacement { old_bytes, new_bytes: 0 }
            }
            MetadataRecord::Topic { .. }
            | MetadataRecord::Partition(_)
            | MetadataRecord::PartitionChange(_)
            | MetadataRecord::FeatureLevel { .. }
            | MetadataRecord::ProducerIds { .. }
            | MetadataRecord::Cluster(_)
            | MetadataRecord::Acl { .. }
            | MetadataRecord::RemoveAcl { .. }
            | MetadataRecord::Begin
            | MetadataRecord::End
            | MetadataRecord::Abort
            | MetadataRecord::NoOp => Replacement::default(),
        }
    }

    fn of_config(
        image: &Image,
        resource: &ConfigResource,
        name: &str,
        value: Option<&str>,
    ) -> Replacement {
        let (configs, entry_bytes) = match resource {
            ConfigResource::Topic(topic) => {
                // The image ignores the configs of a topic that is gone.
                let Some(topic) = image.topic(topic.as_str()) else {
                    return Replacement::default();
                };
                (Some(&topic.overrides), TOPIC_CONFIG_BYTES)
            }
            ConfigResource::Broker(owner)
            | ConfigResource::ClientMetrics(owner)
            | ConfigResource::Group(owner) => {
                (image.settings().configs(resource), ENTRY_BYTES + COPIES * owner.len())
            }
        };
        let bytes_with = |value: &str| entry_bytes + COPIES * (name.len() + value.len());
        let old_value = configs.and_then(|configs| configs.get(name)).map(String::as_str);
        Replacement {
            old_bytes: old_value.map_or(0, bytes_with),
            new_bytes: value.map_or(0, bytes_with),
        }
    }
}

/// The memory of an image's configs, ACLs, quotas and credentials.
pub fn used_bytes(image: &Image) -> usize {
    image.settings_bytes() + acl_bytes(image.acls().count(), image.acls().text_bytes())
}

/// The memory of `count` ACLs whose texts have `text_bytes` in all.
pub fn acl_bytes(count: usize, text_bytes: usize) -> usize {
    ENTRY_BYTES * count + COPIES * text_bytes
}

/// The memory of a topic's config.
pub fn topic_config_bytes(name: &str, value: &str) -> usize {
    TOPIC_CONFIG_BYTES + COPIES * (name.len() + value.len())
}

/// Checks whether the records of one change fit.
///
/// # Errors
/// POLICY_VIOLATION.
pub fn check_records(
    image: &Image,
    records: &[MetadataRecord],
    budget: &MemoryBudget,
) -> Result<(), Refusal> {
    let mut sum = Replacement::default();
    for record in records {
        let replacement = Replacement::of(image, record);
        sum.old_bytes += replacement.old_bytes;
        sum.new_bytes += replacement.new_bytes;
        if let MetadataRecord::Acl { acl, .. } = record {
            sum.new_bytes += acl_bytes(1, acl.text_bytes());
        }
    }
    check_growth(image, sum.new_bytes.saturating_sub(sum.old_bytes), budget)
}

/// Checks whether `bytes` more fit into the metadata's portion of the budget, and into the process.
///
/// # Errors
/// POLICY_VIOLATION.
pub fn check_growth(image: &Image, bytes: usize, budget: &MemoryBudget) -> Result<(), Refusal> {
    let Some(portion) = budget.portion(MemoryUse::Metadata) else { return Ok(()) };
    if bytes == 0 {
        return Ok(());
    }
    if portion < u64_of(used_bytes(image) + bytes) {
        let message = format!(
            "configs, ACLs, quotas and credentials would exceed their {} of the memory budget; \
             delete unused ones, or give the server more memory",
            Mebibytes(portion)
        );
        return Err(Refusal::new(ErrorCode::PolicyViolation, message));
    }
    if process_memory::admits(budget, Growth::Metadata, bytes) {
        Ok(())
    } else {
        Err(full_process())
    }
}

/// Checks whether the process has memory for so many further partitions.
///
/// # Errors
/// POLICY_VIOLATION.
pub fn check_partitions(image: &Image, added: u64, config: &ServerConfig) -> Result<(), Refusal> {
    let total = image.replica_count(config.node_id) + added;
    if process_memory::admits_partitions(&config.memory, total) {
        Ok(())
    } else {
        Err(full_process())
    }
}

fn full_process() -> Refusal {
    let message = "the server has nearly used up its memory budget; give it more memory";
    Refusal::new(ErrorCode::PolicyViolation, message)
}

fn topic_bytes(topic: &Topic) -> usize {
    topic.overrides.iter().map(|(name, value)| topic_config_bytes(name, value)).sum()
}

/// The memory of a quota.
pub fn quota_bytes(entity: &QuotaEntity) -> usize {
    let name_bytes: usize = entity.values().flatten().map(String::len).sum();
    QUOTA_BYTES + COPIES * name_bytes
}

/// The memory of a credential. The user's name is in the key and in the record.
pub fn credential_bytes(user: &str, salt: &[u8]) -> usize {
    ENTRY_BYTES + COPIES * (3 * user.len() + salt.len())
}
