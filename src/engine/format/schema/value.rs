//! Decoded values, and their JSON as Kafka's tools print it.

use std::fmt::Write;

const BASE64: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

/// A field's value, or a whole record's.
#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    /// No value.
    Null,
    /// A boolean.
    Bool(bool),
    /// A number of any width.
    Number(i64),
    /// A floating point number.
    Float(f64),
    /// A string, or a UUID in Kafka's base64 notation.
    Text(String),
    /// Bytes; base64 in JSON.
    Bytes(Vec<u8>),
    /// An array.
    List(Vec<Value>),
    /// Names and values in the order of the field list.
    Struct(Vec<(&'static str, Value)>),
}

impl Value {
    /// Returns a struct's field of this name, or `None` if there is no such field or the value is
    /// not a struct.
    pub fn get(&self, name: &str) -> Option<&Value> {
        let Value::Struct(fields) = self else { return None };
        let (_, value) = fields.iter().find(|(field_name, _)| *field_name == name)?;
        Some(value)
    }

    /// Returns a mutable reference to a struct's field of this name.
    pub fn get_mut(&mut self, name: &str) -> Option<&mut Value> {
        let Value::Struct(fields) = self else { return None };
        let (_, value) = fields.iter_mut().find(|(field_name, _)| *field_name == name)?;
        Some(value)
    }

    /// Returns the value as JSON, on one line and without spaces.
    pub fn to_json(&self) -> String {
        let mut out = String::new();
        self.write_json(&mut out);
        out
    }

    /// Appends the value as JSON.
    pub fn write_json(&self, out: &mut String) {
        match self {
            Value::Null => out.push_str("null"),
            Value::Bool(is_true) => out.push_str(if *is_true { "true" } else { "false" }),
            Value::Number(number) => push(out, format_args!("{number}")),
            Value::Float(number) => out.push_str(&java_double(*number)),
            Value::Text(text) => write_text(text, out),
            Value::Bytes(bytes) => write_base64(bytes, out),
            Value::List(items) => {
                out.push('[');
                for (index, item) in items.iter().enumerate() {
                    if index != 0 {
                        out.push(',');
                    }
                    item.write_json(out);
                }
                out.push(']');
            }
            Value::Struct(fields) => {
                out.push('{');
                for (index, (name, value)) in fields.iter().enumerate() {
                    if index != 0 {
                        out.push(',');
                    }
                    write_text(name, out);
                    out.push(':');
                    value.write_json(out);
                }
                out.push('}');
            }
        }
    }
}

fn push(out: &mut String, formatted: std::fmt::Arguments<'_>) {
    out.write_fmt(formatted).expect("a string takes everything");
}

/// Appends a JSON string. Like Java's Jackson library, it escapes only the characters that JSON
/// requires, and writes hexadecimal digits in capitals (`\u001F`).
pub fn write_text(text: &str, out: &mut String) {
    out.push('"');
    for character in text.chars() {
        match character {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            '\0'..'\u{20}' => push(out, format_args!("\\u{:04X}", u32::from(character))),
            _ => out.push(character),
        }
    }
    out.push('"');
}

/// Appends a JSON string with the bytes in padded base64.
fn write_base64(bytes: &[u8], out: &mut String) {
    out.push('"');
    for group in bytes.chunks(3) {
        let byte = |index: usize| u32::from(group.get(index).copied().unwrap_or_default());
        let bits = (byte(0) << 16) | (byte(1) << 8) | byte(2);
        // A group of n bytes needs n + 1 characters, and is padded to four.
        let characters = group.len() + 1;
        for index in 0..characters {
            let sextet = (bits >> (18 - 6 * index)) & 0x3f;
            let sextet = usize::try_from(sextet).expect("six bits");
            out.push(char::from(BASE64[sextet]));
        }
        for _ in characters..4 {
            out.push('=');
        }
    }
    out.push('"');
}

/// Formats a number as Java's `Double.toString` does.
fn java_double(number: f64) -> String {
    let magnitude = number.abs();
    if number == 0.0 || (1e-3..1e7).contains(&magnitude) {
        return format!("{number:?}");
    }
    if number.is_nan() {
        return "NaN".to_owned();
    }
    if number.is_infinite() {
        let sign = if number < 0.0 { "-" } else { "" };
        return format!("{sign}Infinity");
    }

    // In scientific notation, Java always writes a decimal point.
    let text = format!("{number:e}");
    let (digits, exponent) = text.split_once('e').expect("the form has an exponent");
    let point = if digits.contains('.') { "" } else { ".0" };
    format!("{digits}{point}E{exponent}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_is_written_as_jackson_does() {
        let value = Value::Struct(vec![
            ("text", Value::Text("a\"\\\u{1}\u{1f}\n\u{7f}é".to_owned())),
            (
                "bytes",
                Value::List(vec![
                    Value::Bytes(vec![]),
                    Value::Bytes(vec![0xfb]),
                    Value::Bytes(vec![0xfb, 0xff]),
                    Value::Bytes(vec![0xfb, 0xff, 0xfe]),
                ]),
            ),
            ("more", Value::List(vec![Value::Null, Value::Bool(true), Value::Number(-1)])),
        ]);
        let expected = "{\"text\":\"a\\\"\\\\\\u0001\\u001F\\n\u{7f}é\",\
                        \"bytes\":[\"\",\"+w==\",\"+/8=\",\"+//+\"],\"more\":[null,true,-1]}";
        assert_eq!(value.to_json(), expected);
    }

    #[test]
    fn numbers_with_a_point_are_java_s() {
        for (number, text) in [
            (0.0, "0.0"),
            (1.0, "1.0"),
            (0.001, "0.001"),
            (0.0009, "9.0E-4"),
            (1_048_576.0, "1048576.0"),
            (10_485_760.0, "1.048576E7"),
            (-2e7, "-2.0E7"),
            (f64::INFINITY, "Infinity"),
        ] {
            assert_eq!(java_double(number), text);
        }
    }
}
