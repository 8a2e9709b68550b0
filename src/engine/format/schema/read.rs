//! Decodes records by their field lists.

use super::{Field, Kind, Schema, SchemaError, Value};
use crate::format::compact::{CompactError, Prefix, Reader};
use crate::format::{id, java_text};
use crate::units::{u64_of, usize_of};

/// Kafka's generated code rejects longer strings, in the classic and the flexible encoding.
const TEXT_BYTES_MAX: usize = 0x7fff;

impl Schema {
    /// Decodes the record that fills `bytes`. Tagged fields that have their default value are left
    /// out, as in Kafka's tools. Unknown tags are skipped.
    ///
    /// # Errors
    /// [`SchemaError`].
    pub fn decode(&self, version: i16, bytes: &[u8]) -> Result<Value, SchemaError> {
        let mut reader = Reader::new(bytes);
        let value = self.decode_front(version, &mut reader)?;
        reader.end()?;
        Ok(value)
    }

    /// Reads one record as [`Self::decode`] does, and leaves the bytes after it in the reader.
    ///
    /// # Errors
    /// [`SchemaError`].
    pub fn decode_front(
        &self,
        version: i16,
        reader: &mut Reader<'_>,
    ) -> Result<Value, SchemaError> {
        if !self.versions.contains(version) {
            return Err(SchemaError::Version { record: self.name, version });
        }
        let encoding = Encoding { version, is_flexible: self.flexible.contains(version) };
        encoding.read_struct(&self.fields, reader)
    }
}

/// The version of the record that is being read, and whether that version is a flexible one.
#[derive(Clone, Copy)]
struct Encoding {
    version: i16,
    is_flexible: bool,
}

impl Encoding {
    fn read_struct(self, fields: &[Field], reader: &mut Reader<'_>) -> Result<Value, SchemaError> {
        let mut values: Vec<Option<Value>> = vec![None; fields.len()];
        for (field, value) in fields.iter().zip(&mut values) {
            if field.is_inline(self.version) {
                *value = Some(self.read_field(field, reader)?);
            }
        }
        if self.is_flexible {
            self.read_tagged_fields(fields, &mut values, reader)?;
        }

        let mut named_values = Vec::new();
        for (field, value) in fields.iter().zip(values) {
            if let Some(value) = value {
                named_values.push((field.name, value));
            }
        }
        Ok(Value::Struct(named_values))
    }

    /// Reads the tagged fields into `values`, which has one element for each of `fields`.
    ///
    /// As in Kafka's generated code, tags may come in any order, the last value of a repeated tag
    /// wins, and the announced size is used only to skip an unknown tag.
    fn read_tagged_fields(
        self,
        fields: &[Field],
        values: &mut [Option<Value>],
        reader: &mut Reader<'_>,
    ) -> Result<(), SchemaError> {
        let count = reader.uvarint()?;
        for _ in 0..count {
            let tag = reader.uvarint()?;
            let size = reader.uvarint()?;
            let has_tag = |field: &Field| field.tag_in(self.version) == Some(tag);
            let Some(index) = fields.iter().position(has_tag) else {
                reader.take(usize_of(size.into()))?;
                continue;
            };
            let field = &fields[index];
            let value = self.read_field(field, reader)?;
            values[index] = if field.is_default(&value) { None } else { Some(value) };
        }
        Ok(())
    }

    /// Reads a field's value. An error gets the name of the innermost field that has failed.
    fn read_field(self, field: &Field, reader: &mut Reader<'_>) -> Result<Value, SchemaError> {
        let is_nullable = field.nullable.contains(self.version);
        self.read_value(&field.kind, is_nullable, reader).map_err(|error| match error {
            SchemaError::Bytes(error) => SchemaError::Field { field: field.name, error },
            other => other,
        })
    }

