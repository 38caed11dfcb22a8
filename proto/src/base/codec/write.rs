//! The serializer: bincode's numbers and strings, with the fields and variants of one version.
//!
//! **Invariant.** Everything in the first version is written exactly as bincode's serializer writes it.

use super::versions::{FIRST, Field, Place};
use super::{CONFIG, Config};
use alloc::vec::Vec;
use bincode::enc::{Encode, EncoderImpl, write::Writer};
use bincode::error::EncodeError;
use serde::ser::{self, Serialize, Serializer};

/// A frame, and the versions that its value requires.
pub(super) struct Written {
    pub(super) frame: Vec<u8>,
    /// The lowest version that represents the whole value.
    pub(super) needed: u8,
    /// The lowest version that has all of its variants.
    pub(super) variants_need: u8,
}

pub(super) struct Writing {
    to: EncoderImpl<Bytes, Config>,
    version: u8,
    needed: u8,
    variants_need: u8,
}

struct Bytes(Vec<u8>);

impl Writer for Bytes {
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// The frame of `value` in `version`.
///
/// # Errors
/// Only for a sequence of unknown length.
pub(super) fn frame<T: Serialize + ?Sized>(value: &T, version: u8) -> Result<Written, EncodeError> {
    let to = EncoderImpl::new(Bytes(alloc::vec![version]), CONFIG);
    let mut writing = Writing { to, version, needed: FIRST, variants_need: FIRST };
    value.serialize(&mut writing)?;
    let Writing { to, needed, variants_need, .. } = writing;
    Ok(Written { frame: to.into_writer().0, needed: needed.max(variants_need), variants_need })
}

impl Writing {
    fn put(&mut self, value: impl Encode) -> Result<(), EncodeError> {
        value.encode(&mut self.to)
    }

    fn variant(&mut self, of: &'static str, index: u32, name: &'static str) -> Result<(), EncodeError> {
        self.variants_need = self.variants_need.max(Place::new(of).since(name));
        self.put(index)
    }

    fn length(&mut self, length: Option<usize>) -> Result<(), EncodeError> {
        self.put(length.ok_or(EncodeError::Other("a sequence without a length"))?)
    }
}

macro_rules! put {
    ($($method:ident: $type:ty),+) => {
        $(fn $method(self, value: $type) -> Result<(), EncodeError> { self.put(value) })+
    };
}

impl<'a> Serializer for &'a mut Writing {
    type Ok = ();
    type Error = EncodeError;
    type SerializeSeq = Self;
    type SerializeTuple = Self;
    type SerializeTupleStruct = Self;
    type SerializeTupleVariant = Self;
    type SerializeMap = Self;
    type SerializeStruct = Fields<'a>;
    type SerializeStructVariant = Fields<'a>;

    put!(
        serialize_bool: bool, serialize_char: char, serialize_str: &str, serialize_bytes: &[u8],
        serialize_i8: i8, serialize_i16: i16, serialize_i32: i32, serialize_i64: i64, serialize_f32: f32,
        serialize_u8: u8, serialize_u16: u16, serialize_u32: u32, serialize_u64: u64, serialize_f64: f64
    );

    fn serialize_none(self) -> Result<(), EncodeError> {
        self.put(false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), EncodeError> {
        self.put(true)?;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), EncodeError> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), EncodeError> {
        Ok(())
    }

    fn serialize_unit_variant(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
    ) -> Result<(), EncodeError> {
        self.variant(of, index, name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), EncodeError> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
        value: &T,
    ) -> Result<(), EncodeError> {
        self.variant(of, index, name)?;
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, EncodeError> {
        self.length(length)?;
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, EncodeError> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, EncodeError> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self, EncodeError> {
        self.variant(of, index, name)?;
        Ok(self)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, EncodeError> {
        self.length(length)?;
        Ok(self)
    }

    fn serialize_struct(self, of: &'static str, _: usize) -> Result<Fields<'a>, EncodeError> {
        Ok(Fields { place: Place::new(of), writing: self })
    }

    fn serialize_struct_variant(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, EncodeError> {
        self.variant(of, index, name)?;
        Ok(Fields { place: Place::variant(of, name), writing: self })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

/// The fields of a struct or of a variant.
pub(super) struct Fields<'a> {
    place: Place,
    writing: &'a mut Writing,
}

impl Fields<'_> {
    fn write<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), EncodeError> {
        match self.place.field(name, self.writing.version) {
            Field::Always => value.serialize(&mut *self.writing),
            Field::Marked => {
                self.writing.put(true)?;
                value.serialize(&mut *self.writing)
            }
            Field::Absent { since } => {
                self.writing.needed = self.writing.needed.max(since);
                Ok(())
            }
        }
    }

    fn skip(&mut self, name: &'static str) -> Result<(), EncodeError> {
        match self.place.field(name, self.writing.version) {
            Field::Always => Err(EncodeError::Other("a field of the first version was left out")),
            Field::Marked => self.writing.put(false),
            Field::Absent { .. } => Ok(()),
        }
    }
}

macro_rules! elements {
    ($($kind:ident::$method:ident),+) => {
        $(impl ser::$kind for &mut Writing {
            type Ok = ();
            type Error = EncodeError;

            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), EncodeError> {
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), EncodeError> {
                Ok(())
            }
        })+
    };
}
elements!(
    SerializeSeq::serialize_element,
    SerializeTuple::serialize_element,
    SerializeTupleStruct::serialize_field,
    SerializeTupleVariant::serialize_field
);

impl ser::SerializeMap for &mut Writing {
    type Ok = ();
    type Error = EncodeError;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), EncodeError> {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), EncodeError> {
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), EncodeError> {
        Ok(())
    }
}

macro_rules! fields {
    ($($kind:ident),+) => {
        $(impl ser::$kind for Fields<'_> {
            type Ok = ();
            type Error = EncodeError;

            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), EncodeError> {
                self.write(name, value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), EncodeError> {
                self.skip(name)
            }

            fn end(self) -> Result<(), EncodeError> {
                Ok(())
            }
        })+
    };
}
fields!(SerializeStruct, SerializeStructVariant);
