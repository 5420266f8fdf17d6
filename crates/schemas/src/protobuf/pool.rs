//! The definitions of a schema and of its imports.
//!
//! Definitions refer to each other by their index in the [`Pool`]. The readers of text and of descriptors fill the pool, and
//! [`link`](super::link) completes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::constant::{Constant, Setting};
use super::scalar::Scalar;
use super::well_known::WellKnown;
use crate::TextError;

/// The highest number of a field.
pub(super) const MAX_FIELD_NUMBER: i32 = (1 << 29) - 1;

/// The most bytes of a name, with its package and its enclosing messages.
pub(super) const MAX_NAME_BYTES: usize = 512;

/// The most messages, fields, enums and values of enums in a schema and its imports. A map counts as four.
pub(super) const MAX_DEFINITIONS: usize = 300_000;

/// The file of the schema itself. All other files are imports.
pub(super) const MAIN_FILE: FileId = 0;

pub(super) type FileId = usize;
pub(super) type PackageId = usize;
pub(crate) type MessageId = usize;
pub(super) type EnumId = usize;
pub(super) type FieldId = usize;

#[derive(Debug, Default)]
pub(super) struct Pool {
    pub files: Vec<File>,
    /// The tree of packages. The first one is the root, which has no name.
    pub packages: Vec<Package>,
    pub messages: Vec<Message>,
    pub enums: Vec<Enum>,
    /// Fields and extensions.
    pub fields: Vec<Field>,
}

#[derive(Debug, Default)]
pub(super) struct File {
    /// The name in `import` statements. It is empty for the main file.
    pub name: String,
    pub is_proto3: bool,
    pub package: String,
    pub package_id: PackageId,
    pub imports: Vec<ImportStatement>,
    pub options: Options,
    pub nested: Nested,
    pub services: Vec<Service>,
}

#[derive(Debug)]
pub(super) struct ImportStatement {
    pub name: String,
    pub kind: ImportKind,
    pub place: Place,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ImportKind {
    Public,
    Plain,
    Weak,
}

#[derive(Debug, Default)]
pub(super) struct Package {
    pub parent: Option<PackageId>,
    pub members: BTreeMap<String, Symbol>,
}

/// A definition that a name can refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Symbol {
    Package(PackageId),
    Message(MessageId),
    Enum(EnumId),
    Extension(FieldId),
}

/// The position of a definition.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Place {
    pub file: FileId,
    /// The enclosing message.
    pub parent: Option<MessageId>,
    /// A descriptor has no lines.
    pub line: Option<usize>,
}

/// The definitions directly inside a file or a message.
#[derive(Debug, Default)]
pub(super) struct Nested {
    /// The messages, with map entries and groups. A record names its message by positions in these lists.
    pub messages: Vec<MessageId>,
    pub enums: Vec<EnumId>,
    pub extensions: Vec<FieldId>,
}

/// The options of a definition. A text fills `settings`, and a descriptor fills `encoded`.
/// [`options::interpret`](super::options::interpret) makes both agree in the main file.
#[derive(Debug, Default)]
pub(super) struct Options {
    pub settings: Vec<Setting>,
    pub encoded: Vec<u8>,
}

#[derive(Debug, Default)]
pub(super) struct Message {
    pub name: String,
    pub place: Place,
    pub form: Form,
    /// The fields outside of oneofs, and then the fields of each oneof.
    pub fields: Vec<FieldId>,
    pub oneofs: Vec<Oneof>,
    pub nested: Nested,
    pub reserved: Reserved,
    pub extension_ranges: Vec<Range>,
    pub options: Options,
    pub members: BTreeMap<String, Symbol>,
    /// The fields and the extensions of this message, sorted by number.
    pub by_number: Vec<FieldId>,
    pub by_name: Vec<FieldId>,
    pub by_json_name: Vec<FieldId>,
    pub required: Vec<FieldId>,
    pub well_known: Option<WellKnown>,
}

