//! DescribeClientQuotas and AlterClientQuotas (keys 48 and 49, KIP-546): the quotas of users, client ids and addresses.

use dlog_broker_client_apis::message_parts::{named_once, outcome, text};
use dlog_broker_cluster::{QuotaChange, SecurityChange};
use dlog_broker_context::Context;
use dlog_broker_coordinators::topics::TopicError;
use dlog_security::acl::{Operation, Resource};
use dlog_security::quota::{QuotaEntity, QuotaFilter, QuotaName, Wanted};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::alter_client_quotas_request::{EntryData, OpData};
use kafka_protocol::messages::describe_client_quotas_request::ComponentData;
use kafka_protocol::messages::{
    AlterClientQuotasRequest, AlterClientQuotasResponse, DescribeClientQuotasRequest,
    DescribeClientQuotasResponse, alter_client_quotas_response, describe_client_quotas_response,
};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// How a component of a filter selects entities: the one with a name.
const MATCH_EXACT: i8 = 0;
/// The default entity.
const MATCH_DEFAULT: i8 = 1;
/// All of the type.
const MATCH_SPECIFIED: i8 = 2;

fn invalid(message: impl Into<String>) -> TopicError {
    TopicError::new(ResponseError::InvalidRequest, message)
}

fn refused(error: impl std::error::Error) -> TopicError {
    invalid(error.to_string())
}

/// Answers DescribeClientQuotas.
pub async fn describe(
    ctx: &Context,
    request: DescribeClientQuotasRequest,
) -> DescribeClientQuotasResponse {
    let allowed = ctx
        .rights()
        .check(Operation::DescribeConfigs, Resource::CLUSTER);
    let filter = allowed.and_then(|()| filter(&request.components, request.strict));
    let entries = filter.as_ref().ok().map(|filter| selected(ctx, filter));
    let (code, message) = outcome(filter.map(drop));
    DescribeClientQuotasResponse::default()
        .with_error_code(code)
        .with_error_message(message)
        .with_entries(entries)
}

/// The entities that a request selects.
enum Filter {
    Clients(QuotaFilter),
    Addresses(Wanted),
}

impl Filter {
    fn selects(&self, entity: &QuotaEntity) -> bool {
        match self {
            Self::Clients(filter) => filter.selects(entity),
            Self::Addresses(Wanted::All) => entity.ip.is_some(),
            Self::Addresses(Wanted::Only(name)) => entity.ip.as_ref() == Some(name),
        }
    }
}

fn filter(components: &[ComponentData], is_strict: bool) -> Result<Filter, TopicError> {
    let mut filter = QuotaFilter {
        is_strict,
        ..QuotaFilter::default()
    };
    let mut address = None;
    for component in components {
        let kind = &*component.entity_type;
        let part = match kind {
            USER => &mut filter.user,
            CLIENT_ID => &mut filter.client_id,
            IP => &mut address,
            "" => return Err(invalid("the type of an entity is empty")),
            _ => {
                let message = format!("there are no quotas for `{kind}`");
                return Err(TopicError::new(ResponseError::UnsupportedVersion, message));
            }
        };
        if part.replace(wanted(component)?).is_some() {
            return Err(invalid(format!("the filter contains {kind} twice")));
        }
    }
    match address {
        None => Ok(Filter::Clients(filter)),
        Some(_) if components.len() > 1 => {
            Err(invalid("ip cannot be combined with user or client-id"))
        }
        Some(Wanted::Only(QuotaName::Named(text))) => {
            let stored = QuotaName::ip(&text).unwrap_or(QuotaName::Named(text));
            Ok(Filter::Addresses(Wanted::Only(stored)))
        }
        Some(wanted) => Ok(Filter::Addresses(wanted)),
    }
}

fn wanted(component: &ComponentData) -> Result<Wanted, TopicError> {
    match (component.match_type, component._match.as_deref()) {
        (MATCH_EXACT, Some(name)) => Ok(Wanted::Only(QuotaName::Named(name.to_owned()))),
        (MATCH_DEFAULT, None) => Ok(Wanted::Only(QuotaName::Any)),
        (MATCH_SPECIFIED, None) => Ok(Wanted::All),
        (MATCH_EXACT, None) => Err(invalid("an exact match needs a name")),
        (MATCH_DEFAULT | MATCH_SPECIFIED, Some(_)) => {
            Err(invalid("only an exact match has a name"))
        }
        (unknown, _) => Err(invalid(format!("the match type {unknown} is unknown"))),
    }
}

