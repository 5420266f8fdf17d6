//! Users, ACLs, quotas and denied requests. Brokers check the rights for the first three.

use std::collections::BTreeMap;

use axum::http::StatusCode;
use axum::routing::get;
use axum::{Json, Router};
use dlog_client::{Client, ListedAcl, QuotaTarget};
use dlog_env::Random;
use dlog_security::acl::{AclFields, Operation, PatternType, Permission, Resource, ResourceType};
use dlog_security::quota::{CONNECTION_RATE, ENTITY_TYPES, MUTATION_RATE, REQUEST_PERCENTAGE};
use dlog_security::{AccessMode, Secret, UserName};
use dlog_view::quota_warnings::quota_warnings;
use serde::{Deserialize, Deserializer, Serialize};

use super::caller::{Caller, Changer};
use super::error::{ApiError, Result};
use super::wire::{Body, Long, Page, Params, check_name, name_filter};

/// Limit of rows in an answer.
const MAX_ROWS: usize = 200;

pub(super) fn router<S: Clone + Send + Sync + 'static>() -> Router<S> {
    Router::new()
        .route("/users", get(users).put(set_password).delete(remove_user))
        .route("/acls", get(acls).post(add_acl).delete(remove_acl))
        .route("/quotas", get(quotas).put(set_quota).patch(change_quota))
        .route("/denials", get(denials))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct ListQuery {
    /// Only rows with a name that contains this text.
    filter: Option<String>,
    /// Number of rows to skip.
    after: Option<usize>,
    /// Number of rows, at most 200.
    limit: Option<usize>,
}

