//! Decodes answers, which may come from a newer manager. Every JSON answer goes through [`decode`].
//!
//! The types in answers are as strict as in requests and spec files. This deserializer hides from them what they do
//! not know: serde passes it the fields of each struct and the variants of each enum, so it skips other fields and
//! replaces other variants by their [`stand_in`].

use std::{borrow::Cow, cell::RefCell, collections::BTreeMap, fmt, vec};

use serde::{
    Deserialize, Deserializer,
    de::{
        DeserializeOwned, Error as _, IntoDeserializer, MapAccess, Visitor,
        value::{MapDeserializer, SeqDeserializer, StrDeserializer},
    },
    forward_to_deserialize_any,
};
use serde_json::{Error, Value, value::RawValue};

use super::originals::{self, Original};
use crate::model::unknown::stand_in;

/// Decodes an answer.
pub(crate) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Error> {
    decode_with_original(body).map(|(value, _)| value)
}

/// Decodes an answer. Also returns its JSON if `T` does not hold all of it.
pub(crate) fn decode_with_original<T: DeserializeOwned>(body: &[u8]) -> Result<(T, Option<Original>), Error> {
    let (raw, hidden) = (serde_json::from_slice(body)?, Hidden::default());
    let value = T::deserialize(Lenient { raw, hidden: &hidden })?;
    // A message's payload may be too deep for a `Value`, or hold too large a number. The answer is good all the same.
    Ok((value, hidden.original(raw).unwrap_or_default()))
}

/// The values that were skipped (`None`) or replaced, by their address in the body.
#[derive(Default)]
struct Hidden(RefCell<BTreeMap<usize, Option<&'static str>>>);

fn address(raw: &RawValue) -> usize {
    raw.get().as_ptr().addr()
}

impl Hidden {
    fn note(&self, raw: &RawValue, replacement: Option<&'static str>) {
        self.0.borrow_mut().insert(address(raw), replacement);
    }

    fn original(&self, raw: &RawValue) -> Result<Option<Original>, Error> {
        if self.0.borrow().is_empty() {
            originals::forget(raw);
            return Ok(None);
        }
        let original = Original {
            reduced: self.reduced(raw)?.unwrap_or_default(),
            sent: serde_json::from_str(raw.get())?,
        };
        originals::remember(&original);
        Ok(Some(original))
    }

    /// A value as its type saw it; `None` if it was skipped.
    fn reduced(&self, raw: &RawValue) -> Result<Option<Value>, Error> {
        let (text, start, hidden) = (raw.get(), address(raw), self.0.borrow());
        Ok(match hidden.range(start..start + text.len()).next() {
            None => Some(serde_json::from_str(text)?),
            Some((at, replacement)) if *at == start => replacement.map(Value::from),
            Some(_) if text.starts_with('[') => {
                let elements: Vec<&RawValue> = serde_json::from_str(text)?;
                let each = elements
                    .into_iter()
                    .filter_map(|one| self.reduced(one).transpose());
                Some(each.collect::<Result<_, _>>()?)
            }
            Some(_) => {
                let mut fields = serde_json::Map::new();
                for (Key(name), value) in raw.deserialize_map(Members)? {
                    fields.extend(self.reduced(value)?.map(|value| (name.into_owned(), value)));
                }
                Some(fields.into())
            }
        })
    }
}

/// Splits an object into its members, without decoding their values.
struct Members;

impl<'de> Visitor<'de> for Members {
    type Value = Vec<(Key<'de>, &'de RawValue)>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::with_capacity(16);
        while let Some(member) = map.next_entry()? {
            members.push(member);
        }
        Ok(members)
    }
}

/// The name of a member. JSON also writes the numeric keys of a map as strings.
#[derive(Deserialize)]
struct Key<'a>(#[serde(borrow)] Cow<'a, str>);

macro_rules! numeric_keys {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.visit_u64(self.0.parse().map_err(Error::custom)?)
        }
    )*};
}

impl<'de> Deserializer<'de> for Key<'de> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_str(&self.0)
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    numeric_keys! { deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 f32 f64 char str string bytes byte_buf option unit unit_struct seq tuple tuple_struct
        map struct enum identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for Key<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// One value of an answer. Splitting it is not generic, so that little code is compiled for each type.
#[derive(Clone, Copy)]
struct Lenient<'de> {
    raw: &'de RawValue,
    hidden: &'de Hidden,
}

type Object<'de> = MapDeserializer<'de, vec::IntoIter<(Key<'de>, Lenient<'de>)>, Error>;

impl<'de> Lenient<'de> {
    /// The members of an object; with `fields`, only those.
    fn object(self, fields: Option<&[&str]>) -> Result<Object<'de>, Error> {
        let members = self.raw.deserialize_map(Members)?;
        let mut known = Vec::with_capacity(members.len());
        for (key, raw) in members {
            if fields.is_none_or(|fields| is_known(fields, &key.0)) {
                known.push((key, Self { raw, ..self }));
            } else {
                self.hidden.note(raw, None);
            }
        }
        Ok(MapDeserializer::new(known.into_iter()))
    }

    fn array(self) -> Result<SeqDeserializer<vec::IntoIter<Self>, Error>, Error> {
        let elements: Vec<&RawValue> = serde_json::from_str(self.raw.get())?;
        let elements: Vec<_> = elements.into_iter().map(|raw| Self { raw, ..self }).collect();
        Ok(SeqDeserializer::new(elements.into_iter()))
    }

    /// The variant of an enum. All enums in answers are plain strings.
    fn variant(
        self,
        kind: &str,
        variants: &[&'static str],
    ) -> Result<StrDeserializer<'static, Error>, Error> {
        let Key(word) = serde_json::from_str(self.raw.get())?;
        if let Some(known) = variants.iter().find(|known| **known == word) {
            return Ok(StrDeserializer::new(known));
        }
        let other = stand_in(kind, variants).ok_or_else(|| Error::unknown_variant(&word, &[]))?;
        self.hidden.note(self.raw, Some(other));
        Ok(StrDeserializer::new(other))
    }
}

fn is_known(fields: &[&str], field: &str) -> bool {
    #[cfg(feature = "planted")]
    if crate::model::next::is_unknown(field) {
        return false;
    }
    fields.contains(&field)
}

macro_rules! unchanged {
    ($($method:ident)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            self.raw.$method(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Lenient<'de> {
    type Error = Error;

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_map(self.object(Some(fields))?)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        kind: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_enum(self.variant(kind, variants)?)
    }

    fn deserialize_map<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(self.object(None)?)
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_seq(self.array()?)
    }

    fn deserialize_tuple<V: Visitor<'de>>(self, _: usize, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_tuple_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        _: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_seq(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        if self.raw.get() == "null" {
            visitor.visit_none()
        } else {
            visitor.visit_some(self)
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        // A `RawValue`, such as a message's payload, can only be made by `serde_json` itself.
        if name.starts_with("$serde_json") {
            return self.raw.deserialize_newtype_struct(name, visitor);
        }
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_unit_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_unit(visitor)
    }

    unchanged! {
        deserialize_any deserialize_bool deserialize_i8 deserialize_i16 deserialize_i32 deserialize_i64
        deserialize_u8 deserialize_u16 deserialize_u32 deserialize_u64 deserialize_f32 deserialize_f64
        deserialize_char deserialize_str deserialize_string deserialize_bytes deserialize_byte_buf
        deserialize_unit deserialize_identifier deserialize_ignored_any
    }
}

impl<'de> IntoDeserializer<'de, Error> for Lenient<'de> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}
