//! The image's quotas, its credentials, and the configs of all resources other than topics.

use std::collections::BTreeMap;

use crate::broker::metadata::image::Overrides;
use crate::format::kraft::{ConfigResource, MetadataRecord};
use crate::format::kraft_users::{QuotaEntity, QuotaRecord, ScramRecord};
use crate::net::Revocation;
use crate::units::BrokerId;

/// The most brokers, groups and subscriptions that have configs of their own.
pub const RESOURCES_MAX: usize = 10_000;

/// The most entities that have quotas.
pub const QUOTAS_MAX: usize = 10_000;

/// The most credentials of users.
pub const CREDENTIALS_MAX: usize = 10_000;

/// The quotas of one entity, by Kafka's name of each quota.
pub type Quotas = BTreeMap<String, f64>;

/// The settings change rarely, so the copies of an image share them.
#[derive(Clone, Default, Debug)]
pub struct Settings {
    configs: BTreeMap<ConfigResource, Overrides>,
    quotas: BTreeMap<QuotaEntity, Quotas>,
    credentials: BTreeMap<(String, i8), ScramRecord>,
    /// The flag of each credential. It outlasts a change of the password, but a credential that is
    /// deleted and added again gets a new one.
    revocations: BTreeMap<(String, i8), Revocation>,
}

impl Settings {
    /// The configs of a broker, a group or a subscription.
    pub fn configs(&self, resource: &ConfigResource) -> Option<&Overrides> {
        self.configs.get(resource)
    }

    /// The brokers, groups and subscriptions that have configs.
    pub fn resources(&self) -> impl Iterator<Item = &ConfigResource> {
        self.configs.keys()
    }

    /// Returns the configs that were set for all brokers, and then those that were set for `node`.
    pub fn of_brokers(&self, node: BrokerId) -> (Overrides, Overrides) {
        let configs_of = |name: String| {
            self.configs.get(&ConfigResource::Broker(name)).cloned().unwrap_or_default()
        };
        // The empty name stands for all brokers.
        let for_all_brokers = configs_of(String::new());
        let for_this_broker = configs_of(node.0.to_string());
        (for_all_brokers, for_this_broker)
    }

    /// All quotas, by entity.
    pub fn quotas(&self) -> &BTreeMap<QuotaEntity, Quotas> {
        &self.quotas
    }

    /// All credentials, by user and mechanism.
    pub fn credentials(&self) -> &BTreeMap<(String, i8), ScramRecord> {
        &self.credentials
    }

    /// The flag that is set when this credential is deleted, or `None` if it does not exist.
    pub fn revocation(&self, credential: &ScramRecord) -> Option<Revocation> {
        self.revocations.get(&(credential.user.clone(), credential.mechanism)).cloned()
    }

    /// Revokes the credentials that were deleted on the way to `newer`, and returns whether there
    /// are any. [`Settings::apply`] can't do that, because a change may yet fail to be stored.
    pub fn revoke_deleted(&self, newer: &Settings) -> bool {
        let mut has_revoked = false;
        for (key, revocation) in &self.revocations {
            if !newer.revocations.get(key).is_some_and(|kept| kept.is_same(revocation)) {
                revocation.revoke();
                has_revoked = true;
            }
        }
        has_revoked
    }

    /// Takes over the flags of the credentials that `older` has too. Without this, settings that
    /// were read from a snapshot would look as if every user had been deleted and added again.
    pub(super) fn inherit_revocations(&mut self, older: &Settings) {
        for (key, revocation) in &mut self.revocations {
            if let Some(old) = older.revocations.get(key) {
                revocation.clone_from(old);
            }
        }
    }

    /// Applies a record about a config, a quota or a credential, and ignores any other record.
    pub fn apply(&mut self, record: &MetadataRecord) {
        match record {
            MetadataRecord::Config { resource, name, value } => {
                self.set_config(resource, name, value.as_deref());
            }
            MetadataRecord::ClientQuota(quota) => self.set_quota(quota),
            MetadataRecord::UserScramCredential(scram) => {
                let key = (scram.user.clone(), scram.mechanism);
                self.revocations.entry(key.clone()).or_default();
                self.credentials.insert(key, scram.clone());
            }
            MetadataRecord::RemoveUserScramCredential { user, mechanism } => {
                let key = (user.clone(), *mechanism);
                self.revocations.remove(&key);
                self.credentials.remove(&key);
            }
            MetadataRecord::Topic { .. }
            | MetadataRecord::Partition(_)
            | MetadataRecord::RemoveTopic { .. }
            | MetadataRecord::FeatureLevel { .. }
            | MetadataRecord::ProducerIds { .. }
            | MetadataRecord::PartitionChange(_)
            | MetadataRecord::Cluster(_)
            | MetadataRecord::Acl { .. }
            | MetadataRecord::RemoveAcl { .. }
            | MetadataRecord::Begin
            | MetadataRecord::End
            | MetadataRecord::Abort
            | MetadataRecord::NoOp => {}
        }
    }

