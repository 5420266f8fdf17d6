//! The changes of the registry. Each is a pure function from a state and a request to a [`Plan`], and checks the caller's rights.

pub(crate) mod compatibility;
pub(crate) mod configure;
pub(crate) mod delete;
pub(crate) mod register;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;
mod unsupported;

use serde_json::Value;

use crate::error::{Code, Result};
use crate::record::Change;
use crate::settings::Mode;
use crate::state::{ID_GAP, State};
use crate::subject::described;

/// The result of a decision.
#[derive(Debug)]
pub(crate) struct Plan {
    /// The records to append as one batch. None if the state is already as requested.
    pub changes: Vec<Change>,
    /// The text for the audit log.
    pub summary: String,
    /// The body of the answer.
    pub answer: Value,
}

/// Returns the records that raise all ids for the recoveries that the state does not know yet.
pub(crate) fn skip_lost_ids(state: &State, recoveries: i64) -> Vec<Change> {
    let new = recoveries - state.recoveries();
    if new <= 0 {
        return Vec::new();
    }
    let raised = state.last_ids().map(|(context, _)| {
        let id = state
            .last_id(&context)
            .saturating_add(new.saturating_mul(ID_GAP));
        Change::LastId((context, i32::try_from(id).unwrap_or(i32::MAX)))
    });
    raised.chain([Change::Recoveries(recoveries)]).collect()
}

/// Refuses a change of a scope in the mode READONLY.
fn check_writable(state: &State, scope: &str) -> Result<()> {
    if state.effective_mode(scope) != Mode::ReadOnly {
        return Ok(());
    }
    Err(Code::NotPermitted.error(format!("The mode of {} is READONLY.", described(scope))))
}

/// Adds the field `warnings` to an object, unless there are none.
pub(crate) fn with_warnings(mut answer: Value, warnings: Vec<String>) -> Value {
    if !warnings.is_empty() {
        answer["warnings"] = warnings.into();
    }
    answer
}
