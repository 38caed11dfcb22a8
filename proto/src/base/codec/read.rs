//! The deserializer. Fields that are newer than the frame get their default.
//!
//! **Invariant.** Everything in the first version is read exactly as bincode's deserializer reads it.

use super::versions::{Field, Place};
use bincode::config::Config;
use bincode::de::{
    Decode, Decoder as _, DecoderImpl,
    read::{Reader as _, SliceReader},
};
use bincode::error::DecodeError;
use serde::de::{
    DeserializeOwned, DeserializeSeed, Deserializer, EnumAccess, IntoDeserializer as _, MapAccess, SeqAccess,
    VariantAccess, Visitor,
};

struct Reading<'b, C: Config> {
    from: DecoderImpl<SliceReader<'b>, C, ()>,
    version: u8,
}

/// Decodes the whole `body` in the format of `version`.
///
/// # Errors
/// If it is truncated or padded, exceeds the limit of `config`, or is not a `T` of that version.
pub(super) fn body<T: DeserializeOwned, C: Config>(
    body: &[u8],
    version: u8,
    config: C,
) -> Result<T, DecodeError> {
    let mut reading = Reading { from: DecoderImpl::new(SliceReader::new(body), config, ()), version };
    let value = T::deserialize(&mut reading)?;
    match reading.from.reader().peek_read(1) {
        None => Ok(value),
        Some(_) => Err(DecodeError::Other("trailing bytes")),
    }
}

impl<C: Config> Reading<'_, C> {
    fn take<T: Decode<()>>(&mut self) -> Result<T, DecodeError> {
        T::decode(&mut self.from)
    }
}

macro_rules! take {
    ($($method:ident: $visit:ident),+) => {
        $(fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
            visitor.$visit(self.take()?)
        })+
    };
}

macro_rules! not_written {
    ($($method:ident),+) => {
        $(fn $method<V: Visitor<'de>>(self, _: V) -> Result<V::Value, DecodeError> {
            Err(DecodeError::Other("the format is not self-describing"))
        })+
    };
}

impl<'de, C: Config> Deserializer<'de> for &mut Reading<'_, C> {
    type Error = DecodeError;

    take!(
        deserialize_bool: visit_bool, deserialize_char: visit_char,
        deserialize_i8: visit_i8, deserialize_i16: visit_i16, deserialize_i32: visit_i32, deserialize_i64: visit_i64,
        deserialize_u8: visit_u8, deserialize_u16: visit_u16, deserialize_u32: visit_u32, deserialize_u64: visit_u64,
        deserialize_f32: visit_f32, deserialize_f64: visit_f64,
        deserialize_str: visit_string, deserialize_string: visit_string,
        deserialize_bytes: visit_byte_buf, deserialize_byte_buf: visit_byte_buf
    );
    not_written!(deserialize_any, deserialize_identifier, deserialize_ignored_any);

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        if self.take()? { visitor.visit_some(self) } else { visitor.visit_none() }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_unit()
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let left = self.take()?;
        visitor.visit_seq(Elements { reading: self, left })
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, left: usize, visitor: V) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(Elements { reading: self, left })
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        left: usize,
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(Elements { reading: self, left })
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, DecodeError> {
        let left = self.take()?;
        visitor.visit_map(Elements { reading: self, left })
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        of: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(Fields { reading: self, place: Place::new(of), names: names.iter() })
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        of: &'static str,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_enum(Variants { reading: self, of, names })
    }

    fn is_human_readable(&self) -> bool {
        false
    }
}

struct Elements<'r, 'b, C: Config> {
    reading: &'r mut Reading<'b, C>,
    left: usize,
}

impl<'de, C: Config> SeqAccess<'de> for Elements<'_, '_, C> {
    type Error = DecodeError;

    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DecodeError> {
        let Some(left) = self.left.checked_sub(1) else { return Ok(None) };
        self.left = left;
        seed.deserialize(&mut *self.reading).map(Some)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

impl<'de, C: Config> MapAccess<'de> for Elements<'_, '_, C> {
    type Error = DecodeError;

    fn next_key_seed<K: DeserializeSeed<'de>>(&mut self, seed: K) -> Result<Option<K::Value>, DecodeError> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<V: DeserializeSeed<'de>>(&mut self, seed: V) -> Result<V::Value, DecodeError> {
        seed.deserialize(&mut *self.reading)
    }

    fn size_hint(&self) -> Option<usize> {
        Some(self.left)
    }
}

/// The fields of a struct or of a variant.
struct Fields<'r, 'b, C: Config> {
    reading: &'r mut Reading<'b, C>,
    place: Place,
    names: core::slice::Iter<'static, &'static str>,
}

impl<'de, C: Config> SeqAccess<'de> for Fields<'_, '_, C> {
    type Error = DecodeError;

    /// `None` for a field that the frame does not have: serde then takes its default, and asks for the next one.
    fn next_element_seed<T: DeserializeSeed<'de>>(
        &mut self,
        seed: T,
    ) -> Result<Option<T::Value>, DecodeError> {
        let Some(name) = self.names.next() else { return Ok(None) };
        let is_there = match self.place.field(name, self.reading.version) {
            Field::Always => true,
            Field::Marked => self.reading.take()?,
            Field::Absent { .. } => false,
        };
        if is_there { seed.deserialize(&mut *self.reading).map(Some) } else { Ok(None) }
    }
}

/// The variants of an enum.
struct Variants<'r, 'b, C: Config> {
    reading: &'r mut Reading<'b, C>,
    of: &'static str,
    names: &'static [&'static str],
}

impl<'de, 'r, 'b, C: Config> EnumAccess<'de> for Variants<'r, 'b, C> {
    type Error = DecodeError;
    type Variant = Fields<'r, 'b, C>;

    fn variant_seed<V: DeserializeSeed<'de>>(
        self,
        seed: V,
    ) -> Result<(V::Value, Self::Variant), DecodeError> {
        let index: u32 = self.reading.take()?;
        let name = usize::try_from(index).ok().and_then(|index| self.names.get(index));
        let known = name.filter(|name| Place::new(self.of).since(name) <= self.reading.version);
        let name = known.ok_or(DecodeError::Other("unknown variant for this version"))?;
        let place = Place::variant(self.of, name);
        let variant = seed.deserialize(index.into_deserializer())?;
        Ok((variant, Fields { reading: self.reading, place, names: [].iter() }))
    }
}

impl<'de, C: Config> VariantAccess<'de> for Fields<'_, '_, C> {
    type Error = DecodeError;

    fn unit_variant(self) -> Result<(), DecodeError> {
        Ok(())
    }

    fn newtype_variant_seed<T: DeserializeSeed<'de>>(self, seed: T) -> Result<T::Value, DecodeError> {
        seed.deserialize(self.reading)
    }

    fn tuple_variant<V: Visitor<'de>>(self, length: usize, visitor: V) -> Result<V::Value, DecodeError> {
        self.reading.deserialize_tuple(length, visitor)
    }

    fn struct_variant<V: Visitor<'de>>(
        self,
        names: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, DecodeError> {
        visitor.visit_seq(Self { names: names.iter(), ..self })
    }
}
