//! Generates `openapi.json` from the handlers. `cargo xtask docs` writes it, and a test checks that it is up to date.

use serde_json::{Value, json};
use utoipa::OpenApi;

use super::error::ApiError;
use super::{
    clients, decision, events, group, groups, history, mirrors, moves, nodes, overview, records,
    reset, security, session, settings, sign_on, timeline, topic, topic_changes, topics,
    transactions, trim, why,
};

#[derive(OpenApi)]
#[openapi(
    info(
        title = "DistributedLog",
        description = "The REST API of the console. 64-bit integers are strings. Every response includes the headers Dlog-Release, \
            Dlog-Page (a checksum of the web application) and Dlog-Time (the node's clock, Unix ms)."
    ),
    servers((url = "/api/v1")),
    paths(
        session::read, session::begin, session::end, overview::read,         nodes::list,
        moves::plan_removal,
        moves::remove,
        moves::keep,
        moves::list,
        moves::move_partition,
        moves::rebalance,
        mirrors::list,
        mirrors::pause,
        mirrors::plan_cutover,
        clients::list,
        clients::throttled,
        transactions::list,
        transactions::abort,
        settings::list,
        settings::change,
        history::traffic,
        history::latency,
        events::list,
        events::failover,

        topics::list, topic::read, topic::settings, clients::of_topic,
        timeline::read,
        trim::plan,
        trim::execute,
        topic_changes::create, topic_changes::alter, topic_changes::delete,
        records::query::query, records::download::download, records::download::decoded, records::produce::produce,
        records::lookup::lookup, records::redrive::plan, records::redrive::execute, records::redrive::backlog,
        groups::list,         group::read,
        group::delete,
        history::lag,
        why::read,
 reset::plan, reset::execute,
        security::users, security::set_password, security::remove_user,
        security::acls, security::add_acl, security::remove_acl,
        decision::check, sign_on::read, sign_on::begin, sign_on::finish, sign_on::renew,
        security::quotas, security::set_quota, security::change_quota, security::denials,
    ),
    components(schemas(ApiError, topics::TopicOrder, groups::GroupOrder, history::HistorySpan, records::download::Part))
)]
struct Description;

/// Gives each operation a unique id, and the answer that all errors have.
fn complete(operation: &mut Value) {
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let module = text(&operation["tags"][0]).replace("::", "_");
    operation["operationId"] = format!("{module}_{}", text(&operation["operationId"])).into();
    let error = json!({ "schema": { "$ref": "#/components/schemas/ApiError" } });
    operation["responses"]["default"] =
        json!({ "description": "An error.", "content": { "application/json": error } });
}

#[test]
fn the_description_is_up_to_date() {
    let mut description = serde_json::to_value(Description::openapi()).unwrap();
    let paths = description["paths"].as_object_mut().unwrap().values_mut();
    paths
        .flat_map(|path| path.as_object_mut().unwrap().values_mut())
        .for_each(complete);
    let text = format!("{description:#}\n");
    if std::env::var_os("WRITE_OPENAPI").is_some() {
        return std::fs::write(concat!(env!("CARGO_MANIFEST_DIR"), "/openapi.json"), text).unwrap();
    }
    assert!(
        text == super::OPENAPI,
        "openapi.json is not up to date: run cargo xtask docs"
    );
}
