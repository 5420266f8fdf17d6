//! CreateDelegationToken, RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken (keys 38 to 41, KIP-48).
//!
//! The server has no delegation tokens, and answers as a Kafka without `delegation.token.secret.key` does. It serves these APIs
//! because clients guess the release of a server from its list of APIs.

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_context::Context;
use dlog_security::Principal;
use dlog_security::acl::{Operation, Resource, ResourceType};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse, DescribeDelegationTokenRequest,
    DescribeDelegationTokenResponse, ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

/// The only type of principals.
const USER: &str = "User";

const DISABLED: ResponseError = ResponseError::DelegationTokenAuthDisabled;

/// Answers CreateDelegationToken.
pub async fn create(
    ctx: &Context,
    request: CreateDelegationTokenRequest,
) -> CreateDelegationTokenResponse {
    let principal = ctx.caller().principal().to_string();
    let requester = principal.split_once(':').unwrap_or((USER, &principal));
    let owner = match request.owner_principal_name.as_deref() {
        None | Some("") => requester,
        Some(name) => (
            request.owner_principal_type.as_deref().unwrap_or(USER),
            name,
        ),
    };
    let on = Resource {
        resource_type: ResourceType::User,
        name: owner.1,
    };
    let error = match refusal(ctx) {
        // The denial is not recorded, because no ACL would make the request succeed.
        DISABLED if owner != requester && !ctx.rights().sees(Operation::CreateTokens, on) => {
            ResponseError::DelegationTokenAuthorizationFailed
        }
        DISABLED
            if request
                .renewers
                .iter()
                .any(|one| &*one.principal_type != USER) =>
        {
            ResponseError::InvalidPrincipalType
        }
        error => error,
    };
    let time_ms = timestamp_ms(error);
    let response = CreateDelegationTokenResponse::default()
        .with_error_code(error.code())
        .with_principal_type(text(owner.0))
        .with_principal_name(text(owner.1))
        .with_issue_timestamp_ms(time_ms)
        .with_expiry_timestamp_ms(time_ms)
        .with_max_timestamp_ms(time_ms);
    // Earlier versions have no requester.
    if ctx.version < 3 {
        return response;
    }
    response
        .with_token_requester_principal_type(text(requester.0))
        .with_token_requester_principal_name(text(requester.1))
}

/// Answers RenewDelegationToken.
pub async fn renew(ctx: &Context, _: RenewDelegationTokenRequest) -> RenewDelegationTokenResponse {
    let error = refusal(ctx);
    RenewDelegationTokenResponse::default()
        .with_error_code(error.code())
        .with_expiry_timestamp_ms(timestamp_ms(error))
}

/// Answers ExpireDelegationToken.
pub async fn expire(
    ctx: &Context,
    _: ExpireDelegationTokenRequest,
) -> ExpireDelegationTokenResponse {
    let error = refusal(ctx);
    ExpireDelegationTokenResponse::default()
        .with_error_code(error.code())
        .with_expiry_timestamp_ms(timestamp_ms(error))
}

/// Answers DescribeDelegationToken.
pub async fn describe(
    ctx: &Context,
    _: DescribeDelegationTokenRequest,
) -> DescribeDelegationTokenResponse {
    DescribeDelegationTokenResponse::default().with_error_code(refusal(ctx).code())
}

/// The error of all four requests. Only a client with a login learns that tokens are disabled.
fn refusal(ctx: &Context) -> ResponseError {
    ctx.open();
    match ctx.caller().principal() {
        Principal::User(_) => DISABLED,
        _ => ResponseError::DelegationTokenRequestNotAllowed,
    }
}

/// The timestamps that Kafka sends with an error.
fn timestamp_ms(error: ResponseError) -> i64 {
    if error == DISABLED { 0 } else { -1 }
}
