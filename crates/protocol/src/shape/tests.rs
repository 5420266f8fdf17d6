//! Compares the walk with the decoder, on messages that a seeded generator makes from the shapes. Every message that passes the
//! walk must be decoded to its last byte. Truncated messages and huge lengths must be refused.

use std::fmt::{Display, Formatter};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::{
    ApiKey, DeleteGroupsRequest, DescribeLogDirsRequest, DescribeShareGroupOffsetsRequest,
    ListOffsetsRequest, ReadShareGroupStateSummaryRequest, RequestKind, ResponseKind,
};
use kafka_protocol::protocol::VersionRange;

use super::*;
use crate::RawRequest;
use crate::newer::{self, NEWER, is_readable, share};

/// xorshift: the tests need variety, not quality.
struct Random(u64);

impl Random {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % bound
    }
}

/// Writes a message of a shape and remembers where its counts and lengths are.
struct Maker {
    random: Random,
    out: Vec<u8>,
    version: i16,
    flexible: bool,
    counts: Vec<(usize, usize)>,
}

impl Maker {
    fn varint(&mut self, value: usize) {
        crate::put_varint(&mut self.out, value);
    }

    fn len(&mut self, len: Option<usize>, wide: bool) {
        let start = self.out.len();
        if self.flexible {
            self.varint(len.map_or(0, |len| len + 1));
        } else if wide {
            self.out
                .extend(len.map_or(-1, |len| len as i32).to_be_bytes());
        } else {
            self.out
                .extend(len.map_or(-1, |len| len as i16).to_be_bytes());
        }
        self.counts.push((start, self.out.len()));
    }

    fn kind(&mut self, kind: &Kind, nullable: bool) {
        let null = nullable && self.random.below(3) == 0;
        match kind {
            // Small numbers: an enumeration or version inside must stay known to the decoder.
            Kind::Fixed(len) => self.out.extend((0..*len).map(|i| u8::from(i + 1 == *len))),
            Kind::String | Kind::Bytes => {
                let wide = matches!(kind, Kind::Bytes);
                if null {
                    return self.len(None, wide);
                }
                let len = self.random.below(9) as usize;
                self.len(Some(len), wide);
                for _ in 0..len {
                    let letter = b'a' + self.random.below(26) as u8;
                    self.out.push(letter);
                }
            }
            Kind::Array(element) => {
                if null {
                    return self.len(None, true);
                }
                let count = self.random.below(4) as usize;
                self.len(Some(count), true);
                (0..count).for_each(|_| self.kind(element, false));
            }
            Kind::Struct(fields) => {
                if nullable {
                    self.out.push(if null { 0xff } else { 1 });
                }
                if !null {
                    self.fields(fields);
                }
            }
        }
    }

    fn fields(&mut self, fields: &[Field]) {
        let version = self.version;
        for field in fields.iter().filter(|field| field.is_plain(version)) {
            self.kind(&field.kind, field.nullable.has(version));
        }
        if !self.flexible {
            return;
        }
        let with_tags = fields.iter().filter_map(|f| Some((f.tag(version)?, f)));
        let mut tagged: Vec<_> = with_tags.collect();
        tagged.retain(|_| self.random.below(2) == 0);
        tagged.sort_by_key(|(tag, _)| *tag);
        self.varint(tagged.len());
        for (tag, field) in tagged {
            // The decoder refuses a null tagged field: the absence of the tag stands for null.
            let mut inner = Maker {
                random: Random(self.random.0),
                out: vec![],
                version,
                flexible: true,
                counts: vec![],
            };
            inner.kind(&field.kind, field.nullable.has(version));
            self.random.0 = inner.random.0;
            self.varint(tag as usize);
            self.varint(inner.out.len());
            let start = self.out.len();
            self.out.extend(&inner.out);
            self.counts
                .extend(inner.counts.iter().map(|(a, b)| (a + start, b + start)));
        }
    }
}

fn make(shape: &Shape, version: i16, seed: u64) -> Maker {
    let random = Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1);
    let mut maker = Maker {
        random,
        out: Vec::new(),
        version,
        flexible: version >= shape.flexible_from,
        counts: Vec::new(),
    };
    maker.fields(&shape.fields);
    maker
}