impl ListQuery {
    fn cut<T>(
        &self,
        rows: impl Iterator<Item = T>,
        names: impl Fn(&T) -> [&str; 2],
    ) -> (Vec<T>, Page) {
        let fits = name_filter(self.filter.as_deref());
        let rows = rows.filter(|row| names(row).into_iter().any(&fits));
        Page::cut(rows.collect(), self.after, self.limit, MAX_ROWS)
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct UserList {
    /// The users with a password.
    users: Vec<String>,
    page: Page,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct NewPassword {
    user: String,
    password: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct NamedUser {
    user: String,
}

/// Lists the users with a password. Requires DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/users", params(ListQuery), responses((status = 200, body = UserList))))]
pub(super) async fn users(
    caller: Caller,
    Params(query): Params<ListQuery>,
) -> Result<Json<UserList>> {
    let users = caller
        .read(|client| async move { client.users().await })
        .await?;
    let (users, page) = query.cut(users.into_iter().map(|it| it.name), |name| [name, name]);
    Ok(Json(UserList { users, page }))
}

/// Creates a user, or changes its password. Requires ALTER on the cluster, and either TLS or a connection from the node's
/// machine.
#[cfg_attr(test, utoipa::path(put, path = "/users", request_body = NewPassword, responses((status = 204))))]
pub(super) async fn set_password(
    caller: Changer,
    Body(new): Body<NewPassword>,
) -> Result<StatusCode> {
    caller.require_private()?;
    let user = UserName::new(&new.user).map_err(ApiError::invalid)?;
    let password = Secret::new(new.password.into_bytes());
    let set = |client: Client| async move {
        client.set_password(&user, &password, &Random::System).await
    };
    caller.change(set).await.map(|()| StatusCode::NO_CONTENT)
}

/// Removes a user and closes its connections. Its ACLs are kept. Requires ALTER on the cluster.
#[cfg_attr(test, utoipa::path(delete, path = "/users", params(NamedUser), responses((status = 204))))]
pub(super) async fn remove_user(
    caller: Changer,
    Params(named): Params<NamedUser>,
) -> Result<StatusCode> {
    let user = UserName::new(&named.user).map_err(ApiError::invalid)?;
    let remove = |client: Client| async move { client.remove_user(&user).await };
    caller.change(remove).await.map(|()| StatusCode::NO_CONTENT)
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct AclList {
    /// `off`, `watch` or `on`. In the mode `off` the list is empty.
    mode: String,
    acls: Vec<Acl>,
    page: Page,
    /// ACLs for groups that conflict with the token settings of this node.
    warnings: Vec<String>,
}

/// An ACL, with Kafka's names, such as `TOPIC`, `PREFIXED`, `READ` and `ALLOW`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema, utoipa::IntoParams), into_params(parameter_in = Query))]
pub(super) struct Acl {
    /// For example `User:billing` or `Group:finance`.
    principal: String,
    /// An address, or `*`.
    host: String,
    permission: String,
    operation: String,
    resource_type: String,
    pattern_type: String,
    name: String,
}

impl Acl {
    fn listed(acl: ListedAcl) -> Self {
        let name = |name: Option<&str>| name.unwrap_or("UNKNOWN").to_owned();
        Self {
            permission: name(Permission::from_code(acl.permission).map(Permission::name)),
            operation: name(Operation::from_code(acl.operation).map(Operation::name)),
            resource_type: name(ResourceType::from_code(acl.resource_type).map(ResourceType::name)),
            pattern_type: name(PatternType::from_code(acl.pattern_type).map(PatternType::name)),
            principal: acl.principal,
            host: acl.host,
            name: acl.name,
        }
    }

    /// As a filter, the fields match only this ACL.
    fn fields(&self) -> Result<AclFields<'_>> {
        for text in [&self.principal, &self.host, &self.name] {
            check_name("a field of the ACL", text)?;
        }
        Ok(AclFields {
            resource_type: self
                .resource_type
                .parse()
                .map(ResourceType::code)
                .map_err(ApiError::invalid)?,
            pattern_type: self
                .pattern_type
                .parse()
                .map(PatternType::code)
                .map_err(ApiError::invalid)?,
            operation: self
                .operation
                .parse()
                .map(Operation::code)
                .map_err(ApiError::invalid)?,
            permission: self
                .permission
                .parse()
                .map(Permission::code)
                .map_err(ApiError::invalid)?,
            name: Some(&self.name),
            principal: Some(&self.principal),
            host: Some(&self.host),
        })
    }
}

/// Lists the ACLs. Requires DESCRIBE on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/acls", params(ListQuery), responses((status = 200, body = AclList))))]
pub(super) async fn acls(
    caller: Caller,
    Params(query): Params<ListQuery>,
) -> Result<Json<AclList>> {
    let mode = caller.node().image().security().mode;
    let listed = match mode {
        AccessMode::Off => Vec::new(),
        _ => {
            caller
                .read(|client| async move { client.acls(&AclFields::ALL).await })
                .await?
        }
    };
    let (acls, page) = query.cut(listed.into_iter().map(Acl::listed), |it| {
        [&it.principal, &it.name]
    });
    let mode = mode.to_string();
    let mut warnings = Vec::new();
    if caller.may(Operation::Describe, Resource::CLUSTER) {
        warnings = caller.node().acl_warnings();
    }
    Ok(Json(AclList {
        mode,
        acls,
        page,
        warnings,
    }))
}

/// Adds an ACL. Requires ALTER on the cluster.
#[cfg_attr(test, utoipa::path(post, path = "/acls", request_body = Acl, responses((status = 204))))]
pub(super) async fn add_acl(caller: Changer, Body(acl): Body<Acl>) -> Result<StatusCode> {
    let fields = acl.fields()?;
    let add = |client: Client| async move { client.add_acls(&[fields]).await };
    caller.change(add).await.map(|()| StatusCode::NO_CONTENT)
}

/// Removes an ACL. Requires ALTER on the cluster.
#[cfg_attr(test, utoipa::path(delete, path = "/acls", params(Acl), responses((status = 204))))]
pub(super) async fn remove_acl(caller: Changer, Params(acl): Params<Acl>) -> Result<StatusCode> {
    let fields = acl.fields()?;
    match caller
        .change(|client| async move { client.remove_acls(&[fields]).await })
        .await?
    {
        0 => Err(ApiError::not_found(
            "there is no such ACL",
            "It may have been removed.",
        )),
        _ => Ok(StatusCode::NO_CONTENT),
    }
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct QuotaList {
    quotas: Vec<Quota>,
    page: Page,
    /// Quotas that have no effect.
    warnings: Vec<String>,
}

/// The limits of a user, a client id, a user and client id, or an address. An empty name denotes the default quota.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct Quota {
    user: Option<String>,
    client_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    ip: Option<String>,
    /// Bytes per second and node; null for no limit.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schema(value_type = Option<f64>))]
    producer_byte_rate: Option<Option<f64>>,
    /// Bytes per second and node; null for no limit.
    #[serde(default, deserialize_with = "present")]
    #[cfg_attr(test, schema(value_type = Option<f64>))]
    consumer_byte_rate: Option<Option<f64>>,
    /// Percent of one thread on each node; null for no limit.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<f64>))]
    request_percentage: Option<Option<f64>>,
    /// Created and deleted partitions per second and node; null for no limit.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<f64>))]
    controller_mutation_rate: Option<Option<f64>>,
    /// New connections of an address per second and node; null for no limit.
    #[serde(
        default,
        deserialize_with = "present",
        skip_serializing_if = "Option::is_none"
    )]
    #[cfg_attr(test, schema(value_type = Option<f64>))]
    connection_creation_rate: Option<Option<f64>>,
}

/// Tells null from a missing field.
fn present<'de, D: Deserializer<'de>>(field: D) -> Result<Option<Option<f64>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// Lists the quotas. Requires `DESCRIBE_CONFIGS` on the cluster.
#[cfg_attr(test, utoipa::path(get, path = "/quotas", params(ListQuery), responses((status = 200, body = QuotaList))))]
pub(super) async fn quotas(
    caller: Caller,
    Params(query): Params<ListQuery>,
) -> Result<Json<QuotaList>> {
    let quotas = caller
        .read(|client| async move { client.quotas().await })
        .await?;
    let rows = quotas.into_iter().map(|(mut target, values)| Quota {
        user: target.remove("user").map(Option::unwrap_or_default),
        client_id: target.remove("client-id").map(Option::unwrap_or_default),
        producer_byte_rate: values.get("producer_byte_rate").copied().map(Some),
        consumer_byte_rate: values.get("consumer_byte_rate").copied().map(Some),
        ip: target.remove("ip").map(Option::unwrap_or_default),
        request_percentage: values.get(REQUEST_PERCENTAGE).copied().map(Some),
        controller_mutation_rate: values.get(MUTATION_RATE).copied().map(Some),
        connection_creation_rate: values.get(CONNECTION_RATE).copied().map(Some),
    });
    let (quotas, page) = query.cut(rows, |it| {
        [
            it.user.as_deref().or(it.ip.as_deref()),
            it.client_id.as_deref(),
        ]
        .map(Option::unwrap_or_default)
    });
    let image = caller.node().image();
    let warnings = quota_warnings(image.security().quotas().map(|(entity, _)| entity));
    Ok(Json(QuotaList {
        quotas,
        page,
        warnings,
    }))
}

/// Like PATCH, except that an omitted byte rate is removed.
#[cfg_attr(test, utoipa::path(put, path = "/quotas", request_body = Quota, responses((status = 204))))]
pub(super) async fn set_quota(caller: Changer, Body(mut quota): Body<Quota>) -> Result<StatusCode> {
    quota.producer_byte_rate.get_or_insert_default();
    quota.consumer_byte_rate.get_or_insert_default();
    change_quota(caller, Body(quota)).await
}

/// Changes limits of a quota. Null removes a limit, and an omitted limit is unchanged. Requires `ALTER_CONFIGS` on the cluster.
#[cfg_attr(test, utoipa::path(patch, path = "/quotas", request_body = Quota, responses((status = 204))))]
pub(super) async fn change_quota(caller: Changer, Body(quota): Body<Quota>) -> Result<StatusCode> {
    let mut target = QuotaTarget::new();
    for (kind, name) in ENTITY_TYPES
        .into_iter()
        .zip([quota.user, quota.client_id, quota.ip])
    {
        if let Some(name) = name {
            check_name(kind, &name)?;
            target.insert(kind.to_owned(), Some(name).filter(|name| !name.is_empty()));
        }
    }
    let rates = [
        ("producer_byte_rate", quota.producer_byte_rate),
        ("consumer_byte_rate", quota.consumer_byte_rate),
        (REQUEST_PERCENTAGE, quota.request_percentage),
        (MUTATION_RATE, quota.controller_mutation_rate),
        (CONNECTION_RATE, quota.connection_creation_rate),
    ];
    let rates = BTreeMap::from_iter(
        rates
            .into_iter()
            .filter_map(|(key, rate)| Some((key.to_owned(), rate?))),
    );
    let set = |client: Client| async move { client.change_quotas(&target, &rates).await };
    caller.change(set).await.map(|()| StatusCode::NO_CONTENT)
}

#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
pub(super) struct DenialList {
    /// The newest first.
    denials: Vec<Denial>,
    page: Page,
    /// Nodes that did not respond.
    silent_nodes: Vec<i32>,
}

/// A kind of request that the ACLs denied.
#[derive(Serialize)]
#[cfg_attr(test, derive(utoipa::ToSchema))]
struct Denial {
    principal: String,
    host: String,
    operation: &'static str,
    resource_type: &'static str,
    name: String,
    count: Long,
    last_ms: Long,
    /// The DENY that matches the request, which no ALLOW overrides; null if an ALLOW is missing.
    denied_by: Option<String>,
}

/// Lists the requests that the ACLs denied, up to 1,000 kinds per node. Requires DESCRIBE on the cluster. A denial is listed only
/// if the user may describe its topic or group.
#[cfg_attr(test, utoipa::path(get, path = "/denials", params(ListQuery), responses((status = 200, body = DenialList))))]
pub(super) async fn denials(
    caller: Caller,
    Params(query): Params<ListQuery>,
) -> Result<Json<DenialList>> {
    caller.require(Operation::Describe, Resource::CLUSTER)?;
    let (mut denied, rules) = tokio::join!(caller.node().denials(), caller.node().deny_rules());
    let rules = BTreeMap::from_iter(rules);
    denied
        .kinds
        .sort_by_key(|(_, times)| std::cmp::Reverse(times.last_ms));
    denied.kinds.retain(|(denial, _)| {
        let (resource_type, name) = (denial.resource_type, denial.resource.as_str());
        caller.may(
            Operation::Describe,
            Resource {
                resource_type,
                name,
            },
        )
    });
    let rows = denied.kinds.into_iter().map(|(denial, times)| Denial {
        denied_by: rules.get(&denial).map(ToString::to_string),
        principal: denial.principal,
        host: denial.host,
        operation: denial.operation.name(),
        resource_type: denial.resource_type.name(),
        name: denial.resource,
        count: times.count.into(),
        last_ms: Long(times.last_ms),
    });
    let (denials, page) = query.cut(rows, |it| [&it.principal, &it.name]);
    Ok(Json(DenialList {
        denials,
        page,
        silent_nodes: denied.silent,
    }))
}
