//! The whole content of the metadata log: the image, and the records that only Kafka needs.

use std::sync::Arc;

use crate::broker::metadata::features::{KRAFT_VERSION, METADATA_VERSION};
use crate::broker::metadata::image::{Image, Overrides};
use crate::format::kraft::{ConfigResource, MetadataRecord, Registrations};
use crate::format::kraft_snapshot::{Quorum, Snapshot};
use crate::format::kraft_users::{QuotaRecord, QuotaValue};
use crate::sorting::DynSort;
use crate::units::{BrokerId, ProducerId};

/// The state of the metadata. It is cheap to clone, so that another thread can make a snapshot of
/// it.
#[derive(Clone, Default)]
pub struct State {
    /// The metadata that the broker uses.
    pub image: Image,
    /// The registration records, which a snapshot repeats unchanged.
    pub registrations: Arc<Registrations>,
    /// The voters of the controller quorum.
    pub quorum: Quorum,
}

impl State {
    /// Encodes the state as records, in the order of Kafka's snapshots (`MetadataImage#write`).
    pub fn snapshot(&self) -> Snapshot {
        let image = &self.image;
        let mut values: Vec<_> = features(image).map(|record| record.encode()).collect();
        values.extend(self.registrations.values());
        let topic_configs = image
            .topics()
            .flat_map(|topic| configs(ConfigResource::Topic(topic.name.clone()), &topic.overrides));
        values.extend(topic_configs.chain(settings_records(image)).map(|record| record.encode()));
        Snapshot { quorum: self.quorum.clone(), values }
    }
}

/// The records of everything but features, brokers and topics.
pub fn settings_records(image: &Image) -> impl Iterator<Item = MetadataRecord> {
    let settings = image.settings();
    let other_configs = settings.resources().flat_map(move |resource| {
        configs(resource.clone(), settings.configs(resource).expect("it is listed"))
    });
    let quotas = settings.quotas().iter().flat_map(|(entity, quotas)| {
        quotas.iter().map(move |(key, value)| {
            let entity = entity.clone();
            let key = key.clone();
            let value = Some(QuotaValue(*value));
            MetadataRecord::ClientQuota(QuotaRecord { entity, key, value })
        })
    });
    let next = ProducerId(image.next_producer_id());
    let producer_ids = if 0 < next.0 {
        Some(MetadataRecord::ProducerIds { broker: BrokerId(-1), broker_epoch: -1, next })
    } else {
        None
    };
    let acls = image.acls().all().map(|entry| {
        let (id, acl) = &**entry;
        MetadataRecord::Acl { id: *id, acl: acl.clone() }
    });
    let users = settings.credentials().values().cloned();
    let records = other_configs.chain(quotas).chain(producer_ids).chain(acls);
    records.chain(users.map(MetadataRecord::UserScramCredential))
}

/// The feature levels. `metadata.version` comes first, because Kafka reads the other records by it.
/// A level of 0 is kept, because otherwise the next start would raise it.
fn features(image: &Image) -> impl Iterator<Item = MetadataRecord> {
    let mut features: Vec<_> = image.features().clone().into_iter().collect();
    if image.is_of_cluster() {
        // A cluster's image has this level from the control records.
        features.retain(|(name, _)| name != KRAFT_VERSION);
    }
    features.dyn_sort_by_key(|(name, _)| name != METADATA_VERSION);
    features.into_iter().map(|(name, level)| MetadataRecord::FeatureLevel { name, level })
}

fn configs(
    resource: ConfigResource,
    overrides: &Overrides,
) -> impl Iterator<Item = MetadataRecord> {
    overrides.iter().map(move |(name, value)| MetadataRecord::Config {
        resource: resource.clone(),
        name: name.clone(),
        value: Some(value.clone()),
    })
}
