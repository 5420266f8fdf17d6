//! The error codes of answers, and where they stand.
//!
//! One function reads the answers of all APIs: it takes the fields from the decoded answer's `Debug` text. So no API needs code of
//! its own, and no error code is overlooked.

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use kafka_protocol::messages::{ResponseHeader, ResponseKind};
use kafka_protocol::protocol::Decodable;

use super::table::Row;
use super::{newer, streams};

/// An error code and its place: the names of the fields that lead to it, with dots between them.
pub type Code = (String, i16);

/// Reads an answer, given without its length prefix.
///
/// # Errors
/// When it cannot be decoded.
pub fn codes(row: &Row, version: i16, mut frame: Bytes) -> Result<Vec<Code>> {
    let api = row.api;
    ResponseHeader::decode(&mut frame, api.response_header_version(version))?;
    let of_streams = streams::layout(row.key(), version);
    let codes = match of_streams.as_deref().or(newer::layout(api, version)) {
        Some(layout) => newer::codes(layout, &mut frame)?,
        None => {
            let known = version.min(api.valid_versions().max);
            codes_in(&format!(
                "{:?}",
                ResponseKind::decode(api, &mut frame, known)?
            ))?
        }
    };
    ensure!(
        frame.is_empty(),
        "{} bytes behind the answer to {api:?} {version}",
        frame.len()
    );
    Ok(codes)
}

/// The fields of a `Debug` text whose names end with `error_code`.
fn codes_in(text: &str) -> Result<Vec<Code>> {
    // Quoted texts may contain brackets. Every second part is outside of quotes.
    let text = text.replace("\\\\", "").replace("\\\"", "");
    let text: String = text.split('"').step_by(2).collect();
    let (mut path, mut codes) = (Vec::new(), Vec::new());
    for part in text.split_inclusive(['{', '[', '(', '}', ']', ')', ',']) {
        let end = part.chars().next_back().context("no part is empty")?;
        let (name, value) = part.split_once(':').unwrap_or_default();
        let name = name.trim();
        if name.ends_with("error_code") {
            let value = value.trim_end_matches(end).trim().parse()?;
            codes.push((place(&path, name), value));
        }
        match end {
            '{' | '[' | '(' => path.push(name),
            '}' | ']' | ')' => drop(path.pop()),
            _ => {}
        }
    }
    Ok(codes)
}

/// The place of a field.
pub(super) fn place(path: &[&str], name: &str) -> String {
    let names = path.iter().filter(|name| !name.is_empty());
    let names: Vec<&str> = names.copied().chain([name]).collect();
    names.join(".")
}

#[cfg(test)]
mod tests {
    use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
    use kafka_protocol::messages::{FetchResponse, TopicName};

    use super::*;

    #[test]
    fn codes_come_with_their_places() {
        let partition = |code| {
            PartitionData::default()
                .with_error_code(code)
                .with_records(Some(Bytes::from_static(b"\"}\\")))
        };
        let topic = FetchableTopicResponse::default()
            .with_topic(TopicName("a\"] error_code: 5,".to_owned().into()))
            .with_partitions(vec![partition(29), partition(0)]);
        let response = FetchResponse::default()
            .with_error_code(7)
            .with_responses(vec![topic]);
        let codes = codes_in(&format!("{:?}", ResponseKind::Fetch(response))).unwrap();
        let expected = [
            ("error_code", 7),
            ("responses.partitions.error_code", 29),
            ("responses.partitions.error_code", 0),
        ];
        assert_eq!(
            codes,
            expected.map(|(place, code)| (place.to_owned(), code))
        );
    }
}
