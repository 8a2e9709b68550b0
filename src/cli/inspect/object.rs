//! Builds the JSON objects that the offline tools print, one on each line.

use crate::format::schema::Value;

/// Builds an object whose first field, `kind`, says what the object describes.
pub fn object(kind: &str, fields: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    let kind = ("kind", Value::Text(kind.to_owned()));
    Value::Struct([kind].into_iter().chain(fields).collect())
}

/// Converts a value to a JSON string.
pub fn text(value: impl ToString) -> Value {
    Value::Text(value.to_string())
}

/// Converts an integer to a JSON number.
pub fn number(value: impl Into<i64>) -> Value {
    Value::Number(value.into())
}

/// Converts a position or a size to a JSON number.
pub fn long(value: u64) -> Value {
    Value::Number(i64::try_from(value).expect("positions and sizes have 63 bits"))
}

/// Converts an optional integer to a JSON number or to `null`.
pub fn or_null(value: Option<i64>) -> Value {
    value.map_or(Value::Null, Value::Number)
}
