//! All that the metadata log says: the image, and what only Kafka needs.

use std::sync::Arc;

use crate::broker::metadata::features::{KRAFT_VERSION, METADATA_VERSION};
use crate::broker::metadata::image::{Image, Overrides};
use crate::format::kraft::{ConfigResource, MetadataRecord, Registrations};
use crate::format::kraft_snapshot::{Quorum, Snapshot};
use crate::format::kraft_users::{QuotaRecord, QuotaValue};
use crate::sorting::DynSort;
use crate::units::{BrokerId, ProducerId};

/// Cheap to clone, so that another thread can make a snapshot of it.
#[derive(Clone, Default)]
pub struct State {
    /// What the broker goes by.
    pub image: Image,
    /// The records that a snapshot gives back as they came.
    pub registrations: Arc<Registrations>,
    /// Who votes.
    pub quorum: Quorum,
}

impl State {
    /// The records that say the same, in the order of Kafka's snapshots (`MetadataImage#write`).
    pub fn snapshot(&self) -> Snapshot {
        let image = &self.image;
        let mut values = Vec::from_iter(features(image).map(|it| it.encode()));
        values.extend(self.registrations.values());
        let of_topics = image
            .topics()
            .flat_map(|topic| configs(ConfigResource::Topic(topic.name.clone()), &topic.overrides));
        values.extend(of_topics.chain(settings_records(image)).map(|it| it.encode()));
        Snapshot { quorum: self.quorum.clone(), values }
    }
}

/// The records of all but features, brokers and topics.
pub fn settings_records(image: &Image) -> impl Iterator<Item = MetadataRecord> {
    let settings = image.settings();
    let of_others = settings.resources().flat_map(move |resource| {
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
    let block = MetadataRecord::ProducerIds { broker: BrokerId(-1), broker_epoch: -1, next };
    let block = (0 < next.0).then_some(block);
    let acls = image.acls().all().map(|it| MetadataRecord::Acl { id: it.0, acl: it.1.clone() });
    let users = settings.credentials().values().cloned();
    let records = of_others.chain(quotas).chain(block).chain(acls);
    records.chain(users.map(MetadataRecord::UserScramCredential))
}

/// `metadata.version` comes first, because Kafka reads the other records by it. A level of 0 is
/// kept, or the next start would raise it.
fn features(image: &Image) -> impl Iterator<Item = MetadataRecord> {
    let mut features = Vec::from_iter(image.features().clone());
    // A cluster's image has that one from the control records.
    features.retain(|(name, _)| !image.is_of_cluster() || name != KRAFT_VERSION);
    features.dyn_sort_by_key(|(name, _)| name != METADATA_VERSION);
    features.into_iter().map(|(name, level)| MetadataRecord::FeatureLevel { name, level })
}

fn configs(resource: ConfigResource, set: &Overrides) -> impl Iterator<Item = MetadataRecord> {
    set.iter().map(move |(name, value)| MetadataRecord::Config {
        resource: resource.clone(),
        name: name.clone(),
        value: Some(value.clone()),
    })
}
