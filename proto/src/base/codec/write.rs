//! The serializer: bincode's numbers and strings, with the fields and variants of one version.
//!
//! **Invariant.** Everything in the first version is written exactly as bincode's serializer writes it.

use super::versions::{FIRST, Field, Place};
use super::{CONFIG, Malformed};
use alloc::vec::Vec;
use bincode::config::Configuration;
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
    /// The lowest version that has all fields with a presence byte in this frame.
    pub(super) markers_need: u8,
}

pub(super) struct Writing {
    to: EncoderImpl<Bytes, Configuration>,
    version: u8,
    needed: u8,
    variants_need: u8,
    markers_need: u8,
}

struct Bytes(Vec<u8>);

impl Writer for Bytes {
    #[inline]
    fn write(&mut self, bytes: &[u8]) -> Result<(), EncodeError> {
        self.0.extend_from_slice(bytes);
        Ok(())
    }
}

/// The frame of `value` in `version`.
///
/// # Errors
/// Only for a sequence of unknown length.
pub(super) fn frame<T: Serialize + ?Sized>(value: &T, version: u8) -> Result<Written, Malformed> {
    // A guess that saves most reallocations.
    let mut frame = Vec::with_capacity(size_of_val(value));
    frame.push(version);
    let to = EncoderImpl::new(Bytes(frame), CONFIG);
    let mut writing = Writing { to, version, needed: FIRST, variants_need: FIRST, markers_need: FIRST };
    value.serialize(&mut writing)?;
    let Writing { to, needed, variants_need, markers_need, .. } = writing;
    Ok(Written { frame: to.into_writer().0, needed: needed.max(variants_need), variants_need, markers_need })
}

impl Writing {
    #[inline]
    fn put(&mut self, value: impl Encode) -> Result<(), Malformed> {
        value.encode(&mut self.to).map_err(|_| Malformed)
    }

    fn mark(&mut self, since: u8, is_present: bool) -> Result<(), Malformed> {
        self.markers_need = self.markers_need.max(since);
        self.put(is_present)
    }

    fn variant(&mut self, of: &'static str, index: u32, name: &'static str) -> Result<(), Malformed> {
        self.variants_need = self.variants_need.max(Place::new(of).since(name));
        self.put(index)
    }

    fn length(&mut self, length: Option<usize>) -> Result<(), Malformed> {
        self.put(length.ok_or(Malformed)?)
    }
}

macro_rules! put {
    ($($method:ident: $type:ty),+) => {
        $(#[inline] fn $method(self, value: $type) -> Result<(), Malformed> { self.put(value) })+
    };
}

impl<'a> Serializer for &'a mut Writing {
    type Ok = ();
    type Error = Malformed;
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

    fn serialize_none(self) -> Result<(), Malformed> {
        self.put(false)
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Result<(), Malformed> {
        self.put(true)?;
        value.serialize(self)
    }

    fn serialize_unit(self) -> Result<(), Malformed> {
        Ok(())
    }

    fn serialize_unit_struct(self, _: &'static str) -> Result<(), Malformed> {
        Ok(())
    }

    fn serialize_unit_variant(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
    ) -> Result<(), Malformed> {
        self.variant(of, index, name)
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        value: &T,
    ) -> Result<(), Malformed> {
        value.serialize(self)
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
        value: &T,
    ) -> Result<(), Malformed> {
        self.variant(of, index, name)?;
        value.serialize(self)
    }

    fn serialize_seq(self, length: Option<usize>) -> Result<Self, Malformed> {
        self.length(length)?;
        Ok(self)
    }

    fn serialize_tuple(self, _: usize) -> Result<Self, Malformed> {
        Ok(self)
    }

    fn serialize_tuple_struct(self, _: &'static str, _: usize) -> Result<Self, Malformed> {
        Ok(self)
    }

    fn serialize_tuple_variant(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Self, Malformed> {
        self.variant(of, index, name)?;
        Ok(self)
    }

    fn serialize_map(self, length: Option<usize>) -> Result<Self, Malformed> {
        self.length(length)?;
        Ok(self)
    }

    #[inline]
    fn serialize_struct(self, of: &'static str, _: usize) -> Result<Fields<'a>, Malformed> {
        Ok(Fields { place: Place::new(of), writing: self })
    }

    fn serialize_struct_variant(
        self,
        of: &'static str,
        index: u32,
        name: &'static str,
        _: usize,
    ) -> Result<Fields<'a>, Malformed> {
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
    #[inline]
    fn write<T: Serialize + ?Sized>(&mut self, name: &'static str, value: &T) -> Result<(), Malformed> {
        match self.place.field(name, self.writing.version) {
            Field::Always => value.serialize(&mut *self.writing),
            Field::Marked { since } => {
                self.writing.needed = self.writing.needed.max(since);
                self.writing.mark(since, true)?;
                value.serialize(&mut *self.writing)
            }
            Field::Absent { since } => {
                self.writing.needed = self.writing.needed.max(since);
                Ok(())
            }
        }
    }

    fn skip(&mut self, name: &'static str) -> Result<(), Malformed> {
        match self.place.field(name, self.writing.version) {
            Field::Always => Err(Malformed),
            Field::Marked { since } => self.writing.mark(since, false),
            Field::Absent { .. } => Ok(()),
        }
    }
}

macro_rules! elements {
    ($($kind:ident::$method:ident),+) => {
        $(impl ser::$kind for &mut Writing {
            type Ok = ();
            type Error = Malformed;

            #[inline]
            fn $method<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Malformed> {
                value.serialize(&mut **self)
            }

            fn end(self) -> Result<(), Malformed> {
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
    type Error = Malformed;

    fn serialize_key<T: Serialize + ?Sized>(&mut self, key: &T) -> Result<(), Malformed> {
        key.serialize(&mut **self)
    }

    fn serialize_value<T: Serialize + ?Sized>(&mut self, value: &T) -> Result<(), Malformed> {
        value.serialize(&mut **self)
    }

    fn end(self) -> Result<(), Malformed> {
        Ok(())
    }
}

macro_rules! fields {
    ($($kind:ident),+) => {
        $(impl ser::$kind for Fields<'_> {
            type Ok = ();
            type Error = Malformed;

            #[inline]
            fn serialize_field<T: Serialize + ?Sized>(
                &mut self,
                name: &'static str,
                value: &T,
            ) -> Result<(), Malformed> {
                self.write(name, value)
            }

            fn skip_field(&mut self, name: &'static str) -> Result<(), Malformed> {
                self.skip(name)
            }

            fn end(self) -> Result<(), Malformed> {
                Ok(())
            }
        })+
    };
}
fields!(SerializeStruct, SerializeStructVariant);
