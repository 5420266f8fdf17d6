//! The position of a record's message in its schema.
//!
//! A record begins with a count, and one index for each level of nesting. All are zigzag varints. The count 0 stands for the first
//! message of the file.

use super::pool::{Form, MAIN_FILE, MessageId, Pool};
use super::wire::{Reader, Writer, unzigzag, zigzag};
use crate::limits::MAX_DEPTH;

/// Reads the indexes, and returns their message.
pub(super) fn read(pool: &Pool, reader: &mut Reader<'_>) -> Result<MessageId, String> {
    let count = count(reader)?;
    let mut next_index = || match count {
        0 => Ok(0),
        _ => reader.varint().map(unzigzag),
    };
    let mut id = message_at(pool, &pool.files[MAIN_FILE].nested.messages, next_index()?)?;
    for _ in 1..count {
        id = message_at(pool, &pool.messages[id].nested.messages, next_index()?)?;
    }
    Ok(id)
}

/// Reads the indexes without a schema.
pub(super) fn skip(reader: &mut Reader<'_>) -> Result<(), String> {
    (0..count(reader)?).try_for_each(|_| reader.varint().map(drop))
}

fn count(reader: &mut Reader<'_>) -> Result<i64, String> {
    let count = unzigzag(reader.varint()?);
    match (0..=MAX_DEPTH as i64).contains(&count) {
        true => Ok(count),
        false => Err(format!("their count {count} is not from 0 to {MAX_DEPTH}")),
    }
}

/// Returns the message at an index. Descriptors count the entries of maps, but Confluent's Java client sometimes does not. No record
/// is an entry of a map, so an index that names one was counted without them.
fn message_at(pool: &Pool, messages: &[MessageId], index: i64) -> Result<MessageId, String> {
    let is_no_entry = |&&id: &&MessageId| pool.messages[id].form != Form::MapEntry;
    let position = usize::try_from(index).unwrap_or(usize::MAX);
    let found = (messages.get(position).filter(is_no_entry))
        .or_else(|| messages.iter().filter(is_no_entry).nth(position));
    (found.copied()).ok_or_else(|| format!("the schema has no message at the index {index}"))
}

/// Writes the indexes of a message of the main file.
pub(super) fn write(pool: &Pool, id: MessageId) -> Writer {
    let parent_of = |&id: &MessageId| pool.messages[id].place.parent;
    let index_of = |id| {
        let nested = match parent_of(&id) {
            Some(parent) => &pool.messages[parent].nested,
            None => &pool.files[MAIN_FILE].nested,
        };
        nested.messages.partition_point(|&other| other < id)
    };
    let mut indexes: Vec<_> = std::iter::successors(Some(id), parent_of)
        .map(index_of)
        .collect();
    if indexes == [0] {
        indexes.clear();
    }
    indexes.push(indexes.len());
    let mut out = Writer::default();
    for &number in indexes.iter().rev() {
        out.varint(zigzag(number as i64));
    }
    out
}