fn selected(ctx: &Context, filter: &Filter) -> Vec<describe_client_quotas_response::EntryData> {
    use describe_client_quotas_response::{EntityData, EntryData, ValueData};
    let image = ctx.state.image();
    let quotas = image.security().quotas();
    let selected = quotas.filter(|(entity, _)| filter.selects(entity));
    let entries = selected.map(|(entity, quotas)| {
        let parts = entity.parts().map(|(kind, name)| {
            let name = match name {
                QuotaName::Any => None,
                QuotaName::Named(name) => Some(text(name)),
            };
            let part = EntityData::default().with_entity_type(text(kind));
            part.with_entity_name(name)
        });
        let values = quotas.iter().filter_map(|(key, value)| {
            let value = ValueData::default().with_value(value.parse().ok()?);
            Some(value.with_key(text(key)))
        });
        EntryData::default()
            .with_entity(parts.collect())
            .with_values(values.collect())
    });
    entries.collect()
}

/// Answers AlterClientQuotas. All valid entries are changed together; each one completely or not at all.
pub async fn alter(ctx: &Context, request: AlterClientQuotasRequest) -> AlterClientQuotasResponse {
    let allowed = ctx
        .rights()
        .check(Operation::AlterConfigs, Resource::CLUSTER);
    let mut changes = Vec::new();
    let mut answers = Vec::with_capacity(request.entries.len());
    for (entry, is_repeated) in named_once(&request.entries, entity_key) {
        let planned = match &allowed {
            Ok(()) if is_repeated => Err(invalid("the request contains this entity twice")),
            Ok(()) => plan(entry),
            Err(error) => Err(error.clone()),
        };
        answers.push((entry, planned.map(|planned| changes.extend(planned))));
    }
    let changed = match request.validate_only {
        true => Ok(()),
        false => ctx.change_security(SecurityChange::Quotas(changes)).await,
    };
    let entries = answers.into_iter().map(|(entry, planned)| {
        let (code, message) = outcome(planned.and_then(|()| changed.clone()));
        let entity = entry.entity.iter().map(|part| {
            alter_client_quotas_response::EntityData::default()
                .with_entity_type(part.entity_type.clone())
                .with_entity_name(part.entity_name.clone())
        });
        alter_client_quotas_response::EntryData::default()
            .with_error_code(code)
            .with_error_message(message)
            .with_entity(entity.collect())
    });
    AlterClientQuotasResponse::default().with_entries(entries.collect())
}

/// The parts of an entity in a fixed order.
fn entity_key(entry: &EntryData) -> Vec<(String, Option<String>)> {
    let parts = entry.entity.iter().map(|part| {
        let name = part.entity_name.as_ref().map(|name| name.to_string());
        (part.entity_type.to_string(), name)
    });
    let mut parts: Vec<_> = parts.collect();
    parts.sort();
    parts
}

/// The changes of one entity. A quota that does not exist can be removed: tools remove all that they know.
fn plan(entry: &EntryData) -> Result<Vec<QuotaChange>, TopicError> {
    let parts = entry
        .entity
        .iter()
        .map(|part| (&*part.entity_type, part.entity_name.as_deref()));
    let entity = QuotaEntity::of_parts(parts).map_err(refused)?;
    let change = |(op, is_repeated): (&OpData, bool)| {
        if is_repeated {
            return Err(invalid(format!("{} is changed twice", &*op.key)));
        }
        let value = match op.remove {
            true => None,
            false => Some(entity.check(&op.key, op.value).map_err(refused)?),
        };
        Ok(QuotaChange {
            entity: entity.clone(),
            key: op.key.to_string(),
            value,
        })
    };
    named_once(&entry.ops, |op| op.key.clone())
        .map(change)
        .collect()
}