    fn read_value(
        self,
        kind: &Kind,
        is_nullable: bool,
        reader: &mut Reader<'_>,
    ) -> Result<Value, SchemaError> {
        let value = match kind {
            Kind::Bool => Value::Bool(reader.i8()? != 0),
            Kind::Int8 => Value::Number(reader.i8()?.into()),
            Kind::Int16 => Value::Number(reader.i16()?.into()),
            Kind::Int32 => Value::Number(reader.i32()?.into()),
            Kind::Int64 => Value::Number(reader.i64()?),
            Kind::Uint16 => Value::Number(u16::from_be_bytes(reader.array()?).into()),
            Kind::Float64 => Value::Float(f64::from_be_bytes(reader.array()?)),
            Kind::Uuid => Value::Text(id::encode(reader.array()?)),
            Kind::String => match self.read_text_length(reader)? {
                Some(length) => Value::Text(java_text::text(reader.take(length)?).into_owned()),
                None => null_if_allowed(is_nullable)?,
            },
            Kind::Bytes => match self.read_length(reader)? {
                Some(length) => Value::Bytes(reader.take(length)?.to_vec()),
                None => null_if_allowed(is_nullable)?,
            },
            Kind::Array(item_kind) => match self.read_length(reader)? {
                Some(length) => self.read_items(item_kind, length, reader)?,
                None => null_if_allowed(is_nullable)?,
            },
            Kind::Struct(fields) if is_nullable => {
                // A nullable struct begins with a byte that is 1 if the struct is present. Null is
                // -1 in an inline field, and 0 in a tagged one.
                let is_present = reader.i8()? > 0;
                if is_present { self.read_struct(fields, reader)? } else { Value::Null }
            }
            Kind::Struct(fields) => self.read_struct(fields, reader)?,
        };
        Ok(value)
    }

    fn read_items(
        self,
        item_kind: &Kind,
        length: usize,
        reader: &mut Reader<'_>,
    ) -> Result<Value, SchemaError> {
        if reader.left() < length {
            let announced = u64_of(length);
            let left = u64_of(reader.left());
            return Err(CompactError::Items { announced, left }.into());
        }
        let mut items = Vec::new();
        for _ in 0..length {
            let left_before = reader.left();
            let is_nullable = false;
            items.push(self.read_value(item_kind, is_nullable, reader)?);
            if reader.left() == left_before {
                // Items that take no bytes are rejected: the input could announce billions of them.
                return Err(CompactError::Truncated.into());
            }
        }
        Ok(Value::List(items))
    }

    /// Reads the length of a string. Returns `None` for null.
    fn read_text_length(self, reader: &mut Reader<'_>) -> Result<Option<usize>, CompactError> {
        let announced = reader.prefix(Prefix::of_text(self.is_flexible))?;
        let Ok(length) = usize::try_from(announced) else { return Ok(None) };
        if length > TEXT_BYTES_MAX {
            return Err(CompactError::LongText(u64_of(length)));
        }
        Ok(Some(length))
    }

    /// Reads the length of an array or of bytes. Returns `None` for null.
    fn read_length(self, reader: &mut Reader<'_>) -> Result<Option<usize>, CompactError> {
        let announced = reader.prefix(Prefix::of_items(self.is_flexible))?;
        Ok(usize::try_from(announced).ok())
    }
}

fn null_if_allowed(is_nullable: bool) -> Result<Value, CompactError> {
    if is_nullable { Ok(Value::Null) } else { Err(CompactError::Null) }
}

impl Field {
    /// Whether `value` is the field's default. Without an explicit default, that is zero, false or
    /// empty.
    fn is_default(&self, value: &Value) -> bool {
        match (value, self.default) {
            (Value::Null, default) => default == Some("null"),
            (_, Some("null")) => false,
            (Value::Number(number), default) => {
                let default = default.map_or(Ok(0), str::parse);
                *number == default.expect("the default of a number is one")
            }
            (Value::Bool(is_true), Some("true")) => *is_true,
            (Value::Bool(is_true), _) => !is_true,
            (Value::Text(text), default) if self.kind == Kind::Uuid => {
                default.is_none() && *text == id::encode([0; 16])
            }
            (Value::Text(text), default) => text.as_str() == default.unwrap_or_default(),
            (Value::List(items), _) => items.is_empty(),
            (Value::Bytes(bytes), _) => bytes.is_empty(),
            (Value::Float(_) | Value::Struct(_), _) => false,
        }
    }
}
