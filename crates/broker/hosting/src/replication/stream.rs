//! The tagged fields with which one fetch of a follower gets a *stream* of responses. This saves the request for each small append.
//!
//! The request grants *credits*. For each credit, the leader may mark a response as continued, and send another one. It then assumes
//! that the follower appends all records of the marked response, and says at which offset it continues in each partition.
//!
//! *The follower ignores the rest of a stream for each partition whose log does not end at that offset.* It asks the leader to end
//! the stream, and its next request lists its real offsets. Releases without streams ignore the credits, or send none.

/// In a request: the number of credits, as an `i32`.
pub const CREDITS_TAG: i32 = 1002;

/// In a response, without content: another response to the same request follows.
pub const CONTINUED_TAG: i32 = 1003;

/// In a partition with records of such a response: the offset of the next records, as an `i64`.
pub const NEXT_OFFSET_TAG: i32 = 1004;

/// The credits of a request.
pub const CREDITS: usize = 64;

/// A response with more record bytes ends its stream. So little is in flight, and a follower that is behind sets the pace.
pub const MAX_CONTINUED_BYTES: usize = 16 << 10;
