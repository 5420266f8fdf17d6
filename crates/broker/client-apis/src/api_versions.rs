//! ApiVersions (key 18): lists the APIs and versions that the server answers, and the levels of its features.

use dlog_broker_context::reply::{Outcome, Reply};
use dlog_broker_context::{Context, served};
use dlog_broker_node::features::FEATURES;
use dlog_protocol::newer::{self, ExpectedNode, ExtraApi, UnregisterController};
use dlog_protocol::{ProtocolError, RawRequest, Served, encode_response};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::api_versions_response::{
    ApiVersion, FinalizedFeatureKey, SupportedFeatureKey,
};
use kafka_protocol::messages::{ApiKey, ApiVersionsRequest, ApiVersionsResponse};
use kafka_protocol::protocol::StrBytes;

/// From this version on, clients send the cluster id and node id that they expect (KIP-1242).
const EXPECTED_IDS: i16 = 5;

/// Kafka's error for a client that reached another cluster or node than it expected. The client then starts
/// again from its bootstrap servers.
const REBOOTSTRAP_REQUIRED: i16 = 129;

/// Kafka still announces Produce from version 0 on (KAFKA-18659), although it serves none before 3:
/// librdkafka before 2.9 would not compress otherwise.
const ANNOUNCED_PRODUCE: i16 = 0;

/// Answers ApiVersions.
///
/// # Errors
/// [`ProtocolError`] for a malformed request.
pub async fn handle(ctx: &Context, raw: &RawRequest) -> Result<Outcome, ProtocolError> {
    ctx.open();
    let (request, believed) = if raw.version >= EXPECTED_IDS {
        newer::api_versions_request(raw).map(|(request, believed)| (request, Some(believed)))?
    } else {
        (raw.decode()?, None)
    };
    let response = answer(ctx, &request, believed.as_ref());
    Ok(raw.reply(&response)?.into())
}

fn answer(
    ctx: &Context,
    request: &ApiVersionsRequest,
    believed: Option<&ExpectedNode>,
) -> ApiVersionsResponse {
    if let Some(code) = believed.and_then(|believed| unexpected_ids(ctx, believed)) {
        return ApiVersionsResponse::default().with_error_code(code);
    }
    let expected = request.unknown_tagged_fields.get(&dlog_client::CLUSTER_TAG);
    if expected.is_some_and(|id| id != ctx.state.identity.cluster_id.as_bytes()) {
        return refusal(ResponseError::InconsistentClusterId, ctx.version);
    }
    if ctx.version >= 3 {
        let (name, version) = (
            &request.client_software_name,
            &request.client_software_version,
        );
        if !is_software_word(name) || !is_software_word(version) {
            return refusal(ResponseError::InvalidRequest, ctx.version);
        }
        // They are kept for each connection, also before its login.
        let short = |word: &str| word.chars().take(200).collect::<String>();
        let software = (short(name), short(version));
        tracing::debug!(connection = ctx.connection.id, name = %software.0, version = %software.1, "client software");
        // A client may send ApiVersions again. Keep the first name.
        let _ = ctx.connection.software.set(software);
    }
    response(ctx.version)
}

/// The answer to a request whose version is not served. It has version 0 and lists the versions of
/// ApiVersions that are served (KIP-511).
///
/// # Errors
/// [`ProtocolError::Encoding`].
pub fn unsupported(correlation_id: i32) -> Result<Reply, ProtocolError> {
    let response = refusal(ResponseError::UnsupportedVersion, 0);
    encode_response(ApiKey::ApiVersions, 0, correlation_id, &response).map(Reply::bytes)
}

/// The error if the client expected another cluster or node. It must send both ids or neither.
fn unexpected_ids(ctx: &Context, believed: &ExpectedNode) -> Option<i16> {
    match (&believed.cluster_id, believed.node_id) {
        (None, -1) => None,
        (None, _) | (Some(_), -1) => Some(ResponseError::InvalidRequest.code()),
        (Some(cluster), node) => {
            let is_here =
                **cluster == *ctx.state.identity.cluster_id && node == ctx.state.node_id();
            (!is_here).then_some(REBOOTSTRAP_REQUIRED)
        }
    }
}

fn refusal(error: ResponseError, version: i16) -> ApiVersionsResponse {
    let own = served::find(ApiKey::ApiVersions).map(api_version);
    ApiVersionsResponse::default()
        .with_error_code(error.code())
        .with_api_keys(if version == 0 {
            own.into_iter().collect()
        } else {
            Vec::new()
        })
}

fn api_version(served: &Served) -> ApiVersion {
    ApiVersion::default()
        .with_api_key(served.api as i16)
        .with_min_version(if served.api == ApiKey::Produce {
            ANNOUNCED_PRODUCE
        } else {
            served.min
        })
        .with_max_version(served.max)
}

fn response(version: i16) -> ApiVersionsResponse {
    let without_codec = |key, max| {
        ApiVersion::default()
            .with_api_key(key)
            .with_max_version(max)
    };
    let apis = served::SERVED.iter().map(api_version);
    let apis = apis.chain(ExtraApi::ALL.map(|api| without_codec(api.key, api.max)));
    let apis = apis.chain([without_codec(
        UnregisterController::KEY,
        UnregisterController::VERSION,
    )]);
    let mut apis: Vec<ApiVersion> = apis.collect();
    apis.sort_unstable_by_key(|api| api.api_key);
    let mut response = ApiVersionsResponse::default().with_api_keys(apis);
    if version >= 3 {
        response.finalized_features_epoch = 0;
        for feature in FEATURES {
            let name = StrBytes::from_static_str(feature.name);
            // Before version 4 a lowest level of 0 must not be sent (KIP-1022).
            let min = if version < 4 {
                feature.min.max(1)
            } else {
                feature.min
            };
            response.supported_features.push(
                SupportedFeatureKey::default()
                    .with_name(name.clone())
                    .with_min_version(min)
                    .with_max_version(feature.max),
            );
            if feature.level > 0 {
                response.finalized_features.push(
                    FinalizedFeatureKey::default()
                        .with_name(name)
                        .with_min_version_level(feature.level)
                        .with_max_version_level(feature.level),
                );
            }
        }
    }
    response
}

/// `[a-zA-Z0-9](?:[a-zA-Z0-9\-.]*[a-zA-Z0-9])?` of KIP-511.
fn is_software_word(word: &str) -> bool {
    let bytes = word.as_bytes();
    let ends = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    ends(bytes.first())
        && ends(bytes.last())
        && bytes
            .iter()
            .all(|b| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.'))
}