/// The statement that defines a message.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Form {
    #[default]
    Message,
    /// A `map` field. After linking, the message has exactly the fields `key = 1` and `value = 2`, in this order.
    MapEntry,
    /// A `group` field.
    Group,
}

#[derive(Debug)]
pub(super) struct Oneof {
    pub name: String,
    pub place: Place,
    pub options: Options,
}

#[derive(Debug, Default)]
pub(super) struct Reserved {
    pub ranges: Vec<Range>,
    pub names: Vec<String>,
}

/// A range of numbers that includes both ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Range {
    pub first: i32,
    pub last: i32,
}

#[derive(Debug, Default)]
pub(super) struct Field {
    pub name: String,
    pub json_name: String,
    pub place: Place,
    pub number: i32,
    pub label: Label,
    pub kind: Kind,
    pub is_group: bool,
    /// The position in [`Message::oneofs`].
    pub oneof: Option<usize>,
    /// The name of the type, as it was written.
    pub type_name: String,
    /// The name of the message that an extension extends, as it was written.
    pub extendee_name: Option<Arc<str>>,
    pub extendee: Option<MessageId>,
    pub packed: Option<bool>,
    pub default: Option<Constant>,
    pub options: Options,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Label {
    /// No label: a field of proto3 or of a oneof.
    #[default]
    None,
    Optional,
    Required,
    Repeated,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Scalar(Scalar),
    Enum(EnumId),
    Message(MessageId),
}

/// Linking replaces this value in each field that has a [`Field::type_name`].
impl Default for Kind {
    fn default() -> Self {
        Self::Scalar(Scalar::Bytes)
    }
}

#[derive(Debug, Default)]
pub(super) struct Enum {
    pub name: String,
    pub place: Place,
    pub values: Vec<EnumValue>,
    pub reserved: Reserved,
    pub options: Options,
    /// Positions in `values`, sorted by number. The first of several aliases stays first.
    pub by_number: Vec<usize>,
    pub by_name: Vec<usize>,
}

#[derive(Debug, Default)]
pub(super) struct EnumValue {
    pub name: String,
    pub place: Place,
    pub number: i32,
    pub options: Options,
}

#[derive(Debug, Default)]
pub(super) struct Service {
    pub name: String,
    pub place: Place,
    pub methods: Vec<Method>,
    pub options: Options,
}

#[derive(Debug, Default)]
pub(super) struct Method {
    pub name: String,
    pub place: Place,
    pub request: Argument,
    pub response: Argument,
    pub options: Options,
}

#[derive(Debug, Default)]
pub(super) struct Argument {
    /// The name of the message. Linking makes it absolute.
    pub type_name: String,
    pub is_stream: bool,
}

impl Pool {
    /// Adds a message without content, which its reader then fills.
    pub fn add_message(&mut self, name: String, place: Place) -> MessageId {
        let id = self.messages.len();
        self.messages.push(Message {
            name,
            place,
            ..Message::default()
        });
        self.nested_mut(place).messages.push(id);
        id
    }

    pub fn add_enum(&mut self, definition: Enum) {
        let id = self.enums.len();
        self.nested_mut(definition.place).enums.push(id);
        self.enums.push(definition);
    }

    /// Adds a field or an extension.
    pub fn add_field(&mut self, field: Field) {
        let id = self.fields.len();
        match (field.place.parent, &field.extendee_name) {
            (Some(parent), None) => self.messages[parent].fields.push(id),
            _ => self.nested_mut(field.place).extensions.push(id),
        }
        self.fields.push(field);
    }

    fn nested_mut(&mut self, place: Place) -> &mut Nested {
        match place.parent {
            Some(parent) => &mut self.messages[parent].nested,
            None => &mut self.files[place.file].nested,
        }
    }

    /// Returns the field or extension of a message that has this number.
    pub fn field_by_number(&self, message: &Message, number: i32) -> Option<&Field> {
        self.find_field(&message.by_number, number, |field| field.number)
    }

