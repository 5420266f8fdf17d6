//! Structs that are encoded field by field, in the order of their declaration: see [`wire_struct!`](crate::wire_struct).

use crate::field::{FieldReader, FieldWriter, Result};

/// A value with one encoding in Kafka's protocol.
pub trait Wire: Sized {
    /// Reads a value in this version of its message. An error names `field`.
    fn read(from: &mut FieldReader<'_>, version: i16, field: &'static str) -> Result<Self>;

    /// Writes the value in this version of its message.
    fn write(&self, out: &mut FieldWriter, version: i16, field: &'static str);
}

/// A struct. Where it may be null, one byte in front says whether it is present.
pub trait WireStruct: Wire {}

/// Declares structs with public fields, and implements [`Wire`] for them. `Option` is a nullable field. A field with
/// `=> VERSIONS` exists only in these versions, and has its default in the others. Tagged fields are skipped.
#[macro_export]
macro_rules! wire_struct {
    ($($(#[$doc:meta])* struct $name:ident {
        $($(#[$field_doc:meta])* $field:ident: $type:ty $(=> $versions:pat)?,)*
    })*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name {
            $($(#[$field_doc])* pub $field: $type,)*
        }

        impl $crate::wire::WireStruct for $name {}

        impl $crate::wire::Wire for $name {
            fn read(from: &mut $crate::FieldReader<'_>, version: i16, _: &'static str) -> $crate::field::Result<Self> {
                let mut value = Self::default();
                $(if true $(&& matches!(version, $versions))? {
                    value.$field = $crate::wire::Wire::read(from, version, stringify!($field))?;
                })*
                from.end()?;
                Ok(value)
            }

            fn write(&self, out: &mut $crate::FieldWriter, version: i16, _: &'static str) {
                $(if true $(&& matches!(version, $versions))? {
                    $crate::wire::Wire::write(&self.$field, out, version, stringify!($field));
                })*
                out.end();
            }
        }
    )*};
}

macro_rules! numbers {
    ($($type:ident)*) => {$(
        impl Wire for $type {
            fn read(from: &mut FieldReader<'_>, _: i16, field: &'static str) -> Result<Self> {
                from.$type(field)
            }

            fn write(&self, out: &mut FieldWriter, _: i16, _: &'static str) {
                out.$type(*self);
            }
        }
    )*};
}

numbers!(bool i8 i16 i32 i64);

impl Wire for u16 {
    fn read(from: &mut FieldReader<'_>, _: i16, field: &'static str) -> Result<Self> {
        from.i16(field).map(i16::cast_unsigned)
    }

    fn write(&self, out: &mut FieldWriter, _: i16, _: &'static str) {
        out.i16(self.cast_signed());
    }
}

impl Wire for String {
    fn read(from: &mut FieldReader<'_>, _: i16, field: &'static str) -> Result<Self> {
        from.str(field).map(str::to_owned)
    }

    fn write(&self, out: &mut FieldWriter, _: i16, field: &'static str) {
        out.str(self, field);
    }
}

impl Wire for Option<String> {
    fn read(from: &mut FieldReader<'_>, _: i16, field: &'static str) -> Result<Self> {
        Ok(from.opt_str(field)?.map(str::to_owned))
    }

    fn write(&self, out: &mut FieldWriter, _: i16, field: &'static str) {
        out.opt_str(self.as_deref(), field);
    }
}

impl<T: Wire> Wire for Vec<T> {
    fn read(from: &mut FieldReader<'_>, version: i16, field: &'static str) -> Result<Self> {
        from.values(field, |from, field| T::read(from, version, field))
    }

    fn write(&self, out: &mut FieldWriter, version: i16, field: &'static str) {
        out.values(self.iter(), field, |out, it| it.write(out, version, field));
    }
}

impl<T: Wire> Wire for Option<Vec<T>> {
    fn read(from: &mut FieldReader<'_>, version: i16, field: &'static str) -> Result<Self> {
        let count = from.opt_count(1, field)?;
        let elements = |count| (0..count).map(|_| T::read(from, version, field)).collect();
        count.map(elements).transpose()
    }

    fn write(&self, out: &mut FieldWriter, version: i16, field: &'static str) {
        match self {
            Some(elements) => elements.write(out, version, field),
            None => out.count(None, field),
        }
    }
}

impl<T: WireStruct> Wire for Option<T> {
    fn read(from: &mut FieldReader<'_>, version: i16, field: &'static str) -> Result<Self> {
        match from.i8(field)? {
            -1 => Ok(None),
            _ => T::read(from, version, field).map(Some),
        }
    }

    fn write(&self, out: &mut FieldWriter, version: i16, field: &'static str) {
        out.i8(if self.is_some() { 1 } else { -1 });
        if let Some(value) = self {
            value.write(out, version, field);
        }
    }
}
