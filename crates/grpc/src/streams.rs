//! The parts that subscriptions and queue workers share.

use std::time::Duration;

use tonic::{Status, Streaming};

use crate::status::{invalid, unreadable};

/// The server sends a heartbeat after this time without another message.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(5);
/// Limit of responses that wait for a client that does not read.
pub const MAX_QUEUED_RESPONSES: usize = 4;
/// Time limit for the first message of a stream.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Limit of topic names in one stream.
const MAX_TOPICS: usize = 1000;

/// Reads the first message of a stream. `start_of` returns its content if it is a start message.
pub async fn read_start<Message, Start>(
    requests: &mut Streaming<Message>,
    start_of: impl FnOnce(Message) -> Option<Start>,
) -> Result<Start, Status> {
    let first = tokio::time::timeout(START_TIMEOUT, requests.message()).await;
    let first = first.unwrap_or(Ok(None)).map_err(unreadable)?;
    let start = first.and_then(start_of);
    start.ok_or_else(|| invalid("the first message must be start"))
}

pub fn check_topics(topics: &[String]) -> Result<(), Status> {
    if topics.is_empty() || topics.len() > MAX_TOPICS {
        return Err(invalid(&format!(
            "topics must have 1 to {MAX_TOPICS} names"
        )));
    }
    Ok(())
}
