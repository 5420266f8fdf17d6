//! Reads the settings of the resources of a source.

use std::collections::BTreeMap;

use dlog_client::ClientError;
use dlog_metadata::configs::ConfigSource;
use kafka_protocol::ResponseError;
use kafka_protocol::messages::describe_configs_request::DescribeConfigsResource;
use kafka_protocol::messages::{DescribeConfigsRequest, ListConfigResourcesRequest};
use kafka_protocol::protocol::StrBytes;

use super::source::SourceClient;

/// The most resources in one request.
const RESOURCES_AT_ONCE: usize = 100;

/// A type of resource, with Kafka's number.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Topic = 2,
    ClientMetrics = 16,
    Group = 32,
}

/// The place where the source has set a value.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SetOn {
    Resource,
    Server,
    Nothing,
}

/// The effective settings of a resource, by name.
pub(super) type SourceSettings = BTreeMap<String, (String, SetOn)>;

/// Returns the settings of each resource, or the reason why the source refuses them.
pub(super) async fn settings(
    source: &SourceClient,
    kind: Kind,
    names: &[String],
) -> Result<BTreeMap<String, Result<SourceSettings, String>>, ClientError> {
    let mut all = BTreeMap::new();
    for names in names.chunks(RESOURCES_AT_ONCE) {
        let resources = names.iter().map(|name| {
            DescribeConfigsResource::default()
                .with_resource_type(kind as i8)
                .with_resource_name(StrBytes::from_string(name.clone()))
                .with_configuration_keys(None)
        });
        let request = DescribeConfigsRequest::default().with_resources(resources.collect());
        for result in source.client.call(&request, 4).await?.results {
            let settings = result.configs.iter().filter_map(|it| {
                let value = it.value.as_ref()?.to_string();
                Some((it.name.to_string(), (value, set_on(it.config_source))))
            });
            let settings = match ResponseError::try_from_code(result.error_code) {
                None => {
                    let mut by_name = BTreeMap::new();
                    by_name.extend(settings);
                    Ok(by_name)
                }
                Some(
                    ResponseError::TopicAuthorizationFailed
                    | ResponseError::GroupAuthorizationFailed,
                ) => Err(
                    "the mirror lacks the DESCRIBE_CONFIGS permission on it at the source"
                        .to_owned(),
                ),
                Some(error) => Err(format!("the source does not describe it: {error}")),
            };
            all.insert(result.resource_name.to_string(), settings);
        }
    }
    Ok(all)
}

fn set_on(config_source: i8) -> SetOn {
    if [ConfigSource::Topic as i8, ConfigSource::Group as i8].contains(&config_source) {
        SetOn::Resource
    } else if config_source == ConfigSource::Default as i8 {
        SetOn::Nothing
    } else {
        SetOn::Server
    }
}

/// Returns the resources that have settings; `None` if the source is too old to list them, or refuses that.
pub(super) async fn configured(
    source: &SourceClient,
    kind: Kind,
) -> Result<Option<Vec<String>>, ClientError> {
    let (connection, request) = (
        source.client.any().await?,
        ListConfigResourcesRequest::default(),
    );
    let request = match connection.newest::<ListConfigResourcesRequest>() {
        Some(1..) => request.with_resource_types(vec![kind as i8]),
        Some(0) if kind == Kind::ClientMetrics => request,
        _ => return Ok(None),
    };
    let answer = connection.call(&request, 1).await?;
    let names = answer
        .config_resources
        .iter()
        .map(|it| it.resource_name.to_string());
    Ok((answer.error_code == 0).then(|| names.collect()))
}
