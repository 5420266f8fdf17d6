//! The bit fields that tell a client which operations it is authorized for (KIP-430).

use dlog_broker_context::access::Rights;
use dlog_security::acl::{Operation, Resource};

/// The field when the client did not ask.
pub const NOT_ASKED: i32 = i32::MIN;

/// The field for a resource. It shows nothing to a caller who may not describe the resource, as in Kafka.
pub fn operations(rights: &Rights<'_>, is_asked: bool, on: Resource<'_>) -> i32 {
    if !is_asked {
        return NOT_ASKED;
    }
    let allowed = rights.operations(on);
    match allowed & 1 << Operation::Describe.code() {
        0 => 0,
        _ => allowed,
    }
}