/// A version of a message that Kafka's schemas and the decoder have.
struct MessageVersion {
    api: ApiKey,
    version: i16,
    is_request: bool,
    shape: &'static Shape,
}

impl Display for MessageVersion {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        let side = if self.is_request {
            "request"
        } else {
            "response"
        };
        write!(f, "{:?} {side} v{}", self.api, self.version)
    }
}

impl MessageVersion {
    fn make(&self, seed: u64) -> Maker {
        make(self.shape, self.version, seed)
    }

    fn walk<'a>(&self, bytes: &'a [u8]) -> Result<&'a [u8], FieldError> {
        self.shape.walk(self.version, bytes, MAX_REQUEST_ELEMENTS)
    }

    /// Decodes a message. Returns the remaining bytes, and the message encoded again if that is possible.
    fn decode(&self, bytes: Vec<u8>) -> Result<(Bytes, Option<BytesMut>), String> {
        let (mut bytes, mut again) = (Bytes::from(bytes), BytesMut::new());
        let encoded = if self.is_request {
            RequestKind::decode(self.api, &mut bytes, self.version)
                .map(|request| request.encode(&mut again, self.version))
        } else {
            ResponseKind::decode(self.api, &mut bytes, self.version)
                .map(|response| response.encode(&mut again, self.version))
        };
        let encoded = encoded.map_err(|error| format!("{error:?}"))?;
        Ok((bytes, encoded.is_ok().then_some(again)))
    }
}

fn message_versions() -> impl Iterator<Item = MessageVersion> {
    ApiKey::iter().flat_map(|api| {
        let VersionRange { min, max } = api.valid_versions();
        let versions = (min..=max).filter(move |version| is_readable(api, *version));
        let both = versions.flat_map(|version| [(version, true), (version, false)]);
        both.filter_map(move |(version, is_request)| {
            let shape = if is_request {
                TABLE.request(api as i16)
            } else {
                TABLE.response(api as i16)
            };
            Some(MessageVersion {
                api,
                version,
                is_request,
                shape: shape?,
            })
        })
    })
}

#[test]
fn the_decoder_reads_accepted_messages_to_the_end() {
    for message in message_versions() {
        for seed in 0..20 {
            let made = message.make(seed).out;
            assert_eq!(message.walk(&made), Ok(&[][..]), "{message} seed {seed}");
            let (left, again) = match message.decode(made) {
                Ok(decoded) => decoded,
                Err(_) if NEWER.contains(&(message.api, message.version)) => break,
                Err(error) => panic!("{message} seed {seed}: {error}"),
            };
            assert!(left.is_empty(), "{message} seed {seed}: {left:?} is left");
            if let Some(again) = again {
                let walked = message.walk(&again);
                assert_eq!(walked, Ok(&[][..]), "{message} seed {seed}, encoded");
            }
        }
    }
}

#[test]
fn every_truncation_is_refused() {
    for message in message_versions() {
        for seed in 0..5 {
            let made = message.make(seed).out;
            for len in 0..made.len() {
                let walked = message.walk(&made[..len]);
                assert!(walked.is_err(), "{message} seed {seed} cut at {len}");
            }
        }
    }
}

#[test]
fn every_huge_count_and_length_is_refused() {
    for message in message_versions() {
        for seed in 0..10 {
            let made = message.make(seed);
            for &(start, end) in &made.counts {
                let huge: &[u8] = match (made.flexible, end - start) {
                    (true, _) => &[0xff, 0xff, 0xff, 0xff, 0x0f],
                    (false, 2) => &[0x7f, 0xff],
                    (false, _) => &[0x7f, 0xff, 0xff, 0xff],
                };
                let mut mutated = made.out.clone();
                mutated.splice(start..end, huge.iter().copied());
                let walked = message.walk(&mutated);
                assert!(walked.is_err(), "{message} seed {seed} at {start}");
            }
        }
    }
}

