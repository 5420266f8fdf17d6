//! Replaces the published crate, which generates and compiles the tables of all time zones.
//!
//! openraft depends on `display-more`, which declares `chrono-tz` and uses nothing of it. Remove this crate and its patch when
//! `display-more` drops that dependency.