    pub fn field_by_name(&self, message: &Message, name: &str) -> Option<&Field> {
        self.find_field(&message.by_name, name, |field| &field.name)
    }

    pub fn field_by_json_name(&self, message: &Message, name: &str) -> Option<&Field> {
        self.find_field(&message.by_json_name, name, |field| &field.json_name)
    }

    fn find_field<'a, K: Ord + Copy>(
        &'a self,
        sorted: &[FieldId],
        key: K,
        key_of: impl Fn(&'a Field) -> K,
    ) -> Option<&'a Field> {
        let position = sorted.binary_search_by_key(&key, |&id| key_of(&self.fields[id]));
        Some(&self.fields[sorted[position.ok()?]])
    }

    /// Returns the fields of a message, without its extensions.
    pub fn fields_of<'a>(&'a self, message: &'a Message) -> impl Iterator<Item = &'a Field> {
        message.fields.iter().map(|&id| &self.fields[id])
    }

    /// Returns the entry message, the key and the value of a map field.
    pub fn map_of(&self, field: &Field) -> Option<Map<'_>> {
        let Kind::Message(id) = field.kind else {
            return None;
        };
        let entry = &self.messages[id];
        match (entry.form, entry.fields.as_slice()) {
            (Form::MapEntry, &[key, value]) => Some(Map {
                entry,
                key: &self.fields[key],
                value: &self.fields[value],
            }),
            _ => None,
        }
    }

    /// Returns whether a record tells a zero in this field from a missing value.
    pub fn has_presence(&self, field: &Field) -> bool {
        field.label != Label::None
            || field.oneof.is_some()
            || field.extendee.is_some()
            || matches!(field.kind, Kind::Message(_))
            || !self.files[field.place.file].is_proto3
    }

    /// Returns an error that has the line of a definition, or the name of its import.
    pub fn error(&self, place: Place, cause: impl Into<String>) -> TextError {
        let error = TextError {
            line: place.line,
            cause: cause.into(),
        };
        self.in_file(place.file, error)
    }

    /// Adds the name of an import to an error that was found in it.
    pub fn in_file(&self, file: FileId, error: TextError) -> TextError {
        if file == MAIN_FILE {
            return error;
        }
        let name = &self.files[file].name;
        TextError::new(format!("the import {name:?} is invalid: {error}"))
    }
}

/// The parts of a map field.
#[derive(Clone, Copy)]
pub(super) struct Map<'a> {
    pub entry: &'a Message,
    pub key: &'a Field,
    pub value: &'a Field,
}

impl Kind {
    /// Returns the scalar that carries a value in a record.
    pub fn scalar(self) -> Option<Scalar> {
        match self {
            Self::Scalar(scalar) => Some(scalar),
            Self::Enum(_) => Some(Scalar::Int32),
            Self::Message(_) => None,
        }
    }

    /// Returns whether the type is a number, a bool or an enum. Only these can be packed.
    pub fn is_numeric(self) -> bool {
        !matches!(self.scalar(), None | Some(Scalar::String | Scalar::Bytes))
    }
}

impl Label {
    pub fn keyword(self) -> Option<&'static str> {
        match self {
            Self::None => None,
            Self::Optional => Some("optional"),
            Self::Required => Some("required"),
            Self::Repeated => Some("repeated"),
        }
    }
}

impl Enum {
    pub fn name_of(&self, number: i32) -> Option<&str> {
        let before = |&index: &usize| self.values[index].number < number;
        let value = &self.values[*self.by_number.get(self.by_number.partition_point(before))?];
        (value.number == number).then_some(&value.name)
    }

    pub fn number_of(&self, name: &str) -> Option<i32> {
        let name_at = |&index: &usize| self.values[index].name.as_str();
        let position = self.by_name.binary_search_by_key(&name, name_at).ok()?;
        Some(self.values[self.by_name[position]].number)
    }
}
