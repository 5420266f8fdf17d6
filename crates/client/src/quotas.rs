//! Administration of quotas.

use std::collections::BTreeMap;

use kafka_protocol::messages::alter_client_quotas_request::{EntityData, EntryData, OpData};
use kafka_protocol::messages::{AlterClientQuotasRequest, DescribeClientQuotasRequest};

use crate::cluster::Client;
use crate::connection::text;
use crate::error::{ClientError, Result};

/// The clients that a quota applies to: a name for each type, such as `user` and `client-id`. Without a name, it applies to each
/// client that has no quota of its own.
pub type QuotaTarget = BTreeMap<String, Option<String>>;

/// The quotas of some clients, by name.
pub type QuotaValues = BTreeMap<String, f64>;

impl Client {
    /// All quotas.
    ///
    /// # Errors
    /// [`ClientError`].
    pub async fn quotas(&self) -> Result<BTreeMap<QuotaTarget, QuotaValues>> {
        let answer = self
            .call(&DescribeClientQuotasRequest::default(), 1)
            .await?;
        let message = answer.error_message.as_deref();
        ClientError::check(answer.error_code, || "list quotas".to_owned(), message)?;
        let mut quotas = BTreeMap::new();
        for entry in answer.entries.unwrap_or_default() {
            let mut target = QuotaTarget::new();
            for part in entry.entity {
                let name = part.entity_name.map(|name| name.to_string());
                target.insert(part.entity_type.to_string(), name);
            }
            let mut values = QuotaValues::new();
            for value in entry.values {
                values.insert(value.key.to_string(), value.value);
            }
            quotas.insert(target, values);
        }
        Ok(quotas)
    }

    /// Sets (`Some`) and removes (`None`) quotas of some clients.
    ///
    /// # Errors
    /// [`ClientError::Refused`].
    pub async fn change_quotas(
        &self,
        target: &QuotaTarget,
        changes: &BTreeMap<String, Option<f64>>,
    ) -> Result<()> {
        let entity = target.iter().map(|(kind, name)| {
            EntityData::default()
                .with_entity_type(text(kind))
                .with_entity_name(name.as_deref().map(text))
        });
        let operations = changes.iter().map(|(key, value)| {
            OpData::default()
                .with_key(text(key))
                .with_value(value.unwrap_or_default())
                .with_remove(value.is_none())
        });
        let entry = EntryData::default()
            .with_entity(entity.collect())
            .with_ops(operations.collect());
        let request = AlterClientQuotasRequest::default().with_entries(vec![entry]);
        let answer = self.call_controller(&request, 1).await?;
        for entry in &answer.entries {
            let message = entry.error_message.as_deref();
            ClientError::check(entry.error_code, || "change quotas".to_owned(), message)?;
        }
        Ok(())
    }
}
