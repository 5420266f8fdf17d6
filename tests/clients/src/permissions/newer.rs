//! Versions that `kafka-protocol` does not know yet.
//!
//! A request is encoded in the version before, and changed. The answer is read by a description of its layout.

use std::str::SplitWhitespace;

use anyhow::{Context, Result, ensure};
use bytes::{Buf, Bytes, BytesMut};
use kafka_protocol::messages::{ApiKey, RequestKind};

use super::answer::{Code, place};
use super::table::Names;

/// Encodes the body of a request about these names.
///
/// # Errors
/// When the request has a field that the version lacks.
pub fn encode(
    api: ApiKey,
    version: i16,
    request: &RequestKind,
    names: &Names<'_>,
) -> Result<Vec<u8>> {
    let known = version.min(match api {
        // The answers of version 10 are known.
        ApiKey::OffsetCommit | ApiKey::OffsetFetch => 9,
        _ => api.valid_versions().max,
    });
    let mut body = BytesMut::new();
    request
        .encode(&mut body, known)
        .with_context(|| format!("{api:?} {version}"))?;
    let mut body = body.to_vec();
    if version > known {
        change(&mut body, request, names);
    }
    Ok(body)
}

/// Changes the body of a request to the next version.
fn change(body: &mut Vec<u8>, request: &RequestKind, names: &Names<'_>) {
    let insert = |body: &mut Vec<u8>, at: usize, new: &[u8]| {
        body.splice(at..at, new.iter().copied());
    };
    let end = body.len();
    // Lengths take one byte.
    let len = |text: Option<&str>| 1 + text.map_or(0, str::len);
    match request {
        // No cluster id and no node id are expected.
        RequestKind::ApiVersions(_) => insert(body, end - 1, &[0, 0xff, 0xff, 0xff, 0xff]),
        // Whether the answer waits for the commit.
        RequestKind::AddRaftVoter(_) => insert(body, end - 1, &[1]),
        // The version of the transaction, at the end of the marker.
        RequestKind::WriteTxnMarkers(_) => insert(body, end - 2, &[2]),
        // The acquire mode and the renewal, behind six numbers.
        RequestKind::ShareFetch(request) => {
            let group = len(request.group_id.as_ref().map(|id| id.as_str()));
            let at = group + len(request.member_id.as_deref()) + 24;
            insert(body, at, &[0, 0]);
        }
        // The renewal, behind the epoch of the session.
        RequestKind::ShareAcknowledge(request) => {
            let group = len(request.group_id.as_ref().map(|id| id.as_str()));
            insert(body, group + len(request.member_id.as_deref()) + 4, &[0]);
        }
        // The number of finished deliveries, before an empty array and three ends.
        RequestKind::WriteShareGroupState(_) => insert(body, end - 4, &[0; 4]),
        // Ids instead of the names of topics.
        RequestKind::OffsetCommit(_)
        | RequestKind::OffsetFetch(_)
        | RequestKind::TxnOffsetCommit(_) => {
            for (name, id) in names.topics(|topic| (topic.name_if(true), topic.id_if(true))) {
                let length = 1 + name.len();
                let is_name = |place: &[u8]| place[1..] == *name.as_bytes();
                while let Some(at) = body.windows(length).position(is_name) {
                    body.splice(at..at + length, id.into_bytes());
                }
            }
        }
        _ => {}
    }
}

/// The layout of an answer whose last known version has other fields. A number is the length of a field, `text` is a text, and
/// `name[ … ]` is an array. `( … )` is a structure, `name?[ … ]` one that may be null, and `texts` an array of texts.
pub fn layout(api: ApiKey, version: i16) -> Option<&'static str> {
    let layout = match (api, version) {
        (ApiKey::TxnOffsetCommit, 6) => "4 topics[ 16 partitions[ 4 error_code ] ]",
        (ApiKey::DescribeLogDirs, 5) => {
            "4 error_code results[ error_code text topics[ text partitions[ 4 8 8 1 ] ] 8 8 1 ]"
        }
        (ApiKey::DeleteGroups, 3) => "4 results[ text error_code text ]",
        (ApiKey::ShareAcknowledge, 2) => {
            "4 error_code text 4 responses[ 16 partitions[ 4 error_code text ( 8 ) ] ] \
             node_endpoints[ 4 text 4 text ]"
        }
        (ApiKey::ReadShareGroupStateSummary, 1) => {
            "results[ 16 partitions[ 4 error_code text 4 4 8 4 ] ]"
        }
        (ApiKey::DescribeShareGroupOffsets, 1) => {
            "4 groups[ text topics[ text 16 partitions[ 4 8 4 8 error_code text ] ] error_code text ]"
        }
        _ => return None,
    };
    Some(layout)
}

/// Reads the error codes of an answer with this layout.
///
/// # Errors
/// When the answer is shorter.
pub fn codes(layout: &str, answer: &mut Bytes) -> Result<Vec<Code>> {
    let mut codes = Vec::new();
    structure(
        &mut layout.split_whitespace(),
        answer,
        &mut Vec::new(),
        &mut codes,
    )?;
    Ok(codes)
}

/// Reads one structure, up to the end of its layout.
fn structure<'a>(
    layout: &mut SplitWhitespace<'a>,
    answer: &mut Bytes,
    path: &mut Vec<&'a str>,
    codes: &mut Vec<Code>,
) -> Result<()> {
    while let Some(field) = layout.next().filter(|field| !matches!(*field, "]" | ")")) {
        if let Ok(length) = field.parse() {
            skip(answer, length)?;
        } else if field == "text" {
            let length = number(answer)?.saturating_sub(1);
            skip(answer, length)?;
        } else if field == "texts" {
            for _ in 1..number(answer)? {
                let length = number(answer)?.saturating_sub(1);
                skip(answer, length)?;
            }
        } else if field.ends_with("?[") {
            if answer.try_get_i8()? >= 0 {
                structure(&mut layout.clone(), answer, path, codes)?;
            }
            skip_layout(layout);
        } else if field == "(" {
            structure(layout, answer, path, codes)?;
        } else if let Some(name) = field.strip_suffix('[') {
            path.push(name);
            let element = layout.clone();
            for _ in 1..number(answer)? {
                structure(&mut element.clone(), answer, path, codes)?;
            }
            path.pop();
            skip_layout(layout);
        } else {
            ensure!(answer.len() >= 2, "the answer ends before {field}");
            codes.push((place(path, field), answer.get_i16()));
        }
    }
    let tagged_fields = number(answer)?;
    ensure!(tagged_fields == 0, "{tagged_fields} tagged fields");
    Ok(())
}

/// Skips the layout of an array's elements.
fn skip_layout(layout: &mut SplitWhitespace<'_>) {
    let mut depth = 1;
    while depth > 0 {
        match layout.next() {
            Some("]") => depth -= 1,
            Some(field) if field.ends_with('[') => depth += 1,
            Some(_) => {}
            None => return,
        }
    }
}

fn skip(answer: &mut Bytes, length: usize) -> Result<()> {
    ensure!(answer.len() >= length, "the answer is too short");
    answer.advance(length);
    Ok(())
}

/// A number of variable length.
fn number(answer: &mut Bytes) -> Result<usize> {
    let mut number = 0;
    for shift in [0, 7, 14, 21] {
        ensure!(!answer.is_empty(), "the answer is too short");
        let byte = answer.get_u8();
        number |= usize::from(byte & 0x7f) << shift;
        if byte & 0x80 == 0 {
            return Ok(number);
        }
    }
    anyhow::bail!("a number is too long")
}
