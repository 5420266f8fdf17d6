//! Small requests of streams groups, whose APIs `kafka-protocol` lacks. Each text has fewer than 127 bytes, so that its length
//! takes one byte.

use anyhow::{Result, ensure};
use kafka_protocol::messages::ApiKey;

use crate::wire::{Connection, frame_of};

/// The key of StreamsGroupHeartbeat.
pub const HEARTBEAT: i16 = 88;
/// The key of StreamsGroupDescribe.
pub const DESCRIBE: i16 = 89;
/// The key of StreamsGroupTopologyDescriptionUpdate.
pub const DESCRIPTION_UPDATE: i16 = 93;

const NULL: u8 = 0;
const NULL_STRUCT: u8 = 0xff;
const EMPTY: u8 = 1;
/// The end of a struct without tagged fields.
const END: u8 = 0;

fn text(text: &str) -> Vec<u8> {
    [&[text.len() as u8 + 1], text.as_bytes()].concat()
}

fn texts(all: &[&str]) -> Vec<u8> {
    let elements = all.iter().flat_map(|it| text(it));
    [all.len() as u8 + 1].into_iter().chain(elements).collect()
}

/// The body of a heartbeat. With `sources` it has a topology that reads these topics.
pub fn heartbeat(group: &str, member: &str, epoch: i32, sources: Option<&[&str]>) -> Vec<u8> {
    let topology = sources.map_or(vec![NULL_STRUCT], |sources| {
        // Present, epoch 0, one subtopology.
        let begin = vec![1, 0, 0, 0, 0, 2];
        [
            begin,
            text("0"),
            texts(sources),
            vec![EMPTY; 5],
            vec![END; 2],
        ]
        .concat()
    });
    let parts: [&[u8]; 9] = [
        &text(group),
        &text(member),
        &epoch.to_be_bytes(),
        // The epoch of the endpoints, the instance and the rack.
        &[0, 0, 0, 0, NULL, NULL],
        &60_000_i32.to_be_bytes(),
        &topology,
        // The tasks.
        &[EMPTY; 3],
        &text("process"),
        // The endpoint, the tags, the offsets and the shutdown.
        &[NULL_STRUCT, EMPTY, NULL, NULL, 0, END],
    ];
    parts.concat()
}

/// The body of a request for descriptions.
pub fn describe(groups: &[&str], version: i16) -> Vec<u8> {
    let flags = vec![0; if version == 0 { 1 } else { 2 }];
    [texts(groups), flags, vec![END]].concat()
}

/// The body of a request that stores an empty description.
pub fn description_update(group: &str, member: &str) -> Vec<u8> {
    [
        text(group),
        text(member),
        vec![0, 0, 0, 0, EMPTY, EMPTY, END, END],
    ]
    .concat()
}

/// Creates a streams group without members that reads a topic.
///
/// # Errors
/// When the connection fails, or a heartbeat is refused.
pub fn create_group(connection: &mut Connection, group: &str, topic: &str) -> Result<()> {
    for (epoch, sources) in [(0, Some(&[topic][..])), (-1, None)] {
        let body = heartbeat(group, "member", epoch, sources);
        let mut frame = frame_of(ApiKey::ConsumerGroupHeartbeat, 0, 0, &body)?;
        frame[4..6].copy_from_slice(&HEARTBEAT.to_be_bytes());
        connection.write_raw(&frame)?;
        // The error code follows the header and the throttle time.
        let answer = connection.read_frame()?.unwrap_or_default();
        ensure!(
            answer.get(9..11) == Some(&[0, 0]),
            "a heartbeat was refused: {answer:?}"
        );
    }
    Ok(())
}
