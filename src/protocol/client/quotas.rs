//! Client quotas: listed and changed.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use super::cluster::Client;
use super::error::ClientError;
use super::groups::text;
use super::resources::only;
use crate::format::kraft_users::QuotaEntity;

impl Client {
    /// All quotas, by entity and name.
    #[doc(hidden)]
    pub async fn quotas(
        &self,
    ) -> Result<BTreeMap<QuotaEntity, BTreeMap<String, f64>>, ClientError> {
        let request = DescribeClientQuotasRequest::default();
        let response = self.any_connection().await?.ask(&request).await?;
        let what = || "list quotas".to_owned();
        ClientError::check_message(response.error_code, response.error_message.as_deref(), what)?;
        let entries = response.entries.iter().flatten().map(|entry| {
            let parts = entry.entity.iter().map(|part| {
                (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned))
            });
            let quotas = entry.values.iter().map(|quota| (quota.key.to_string(), quota.value));
            (parts.collect(), quotas.collect())
        });
        Ok(entries.collect())
    }

    /// Sets quotas of one entity, and removes those without a value. With `only_check` the broker
    /// only validates the changes.
    #[doc(hidden)]
    pub async fn alter_quotas(
        &self,
        entity: &QuotaEntity,
        changes: &BTreeMap<String, Option<f64>>,
        only_check: bool,
    ) -> Result<(), ClientError> {
        let parts = entity.iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let operations = changes.iter().map(|(name, value)| {
            OpData::default()
                .with_key(text(name))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        let entry =
            EntryData::default().with_entity(parts.collect()).with_ops(operations.collect());
        let request = AlterClientQuotasRequest::default()
            .with_entries(vec![entry])
            .with_validate_only(only_check);
        let connection = self.controller().await?;
        let result = only(&connection, connection.ask(&request).await?.entries, "entries")?;
        let what = || "change quotas".to_owned();
        ClientError::check_message(result.error_code, result.error_message.as_deref(), what)
    }
}
