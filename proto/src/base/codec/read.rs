//! The deserializer. Fields that are newer than the frame get their default.
//!
//! **Invariant.** Everything in the first version is read exactly as bincode's deserializer reads it.

use super::versions::{Field, Place};
use super::{CONFIG, Malformed};
use bincode::config::Configuration;
use bincode::de::{
    BorrowDecode, Decoder as _, DecoderImpl,
    read::{Reader as _, SliceReader},
};
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

struct Reading<'b> {
    from: DecoderImpl<SliceReader<'b>, Configuration, ()>,
    version: u8,
}

/// Decodes the whole `body` in the format of `version`.
///
/// # Errors
/// If it is truncated or padded, or is not a `T` of that version.
pub(super) fn body<T: DeserializeOwned>(body: &[u8], version: u8) -> Result<T, Malformed> {
    let mut reading = Reading { from: DecoderImpl::new(SliceReader::new(body), CONFIG, ()), version };
    let value = T::deserialize(&mut reading)?;
    reading.from.reader().peek_read(1).map_or(Ok(value), |_| Err(Malformed))
}

impl<'b> Reading<'b> {
    /// Strings and bytes are borrowed, so a false length allocates nothing.
    #[inline]
    fn take<T: BorrowDecode<'b, ()>>(&mut self) -> Result<T, Malformed> {
        T::borrow_decode(&mut self.from).map_err(|_| Malformed)
    }
}

macro_rules! take {
    ($($method:ident: $visit:ident),+) => {
        $(#[inline] fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Malformed> {
            visitor.$visit(self.take()?)
        })+
    };
}

macro_rules! not_written {
    ($($method:ident),+) => {
        $(fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Malformed> {
            Err(Malformed)
        })+
    };
}

impl<'de> Deserializer<'de> for &mut Reading<'_> {
    type Error = Malformed;

    take!(
        deserialize_bool: visit_bool, deserialize_char: visit_char,
        deserialize_i8: visit_i8, deserialize_i16: visit_i16, deserialize_i32: visit_i32, deserialize_i64: visit_i64,
        deserialize_u8: visit_u8, deserialize_u16: visit_u16, deserialize_u32: visit_u32, deserialize_u64: visit_u64,
        deserialize_f32: visit_f32, deserialize_f64: visit_f64,
        deserialize_str: visit_str, deserialize_string: visit_str,
        deserialize_bytes: visit_bytes, deserialize_byte_buf: visit_bytes
    );
    not_written!(deserialize_any, deserialize_identifier, deserialize_ignored_any);

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Malformed> {
        if self.take()? { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Malformed> {
        let left = self.take()?;
        visitor.visit_seq(Elements { reading: self, left })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, Malformed> {
        visitor.visit_seq(Elements { reading: self, left })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_seq(Elements { reading: self, left })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Malformed> {
        let left = self.take()?;
        visitor.visit_map(Elements { reading: self, left })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        of: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_seq(Fields { reading: self, place: Place::new(of), names: names.iter() })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        of: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_enum(Variants { reading: self, of, names })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

struct Elements<'r, 'b> {
    reading: &'r mut Reading<'b>,
    left: usize,
}

impl<'de> SeqAccess<'de> for Elements<'_, '_> {
    type Error = Malformed;

    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Malformed> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.reading).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de> MapAccess<'de> for Elements<'_, '_> {
    type Error = Malformed;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, Malformed> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, Malformed> {
        seed.deserialize(&mut *self.reading)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// The fields of a struct or of a variant.
struct Fields<'r, 'b> {
    reading: &'r mut Reading<'b>,
    place: Place,
    names: core::slice::Iter<'static, &'static str>,
}

impl<'de> SeqAccess<'de> for Fields<'_, '_> {
    type Error = Malformed;

    /// `None` for a field that the frame does not have: serde then takes its default, and asks for the next one.
    #[inline]
    fn next_element_seed<T: DeserializeSeed<'de>>(&mut self, seed: T) -> Result<Option<T::Value>, Malformed> {
        let Some(name) = self.names.next() else { return Ok(None) };
        let is_there = match self.place.field(name, self.reading.version) {
            Field::Always => true,
            Field::Marked { .. } => self.reading.take()?,
            Field::Absent { .. } => false,
        };
        if is_there { seed.deserialize(&mut *self.reading).map(Some) } else { Ok(None) }
    }
}

/// The variants of an enum.
struct Variants<'r, 'b> {
    reading: &'r mut Reading<'b>,
    of: &'static str,
    names: &'static [&'static str],
}

impl<'de, 'r, 'b> EnumAccess<'de> for Variants<'r, 'b> {
    type Error = Malformed;
    type Variant = Fields<'r, 'b>;

    fn variant_seed<V: DeserializeSeed<'de>>(self, seed: V) -> Result<(V::Value, Self::Variant), Malformed> {
        let index: u32 = self.reading.take()?;
        let name = usize::try_from(index).ok().and_then(|index| self.names.get(index));
        let known = name.filter(|name| Place::new(self.of).since(name) <= self.reading.version);
        let name = known.ok_or(Malformed)?;
        let place = Place::variant(self.of, name);
        let variant = seed.deserialize(index.into_deserializer())?;
        Ok((variant, Fields { reading: self.reading, place, names: [].iter() }))
    }
}

impl<'de> VariantAccess<'de> for Fields<'_, '_> {
    type Error = Malformed;

    fn unit_variant(self) -> Result<(), Malformed> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, Malformed> {
        seed.deserialize(self.reading)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, Malformed> {
        self.reading.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Malformed> {
        visitor.visit_seq(Self { names: names.iter(), ..self })
    }
}
