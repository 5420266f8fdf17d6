//! The limits of schemas and of decoded records.

/// The most bytes of a new schema.
pub const MAX_SCHEMA_BYTES: usize = 1 << 20;

/// The most bytes of all imports of a schema.
pub const MAX_IMPORT_BYTES: usize = 16 << 20;

/// The most imports of a schema, with the indirect ones.
pub const MAX_IMPORTS: usize = 1_000;

/// The most levels of types in a schema, and of values in a record.
pub const MAX_DEPTH: usize = 100;

/// The most values in a decoded record.
pub const MAX_ITEMS: usize = 2_000_000;

/// The most bytes of a decoded record.
pub const MAX_OUTPUT_BYTES: usize = 64 << 20;

/// The most incompatibilities that one comparison reports.
pub const MAX_INCOMPATIBILITIES: usize = 100;

/// The most unchecked keywords that the warnings of one schema name.
pub const MAX_WARNINGS: usize = 100;
