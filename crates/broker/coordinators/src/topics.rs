//! Creates, grows, deletes and configures topics: first durably in the metadata, then in the logs.
//!
//! [`dlog_broker_cluster::plan`] decides, on the node of the active controller; [`reconcile`] opens and closes the partitions that
//! a node hosts. When one of these functions returns, both are done on this node. A change of one topic does not wait for changes
//! of others.

use std::sync::Arc;

use dlog_broker_cluster::{Answer, Command};
use dlog_broker_hosting::reconcile;
use dlog_broker_node::partitions::{case, check_descriptors};
use dlog_broker_node::settings::Reloaded;
use dlog_metadata::configs::broker::UpkeepValues;
use dlog_metadata::configs::{self, ConfigDef, Served, StaticConfigs};
use dlog_metadata::{ConfigResource, MetadataImage, TopicImage};
use kafka_protocol::ResponseError;
use uuid::Uuid;

use crate::internal_topics;
use crate::state::CoordinatorState;
pub use dlog_broker_cluster::plan::{NewTopic, TopicError, check_name};

/// Characters of a setting's new value that are logged.
const MAX_LOGGED_VALUE: usize = 200;

impl CoordinatorState {
    /// Creates a topic, or with `validate_only` returns the topic that would be created.
    ///
    /// # Errors
    /// If the request is invalid, or the metadata cannot be changed.
    pub async fn create_topic(
        self: &Arc<Self>,
        new: &NewTopic,
        validate_only: bool,
    ) -> Result<Arc<TopicImage>, TopicError> {
        let new = internal_topics::completed(self, new).into_owned();
        let id = self.random.uuid();
        let image = self
            .remote
            .image_for_topic(&new.configs, validate_only)
            .await?;
        if self.env.disk.ignores_case(&self.config.data_dir) {
            case::check_new_name(&image, &new.name)
                .map_err(|reason| TopicError::new(ResponseError::InvalidTopicException, reason))?;
        }
        if validate_only {
            let mut image = MetadataImage::clone(&image);
            for record in self.cluster.planner(&image).create(&new, id)? {
                image.apply(&record)?;
            }
            return created(&image, id);
        }
        check_descriptors(&self.env, &self.config.data_dir).map_err(|error| {
            TopicError::new(ResponseError::KafkaStorageError, error.to_string())
        })?;
        let create = Command::CreateTopic { ids: vec![id], new };
        let id = match self.cluster.submit(create).await? {
            Answer::Created(id) => id,
            _ => id,
        };
        reconcile::now(self, id).await;
        let topic = created(&self.image(), id)?;
        tracing::info!(event = "topic_created", topic = %topic.name, partitions = topic.partitions.len(), "topic created");
        Ok(topic)
    }

    /// Grows a topic to `total` partitions. `assignments` are the replicas of the added ones.
    ///
    /// # Errors
    /// If the request is invalid, or the metadata cannot be changed.
    pub async fn add_partitions(
        self: &Arc<Self>,
        name: &str,
        total: i32,
        assignments: Option<Vec<Vec<i32>>>,
        validate_only: bool,
    ) -> Result<(), TopicError> {
        if validate_only {
            let image = self.image();
            let planned = self
                .cluster
                .planner(&image)
                .grow(name, total, assignments.as_deref());
            return planned.map(|_| ());
        }
        let command = Command::AddPartitions {
            topic: name.to_owned(),
            total,
            assignments,
        };
        self.cluster.submit(command).await?;
        if let Some(id) = self.image().topic(name).map(|topic| topic.id) {
            reconcile::now(self, id).await;
            tracing::info!(
                event = "partitions_added",
                topic = name,
                partitions = total,
                "partitions added"
            );
        }
        Ok(())
    }

    /// Deletes a topic with all its records. When this returns, the name is free.
    ///
    /// # Errors
    /// `UNKNOWN_TOPIC_ID`, or if the metadata cannot be changed.
    pub async fn delete_topic(self: &Arc<Self>, id: Uuid) -> Result<(), TopicError> {
        self.cluster.submit(Command::DeleteTopic { id }).await?;
        reconcile::now(self, id).await;
        Ok(())
    }

