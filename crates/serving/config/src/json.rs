//! Converts YAML values to JSON.
//!
//! *Contract.* `sigs.k8s.io/yaml`, in which an integer beyond 64 bits becomes a float. The
//! conversion of `serde_json` would reject the file, even if that key is ignored.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

pub(super) struct Json(pub(super) Value);

impl<'de> Deserialize<'de> for Json {
    fn deserialize<D: Deserializer<'de>>(yaml: D) -> Result<Self, D::Error> {
        yaml.deserialize_any(Conversion).map(Self)
    }
}

struct Conversion;

macro_rules! scalars {
    ($($visit:ident($from:ty) as $to:ty),*) => {$(
        fn $visit<E: Error>(self, value: $from) -> Result<Value, E> {
            Ok(Value::from(value as $to))
        }
    )*};
}

impl<'de> Visitor<'de> for Conversion {
    type Value = Value;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a value that JSON can express")
    }

    scalars!(
        visit_bool(bool) as bool,
        visit_str(&str) as &str,
        visit_i64(i64) as i64,
        visit_u64(u64) as u64,
        visit_f64(f64) as f64,
        visit_i128(i128) as f64,
        visit_u128(u128) as f64
    );

    fn visit_unit<E: Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let next = || items.next_element().map(|it| it.map(|Json(item)| item)).transpose();
        std::iter::from_fn(next).collect()
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Value, A::Error> {
        let mut map = Map::new();
        while let Some((key, Json(value))) = entries.next_entry()? {
            map.insert(key, value);
        }
        Ok(Value::Object(map))
    }
}
