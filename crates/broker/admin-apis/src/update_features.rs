//! UpdateFeatures (key 57, KIP-584). Feature levels are fixed by the program. An upgrade to the current level or a lower one
//! succeeds, because the server is there already. Any other change is refused.

use dlog_broker_client_apis::message_parts::text;
use dlog_broker_cluster::audit::Subject;
use dlog_broker_context::Context;
use dlog_broker_node::features::feature;
use dlog_security::acl::{Operation, Resource};
use kafka_protocol::ResponseError;
use kafka_protocol::messages::update_features_request::FeatureUpdateKey;
use kafka_protocol::messages::update_features_response::UpdatableFeatureResult;
use kafka_protocol::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};

/// One error is for the whole request from this version on.
const WHOLE: i16 = 2;

/// Kafka's `FeatureUpdate.UpgradeType.UPGRADE`.
const UPGRADE: i8 = 1;

/// The feature that stands for a release as a whole.
const RELEASE: &str = "metadata.version";

/// Features of Kafka 4.4 that this server lacks: the name, the lowest level that is missing, and the reason.
static MISSING: &[(&str, i16, &str)] = &[
    (
        "eligible.leader.replicas.version",
        1,
        "the in-sync replicas of a partition never become fewer than min.insync.replicas",
    ),
    (
        "kraft.version",
        1,
        "nodes join and leave the quorum by themselves",
    ),
];

/// Answers UpdateFeatures.
pub async fn handle(ctx: &Context, request: UpdateFeaturesRequest) -> UpdateFeaturesResponse {
    let response = UpdateFeaturesResponse::default();
    if let Err(denied) = ctx.rights().check(Operation::Alter, Resource::CLUSTER) {
        return response
            .with_error_code(denied.code.code())
            .with_error_message(Some(text(denied.message)));
    }
    let node = ctx.state.node_id();
    let updates = &request.feature_updates;
    // `kafka-features upgrade --release-version` names all features of the release.
    let is_release = updates
        .iter()
        .any(|update| &*update.feature == RELEASE && check_update(node, update).is_ok());
    let judged: Vec<_> = updates
        .iter()
        .map(|update| match why_missing(update).filter(|_| is_release) {
            Some(why) => {
                tracing::info!(event = "feature_missing", feature = %update.feature, level = update.max_version_level, why, "a requested Kafka feature is not supported and stays disabled");
                (update, Ok(()))
            }
            None => (update, check_update(node, update)),
        })
        .collect();
    let accepted = judged.iter().filter(|(_, judged)| judged.is_ok());
    let is_refused = ctx.version >= WHOLE && accepted.clone().count() < judged.len();
    if !request.validate_only && !is_refused {
        for (update, _) in accepted {
            let (name, level) = (&update.feature, update.max_version_level);
            ctx.audit(
                Subject::Cluster,
                &format!("asked for level {level} of the feature {name}"),
                0,
            );
        }
    }
    let response = response.with_error_message(None);
    if ctx.version >= WHOLE {
        return match judged.iter().find_map(|(_, judged)| judged.as_ref().err()) {
            None => response,
            Some(reason) => response
                .with_error_code(ResponseError::InvalidUpdateVersion.code())
                .with_error_message(Some(text(format!(
                    "The update failed for all features since the following feature had an error: {reason}"
                )))),
        };
    }
    let results = judged.into_iter().map(|(update, judged)| {
        let answer = UpdatableFeatureResult::default().with_feature(update.feature.clone());
        match judged {
            Ok(()) => answer.with_error_message(None),
            Err(reason) => answer
                .with_error_code(ResponseError::InvalidUpdateVersion.code())
                .with_error_message(Some(text(reason))),
        }
    });
    response.with_results(results.collect())
}

/// Why this server lacks a level of a feature that Kafka 4.4 has.
fn why_missing(update: &FeatureUpdateKey) -> Option<&'static str> {
    let mut missing = MISSING.iter();
    let (_, _, why) = missing
        .find(|(name, level, _)| *name == &*update.feature && *level == update.max_version_level)?;
    Some(why)
}

fn check_update(node: i32, update: &FeatureUpdateKey) -> Result<(), String> {
    let (name, wanted) = (&*update.feature, update.max_version_level);
    let invalid = |reason: String| {
        Err(format!(
            "Invalid update version {wanted} for feature {name}. {reason}"
        ))
    };
    match feature(name) {
        None => invalid(format!(
            "Local controller {node} does not support this feature."
        )),
        Some(known) if !(known.min..=known.max).contains(&wanted) => invalid(format!(
            "Local controller {node} only supports versions {}-{}",
            known.min, known.max
        )),
        Some(known) if wanted < known.level && update.upgrade_type == UPGRADE => Ok(()),
        Some(known) if known.level != wanted => invalid(format!(
            "This server runs at level {} and cannot change it.",
            known.level
        )),
        Some(_) => Ok(()),
    }
}
