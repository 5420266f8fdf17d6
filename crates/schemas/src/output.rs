//! The JSON text that a decoder writes.

use std::fmt;

use crate::budget::Budget;
use crate::limits::MAX_OUTPUT_BYTES;

/// A text that refuses to grow beyond its limit.
pub(crate) struct Output {
    pub text: String,
    limit: usize,
    /// The size of the write that did not fit.
    refused_bytes: usize,
}

impl Output {
    /// Runs a decoder, and returns its text. A decoder that fails pays for its text too.
    pub fn within<E>(
        budget: &mut Budget,
        decode: impl FnOnce(&mut Self) -> Result<(), E>,
    ) -> Result<String, E> {
        budget.lend(MAX_OUTPUT_BYTES, |budget| {
            let (text, limit) = (String::new(), budget.limit());
            let mut out = Self {
                text,
                limit,
                refused_bytes: 0,
            };
            let result = decode(&mut out);
            // The result has the error, if these fail.
            _ = budget.spend(out.text.len());
            _ = budget.spend(out.refused_bytes);
            result.map(|()| out.text)
        })
    }

    /// Returns the cause of a failed write.
    pub fn too_long(&self) -> String {
        match self.limit {
            MAX_OUTPUT_BYTES => format!("the JSON has more than {MAX_OUTPUT_BYTES} bytes"),
            _ => "the decoded records of its batch are too large".to_owned(),
        }
    }
}

impl fmt::Write for Output {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        if self.text.len() + text.len() > self.limit {
            self.refused_bytes = text.len();
            return Err(fmt::Error);
        }
        self.text.push_str(text);
        Ok(())
    }
}
