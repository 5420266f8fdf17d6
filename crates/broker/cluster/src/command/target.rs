//! Binds an operator's command to the data directory of the node that it names.
//!
//! A new node can get the id of a removed one. A broker keeps retrying a command after its client has given up, and the network
//! can delay an attempt. Such a command must not remove or demote the new node.

use dlog_metadata::MetadataImage;
use kafka_protocol::ResponseError;
use uuid::Uuid;

use super::{Command, TopicError};

impl Command {
    /// The node that the command acts on, and the directory id to which the command is bound.
    pub(crate) fn target(&self) -> Option<(i32, Option<Uuid>)> {
        match *self {
            Self::Leave {
                node, directory_id, ..
            }
            | Self::Demote {
                node, directory_id, ..
            }
            | Self::RollBackRemoval { node, directory_id }
            | Self::Unregister { node, directory_id } => Some((node, directory_id)),
            _ => None,
        }
    }

    /// Binds the command to the node's current directory id, or to the nil id if the node is not registered.
    pub(crate) fn bind_target(&mut self, image: &MetadataImage) {
        if let Self::Leave {
            node, directory_id, ..
        }
        | Self::Demote {
            node, directory_id, ..
        }
        | Self::RollBackRemoval { node, directory_id }
        | Self::Unregister { node, directory_id } = self
        {
            directory_id.get_or_insert(registered_directory(image, *node).unwrap_or_default());
        }
    }

    /// Refuses a command whose node has registered with another data directory. Commands of 0.3.0 and earlier are not bound.
    pub(super) fn check_target(&self, image: &MetadataImage) -> Result<(), TopicError> {
        if let Some((node, Some(bound))) = self.target()
            && registered_directory(image, node).is_some_and(|current| current != bound)
        {
            let message = format!(
                "node {node} has just joined with a new data directory: check `dlog cluster status`, and repeat the command if it applies to the new node"
            );
            return Err(TopicError::new(ResponseError::InvalidRequest, message));
        }
        Ok(())
    }
}

fn registered_directory(image: &MetadataImage, node: i32) -> Option<Uuid> {
    image.broker(node)?.directory_id
}

#[cfg(test)]
mod tests {
    use dlog_broker_testing::{apply, registered};
    use dlog_metadata::MetadataRecord;

    use super::super::tests::carry_out;
    use super::*;

    fn image_with(directory: Option<u128>) -> MetadataImage {
        let (mut image, mut record) = (MetadataImage::default(), registered(3, None));
        if let (MetadataRecord::BrokerRegistered { directory_id, .. }, Some(id)) =
            (&mut record, directory)
        {
            *directory_id = Some(Uuid::from_u128(id));
            apply(&mut image, [record]);
        }
        image
    }

    #[test]
    fn a_late_command_does_not_affect_a_new_node_with_the_same_id() {
        for released in [
            r#"{"leave":{"node":3,"is_leaving":true}}"#,
            r#"{"demote":{"node":3,"is_demoted":true}}"#,
            r#"{"roll_back_removal":{"node":3}}"#,
            r#"{"unregister":{"node":3}}"#,
        ] {
            let unbound: Command = serde_json::from_str(released).unwrap();
            carry_out(&mut image_with(Some(2)), &unbound).unwrap();
            for (when_received, when_decided, expected) in [
                (Some(1), Some(1), None),
                (Some(1), Some(2), Some(ResponseError::InvalidRequest)),
                (None, Some(2), Some(ResponseError::InvalidRequest)),
                (Some(1), None, Some(ResponseError::BrokerIdNotRegistered)),
            ] {
                let mut command = unbound.clone();
                command.bind_target(&image_with(when_received));
                let result = carry_out(&mut image_with(when_decided), &command);
                assert_eq!(result.err().map(|it| it.code), expected, "{command:?}");
            }
        }
    }
}