    fn set_config(&mut self, resource: &ConfigResource, name: &str, value: Option<&str>) {
        match value {
            Some(value) => {
                let configs = self.configs.entry(resource.clone()).or_default();
                configs.insert(name.to_owned(), value.to_owned());
            }
            None => {
                let Some(configs) = self.configs.get_mut(resource) else { return };
                configs.remove(name);
                if configs.is_empty() {
                    self.configs.remove(resource);
                }
            }
        }
    }

    fn set_quota(&mut self, record: &QuotaRecord) {
        match record.value {
            Some(value) => {
                let quotas = self.quotas.entry(record.entity.clone()).or_default();
                quotas.insert(record.key.clone(), value.0);
            }
            None => {
                let Some(quotas) = self.quotas.get_mut(&record.entity) else { return };
                quotas.remove(&record.key);
                if quotas.is_empty() {
                    self.quotas.remove(&record.entity);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::kraft_users::QuotaValue;
    use crate::security::scram::Scram;

    fn config(value: Option<&str>) -> MetadataRecord {
        MetadataRecord::Config {
            resource: ConfigResource::Group("g".to_owned()),
            name: "consumer.session.timeout.ms".to_owned(),
            value: value.map(str::to_owned),
        }
    }

    fn quota(value: Option<f64>) -> MetadataRecord {
        let entity = QuotaEntity::from([("client-id".to_owned(), None)]);
        let value = value.map(QuotaValue);
        MetadataRecord::ClientQuota(QuotaRecord { entity, key: "x".to_owned(), value })
    }

    #[test]
    fn only_a_deletion_revokes_even_if_the_same_image_adds_the_user_again() {
        let credential = Scram::Sha256.decoy("ada", None);
        let add = MetadataRecord::UserScramCredential(credential.clone());
        let change = MetadataRecord::UserScramCredential(ScramRecord {
            salt: vec![1],
            ..credential.clone()
        });
        let delete = |scram: Scram| MetadataRecord::RemoveUserScramCredential {
            user: "ada".to_owned(),
            mechanism: scram.code(),
        };
        for (records, revokes) in [
            (vec![change], false),
            (vec![delete(Scram::Sha512)], false),
            (vec![delete(Scram::Sha256)], true),
            (vec![delete(Scram::Sha256), add.clone()], true),
        ] {
            let mut before = Settings::default();
            before.apply(&add);
            let revocation = before.revocation(&credential).expect("it was added");
            let mut after = before.clone();
            records.iter().for_each(|record| after.apply(record));
            assert!(!revocation.is_revoked(), "nothing is shown yet");
            assert_eq!(before.revoke_deleted(&after), revokes);
            assert_eq!(revocation.is_revoked(), revokes);
        }
    }

    #[test]
    fn a_snapshot_revokes_no_user_that_it_has() {
        let add = MetadataRecord::UserScramCredential(Scram::Sha256.decoy("ada", None));
        let mut before = Settings::default();
        before.apply(&add);
        let mut snapshot = Settings::default();
        snapshot.apply(&add);
        snapshot.inherit_revocations(&before);
        assert!(!before.revoke_deleted(&snapshot));
    }

    #[test]
    fn what_is_removed_leaves_nothing_behind() {
        let mut settings = Settings::default();
        settings.apply(&config(Some("50000")));
        settings.apply(&quota(Some(5.0)));
        assert_eq!(settings.resources().count(), 1);
        assert_eq!(settings.quotas().values().next().map(|quotas| quotas["x"]), Some(5.0));
        settings.apply(&config(None));
        settings.apply(&config(None));
        settings.apply(&quota(None));
        settings.apply(&quota(None));
        assert_eq!(settings.resources().count(), 0);
        assert!(settings.quotas().is_empty());
    }
}
