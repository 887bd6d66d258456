//! Converts YAML values to JSON.
//!
//! *Contract.* `sigs.k8s.io/yaml`, in which a decimal integer beyond 64 bits becomes a float, and a
//! scalar that only resembles a number or a Boolean is text: `12e4567`, `0xFFFFFFFFFFFFFFFFFF` or
//! `yEs`. The YAML library has no option for that, so such text is taken from the source.

use serde::de::{Deserialize, Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde_json::Value;
use serde_saphyr::Spanned;

/// A value as the YAML library reads it.
pub(super) enum Yaml {
    Exact(Value),
    Bool(bool),
    /// A number that is not an integer of 64 bits. It may be infinite.
    Float(f64),
    List(Vec<Spanned<Yaml>>),
    Map(Vec<(String, Spanned<Yaml>)>),
}

/// Converts a value that was parsed from `source`.
pub(super) fn convert(yaml: Spanned<Yaml>, source: &str) -> Value {
    let span = yaml.defined.span();
    let (start, len) = (span.byte_offset().unwrap_or(0), span.byte_len().unwrap_or(0));
    let written = source.get(start as usize..(start + len) as usize).unwrap_or_default();
    let has_radix = || written.contains(['x', 'X', 'o', 'O', 'b', 'B']);
    // Go knows `yes`, `Yes` and `YES`.
    let has_odd_case =
        || written.contains(char::is_lowercase) && written.chars().skip(1).any(char::is_uppercase);
    match yaml.value {
        Yaml::Exact(value) => value,
        Yaml::Bool(value) if !has_odd_case() => value.into(),
        Yaml::Float(value) if value.is_finite() && !has_radix() => value.into(),
        Yaml::Bool(_) | Yaml::Float(_) => written.into(),
        Yaml::List(items) => items.into_iter().map(|item| convert(item, source)).collect(),
        Yaml::Map(entries) => {
            entries.into_iter().map(|(key, value)| (key, convert(value, source))).collect()
        }
    }
}

impl<'de> Deserialize<'de> for Yaml {
    fn deserialize<D: Deserializer<'de>>(yaml: D) -> Result<Self, D::Error> {
        yaml.deserialize_any(Reader)
    }
}

struct Reader;

macro_rules! scalars {
    ($($visit:ident($value:ident: $from:ty) => $yaml:expr),*) => {$(
        fn $visit<E: Error>(self, $value: $from) -> Result<Yaml, E> {
            Ok($yaml)
        }
    )*};
}

impl<'de> Visitor<'de> for Reader {
    type Value = Yaml;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a value that JSON can express")
    }

    scalars!(
        visit_bool(value: bool) => Yaml::Bool(value),
        visit_str(value: &str) => Yaml::Exact(value.into()),
        visit_i64(value: i64) => Yaml::Exact(value.into()),
        visit_u64(value: u64) => Yaml::Exact(value.into()),
        visit_f64(value: f64) => Yaml::Float(value),
        visit_i128(value: i128) => Yaml::Float(value as f64),
        visit_u128(value: u128) => Yaml::Float(value as f64)
    );

    fn visit_unit<E: Error>(self) -> Result<Yaml, E> {
        Ok(Yaml::Exact(Value::Null))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Yaml, A::Error> {
        let items = std::iter::from_fn(|| items.next_element().transpose());
        items.collect::<Result<_, _>>().map(Yaml::List)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Yaml, A::Error> {
        let entries = std::iter::from_fn(|| entries.next_entry().transpose());
        entries.collect::<Result<_, _>>().map(Yaml::Map)
    }
}