#[test]
fn flipped_bytes_never_panic_the_walk_or_the_decoder() {
    for message in message_versions() {
        for seed in 0..2 {
            let made = message.make(seed).out;
            for at in 0..made.len().min(300) {
                for value in [0x00, 0x01, 0x7f, 0x80, 0xff] {
                    let mut mutated = made.clone();
                    mutated[at] = value;
                    if message.walk(&mutated).is_ok() {
                        drop(message.decode(mutated));
                    }
                }
            }
        }
    }
}

#[test]
fn the_number_of_elements_is_bounded() {
    let shape = TABLE.request(ApiKey::Metadata as i16).unwrap();
    let names = MAX_REQUEST_ELEMENTS + 1;
    let mut bytes = (names as i32).to_be_bytes().to_vec();
    bytes.extend(vec![0; names * 2 + 3]);
    let limit = MAX_REQUEST_ELEMENTS;
    assert_eq!(
        shape.walk(8, &bytes, limit),
        Err(FieldError::TooManyElements { limit })
    );
}

#[test]
fn the_newer_versions_are_beyond_the_decoder() {
    for &(api, version) in NEWER {
        let made = make(TABLE.request(api as i16).unwrap(), version, 1);
        let decoded = RequestKind::decode(api, &mut Bytes::from(made.out), version);
        assert!(decoded.is_err(), "{api:?} v{version} is decoded by now");
        assert!(is_readable(api, version));
        assert!(!is_readable(api, version + 1));
    }
}

/// Decodes a version that is beyond the decoder.
fn decode_newer(api: ApiKey, version: i16, body: &[u8]) -> bool {
    let raw = RawRequest {
        api,
        version,
        correlation_id: 0,
        client_id: None,
        body: Bytes::copy_from_slice(body),
    };
    match api {
        ApiKey::ListOffsets => raw.decode::<ListOffsetsRequest>().is_ok(),
        ApiKey::DescribeLogDirs => raw.decode::<DescribeLogDirsRequest>().is_ok(),
        ApiKey::DeleteGroups => raw.decode::<DeleteGroupsRequest>().is_ok(),
        ApiKey::OffsetCommit => newer::offset_commit_request(&raw).is_ok(),
        ApiKey::OffsetFetch => newer::offset_fetch_request(&raw).is_ok(),
        ApiKey::ApiVersions => newer::api_versions_request(&raw).is_ok(),
        ApiKey::ShareFetch => share::share_fetch_request(&raw).is_ok(),
        ApiKey::ShareAcknowledge => share::share_acknowledge_request(&raw).is_ok(),
        ApiKey::WriteShareGroupState => share::write_state_request(&raw).is_ok(),
        ApiKey::ReadShareGroupStateSummary => {
            raw.decode::<ReadShareGroupStateSummaryRequest>().is_ok()
        }
        ApiKey::DescribeShareGroupOffsets => {
            raw.decode::<DescribeShareGroupOffsetsRequest>().is_ok()
        }
        ApiKey::WriteTxnMarkers => newer::write_txn_markers_request(&raw).is_ok(),
        ApiKey::TxnOffsetCommit => newer::txn_offset_commit_request(&raw).is_ok(),
        ApiKey::AddRaftVoter => newer::add_raft_voter_request(&raw).is_ok(),
        other => panic!("{other:?} has no decoder"),
    }
}

#[test]
fn newer_versions_are_decoded_whole_and_refused_when_cut() {
    for &(api, version) in NEWER {
        for seed in 0..40 {
            let made = make(TABLE.request(api as i16).unwrap(), version, seed).out;
            assert!(decode_newer(api, version, &made), "{api:?} seed {seed}");
            for len in 0..made.len() {
                let cut = &made[..len];
                assert!(
                    !decode_newer(api, version, cut),
                    "{api:?} seed {seed} cut at {len}"
                );
            }
            for at in 0..made.len() {
                for value in [0x00, 0x01, 0x7f, 0x80, 0xff] {
                    let mut mutated = made.clone();
                    mutated[at] = value;
                    // Any result is allowed, but no panic and no excessive memory.
                    let _ = decode_newer(api, version, &mutated);
                }
            }
        }
    }
}
