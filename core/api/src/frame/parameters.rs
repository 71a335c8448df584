//! The parameters of a query.

use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};

use super::content::Nothing;

/// The type of a query.
pub trait Parameters {
    fn names() -> &'static [&'static str];

    /// The schema of an object with one property for each parameter.
    #[cfg(feature = "openapi")]
    fn schema(_: &mut super::openapi::Schemas) -> serde_json::Value {
        serde_json::Value::Null
    }
}

impl Parameters for Nothing {
    fn names() -> &'static [&'static str] {
        &[]
    }
}

/// The names of a struct's fields, after serde's renaming.
pub(crate) fn field_names<T: DeserializeOwned>() -> &'static [&'static str] {
    let mut names: &'static [&'static str] = &[];
    let _ = T::deserialize(NameReader(&mut names));
    names
}

/// A deserializer that records the field names which serde passes to it, and then fails.
struct NameReader<'a>(&'a mut &'static [&'static str]);

impl<'de> Deserializer<'de> for NameReader<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _: V) -> Result<V::Value, Error> {
        Err(Error::custom(""))
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        fields: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        *self.0 = fields;
        self.deserialize_any(visitor)
    }

    serde::forward_to_deserialize_any! {
        bool i8 i16 i32 i64 u8 u16 u32 u64 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map enum identifier ignored_any
    }
}