    /// Sets (`Some`) and removes (`None`) settings of a topic or broker, all or none. They take effect at once.
    ///
    /// # Errors
    /// If the request is invalid, or the metadata cannot be changed.
    pub async fn change_configs(
        self: &Arc<Self>,
        resource: &ConfigResource,
        changes: &[(String, Option<String>)],
        validate_only: bool,
    ) -> Result<(), TopicError> {
        let node = self.node_id();
        let image = self
            .remote
            .image_for_changes(resource, changes, validate_only)
            .await?;
        let mut changes = changes.to_vec();
        changes.retain(|(name, value)| !self.is_in_force(&image, resource, name, value.as_deref()));
        self.check_cleaner_threads(&image, resource, &changes)?;
        if validate_only {
            let planned = self
                .cluster
                .planner(&image)
                .configure(node, resource, &changes);
            return planned.map(|_| ());
        }
        let command = Command::Configure {
            node,
            resource: resource.clone(),
            changes: changes.clone(),
        };
        self.cluster.submit(command).await?;
        let set = image.configs(resource);
        for (setting, value) in &changes {
            if set.and_then(|set| set.get(setting)) != value.as_ref() {
                log_change(resource, setting, value.as_deref());
            }
        }
        match resource {
            ConfigResource::Topic(name) => {
                if let Some(id) = self.image().topic(name).map(|topic| topic.id) {
                    reconcile::now(self, id).await;
                }
            }
            ConfigResource::Broker(_) | ConfigResource::Group(_) => {
                reconcile::settings_now(self).await;
            }
            // Looked up whenever they are needed.
            ConfigResource::ClientMetrics(_) => {}
        }
        Ok(())
    }

    /// Refuses less than half and more than double of the threads that compact now, as Kafka does. Each node knows only its own
    /// number, so this is not checked where the metadata are changed.
    fn check_cleaner_threads(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        changes: &[(String, Option<String>)],
    ) -> Result<(), TopicError> {
        let name = UpkeepValues::log_cleaner_threads.name;
        let asked = changes.iter().find(|(changed, _)| changed == name);
        let asked = asked.and_then(|(_, value)| value.as_ref()?.trim().parse::<u16>().ok());
        let (Some(asked), ConfigResource::Broker(node)) = (asked, resource) else {
            return Ok(());
        };
        let own = image.configs(&ConfigResource::Broker(Some(self.node_id())));
        if node.is_none() && own.is_some_and(|own| own.contains_key(name)) {
            // The default of all nodes changes nothing on this one.
            return Ok(());
        }
        let current = self.settings().upkeep.log_cleaner_threads;
        // A server that was started without any can get one.
        let allowed = current / 2..=current.saturating_mul(2).max(1);
        if allowed.contains(&asked) {
            return Ok(());
        }
        Err(TopicError::new(
            ResponseError::InvalidRequest,
            format!(
                "Invalid value {asked} for configuration {name}: Value must be from half to double the current value {current}"
            ),
        ))
    }

    /// Whether a broker setting that has another name here is set to the value that this node runs with. Tools repeat such
    /// values; there is no change to store.
    fn is_in_force(
        &self,
        image: &MetadataImage,
        resource: &ConfigResource,
        name: &str,
        value: Option<&str>,
    ) -> bool {
        let (node, Some(value)) = (self.node_id(), value) else {
            return false;
        };
        let of_this_node = *resource == ConfigResource::Broker(Some(node));
        let def = configs::find(resource, name).filter(|def| {
            of_this_node && def.update.is_dynamic() && matches!(def.served, Served::Renamed(_))
        });
        def.is_some_and(|def| {
            let now = configs::resolve_broker(def, image, Some(node), &self.settings().given);
            now.value() == Some(&def.canonical(value))
        })
    }

    /// Applies settings that were read again; see `Broker::reload`.
    pub fn give_settings(self: &Arc<Self>, given: &StaticConfigs) -> Reloaded {
        let reloaded = self.current_settings.give(|| self.image(), given);
        reconcile::settings_of_logs(self);
        reloaded
    }
}

/// Logs a new or removed value of a setting. Warns if the setting has no effect.
fn log_change(resource: &ConfigResource, setting: &str, value: Option<&str>) {
    let def = configs::find(resource, setting);
    let shown = match value {
        Some(_) if def.is_some_and(ConfigDef::is_sensitive) => "hidden",
        Some(value) => value,
        None => "default",
    };
    let shown: String = shown.chars().take(MAX_LOGGED_VALUE).collect();
    tracing::info!(event = "setting_changed", of = ?resource, setting, value = shown, "a setting changed");
    if let (Some(Served::No(why)), Some(_)) = (def.map(|def| def.served), value) {
        tracing::warn!(
            event = "settings_not_applied",
            setting,
            why,
            "a setting has no effect in this server"
        );
    }
}

fn created(image: &MetadataImage, id: Uuid) -> Result<Arc<TopicImage>, TopicError> {
    image.topic_by_id(id).cloned().ok_or_else(|| {
        TopicError::new(
            ResponseError::UnknownServerError,
            "the created topic is missing",
        )
    })
}
