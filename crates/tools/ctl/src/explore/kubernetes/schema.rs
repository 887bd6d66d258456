//! Names the fields of an object with the generated table, which decision 085 describes.
//!
//! *Invariants.* A field that the table lacks, or whose value does not have the table's type, is
//! shown by its number.

use std::sync::LazyLock;

use base::time::Timestamp;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;

use super::document::{DEPTH_MAX, Item, quote};
use super::protobuf::{Fields, Wire, by_number, find};

static TABLE: LazyLock<Value> =
    LazyLock::new(|| serde_json::from_str(include_str!("table.json")).expect("the table is JSON"));

/// The message for unknown kinds. It has only the metadata.
const ANY_KIND: &str = "PartialObjectMetadata";

pub(super) fn object(version: &str, kind: &str, fields: Fields<'_>) -> Item {
    let name = TABLE["kinds"][format!("{version} {kind}")].as_str().unwrap_or(ANY_KIND);
    Item::Map(message(name, fields, "", 0))
}

/// `path` has the numbers of the fields through which the message is inlined.
fn message(name: &str, mut fields: Fields<'_>, path: &str, depth: usize) -> Vec<(String, Item)> {
    let mut entries = Vec::new();
    for row in TABLE["messages"][name].as_str().unwrap_or_default().split_terminator(',') {
        let mut words = row.split(' ');
        let [number, name, kind, rule] = std::array::from_fn(|_| words.next().unwrap_or_default());
        let number = number.parse().expect("a field in the table begins with its number");
        let named = |item| vec![(name.to_owned(), item)];
        let decoded = match fields.get(&number).map(Vec::as_slice) {
            None => (rule == "!").then(|| named(Item::null())),
            Some([Wire::Varint(0) | Wire::Bytes([])]) if rule == "?" => Some(Vec::new()),
            Some([value]) if name.is_empty() => value
                .fields()
                .map(|inlined| message(kind, inlined, &format!("{path}{number}."), depth)),
            Some(values) => field(kind, values, depth).map(named),
        };
        if let Some(decoded) = decoded {
            entries.extend(decoded);
            fields.remove(&number);
        }
    }
    entries.extend(by_number(&fields, path, depth));
    entries
}

fn field(kind: &str, values: &[Wire<'_>], depth: usize) -> Option<Item> {
    if let Some(kind) = kind.strip_prefix("[]") {
        let items = values.iter().map(|value| single(kind, *value, depth));
        return items.collect::<Option<_>>().map(Item::List);
    }
    if let Some(kind) = kind.strip_prefix("{}") {
        let entries = values.iter().map(|entry| {
            let entry = wrapper(*entry, 2)?;
            let value = single(kind, find(&entry, 2).unwrap_or(Wire::Bytes(&[])), depth)?;
            Some((find(&entry, 1)?.text()?.to_owned(), value))
        });
        return entries.collect::<Option<_>>().map(Item::Map);
    }
    if let [value] = values { single(kind, *value, depth) } else { None }
}

fn single(kind: &str, value: Wire<'_>, depth: usize) -> Option<Item> {
    Some(match kind {
        "string" => Item::Text(value.text()?.to_owned()),
        "int" => Item::Literal(value.int()?.to_string()),
        "bool" => Item::Literal((value.int()? != 0).to_string()),
        "bytes" => {
            let text = value.readable_text().filter(|text| !text.is_empty());
            let comment = text.map(|text| format!(" # {}", quote(text))).unwrap_or_default();
            Item::Literal(quote(&STANDARD.encode(value.bytes()?)) + &comment)
        }
        "time" | "microtime" | "json" | "[]string" if value.bytes()?.is_empty() => Item::null(),
        "time" => Item::Text(format!("{:.0}", time(value)?)),
        "microtime" => Item::Text(format!("{:.6}", time(value)?)),
        "json" => Item::from_json(find(&wrapper(value, 1)?, 1)?.bytes()?)?,
        "[]string" => field(kind, wrapper(value, 1)?.get(&1)?, depth)?,
        "quantity" => single("string", find(&wrapper(value, 1)?, 1)?, depth)?,
        "intstr" => {
            let choice = wrapper(value, 3)?;
            match find(&choice, 1).map_or(Some(0), Wire::int)? {
                0 => single("int", find(&choice, 2)?, depth)?,
                _ => single("string", find(&choice, 3)?, depth)?,
            }
        }
        _ if depth == DEPTH_MAX => return None,
        _ => Item::Map(message(kind, value.fields()?, "", depth + 1)),
    })
}

/// The fields of a message that stands for one value, unless it has one after the number `last`.
fn wrapper(value: Wire<'_>, last: u32) -> Option<Fields<'_>> {
    value.fields().filter(|fields| fields.keys().all(|number| *number <= last))
}

fn time(value: Wire<'_>) -> Option<Timestamp> {
    let fields = wrapper(value, 2)?;
    let part = |number| find(&fields, number).map_or(Some(0), Wire::int);
    let nanoseconds = u32::try_from(part(2)?).ok()?;
    Timestamp::new(part(1)?, nanoseconds.try_into().ok()?).ok()
}
