//! A record as one line of JSON, as `consume --json` and the REST port show it.

use std::io::{self, Write};

use base64::display::Base64Display;
use base64::prelude::BASE64_STANDARD;

use crate::format::record::RecordView;

/// A record with its topic, partition and offset.
#[derive(Clone, Copy, Debug)]
pub struct Located<'a> {
    /// The topic's name.
    pub topic: &'a str,
    /// The partition.
    pub partition: i32,
    /// The record's offset.
    pub offset: i64,
    /// The record.
    pub record: RecordView<'a>,
}

/// Writes the record and a line break.
///
/// # Errors
/// Writing to `out` has failed.
pub fn write_line(out: &mut impl Write, located: &Located<'_>) -> io::Result<()> {
    out.write_all(b"{\"headers\":[")?;
    for (index, (name, value)) in located.record.headers.enumerate() {
        if 0 < index {
            out.write_all(b",")?;
        }
        out.write_all(b"{\"name\":")?;
        write_bytes(out, Some(name))?;
        out.write_all(b",\"value\":")?;
        write_bytes(out, value)?;
        out.write_all(b"}")?;
    }
    out.write_all(b"],\"key\":")?;
    write_bytes(out, located.record.key)?;
    let offset = located.offset;
    let partition = located.partition;
    let time = located.record.timestamp.0;
    write!(out, ",\"offset\":{offset},\"partition\":{partition},\"timestamp\":{time},\"topic\":")?;
    serde_json::to_writer(&mut *out, located.topic)?;
    out.write_all(b",\"value\":")?;
    write_bytes(out, located.record.value)?;
    out.write_all(b"}\n")
}

/// Writes UTF-8 as a JSON string, and other bytes as `{"base64":"..."}`.
fn write_bytes(out: &mut impl Write, bytes: Option<&[u8]>) -> io::Result<()> {
    let Some(bytes) = bytes else { return out.write_all(b"null") };
    match std::str::from_utf8(bytes) {
        Ok(text) => serde_json::to_writer(out, text).map_err(io::Error::from),
        Err(_) => write!(out, "{{\"base64\":\"{}\"}}", Base64Display::new(bytes, &BASE64_STANDARD)),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::format::batch::Codec;
    use crate::format::record::{BatchBuilder, NewRecord, RecordsIter};
    use crate::units::Timestamp;

    #[test]
    fn json_keeps_null_text_and_bytes_apart() {
        let headers: [(&[u8], Option<&[u8]>); 2] = [(b"a", Some(b"1")), (b"b", None)];
        let mut builder = BatchBuilder::new(Codec::None);
        let value = NewRecord::value(Timestamp(5), &[0xff, 0x00]);
        builder.push(&NewRecord { headers: &headers, ..value });
        let batch = builder.build();
        let mut records = RecordsIter::new(batch.header(), batch.payload());
        let record = records.next().expect("one").expect("well-formed");
        let located = Located { topic: "t", partition: 3, offset: 42, record };
        let mut line = Vec::new();
        write_line(&mut line, &located).expect("memory takes it");
        let json: Value = serde_json::from_slice(&line).expect("JSON");
        let expected = json!({
            "topic": "t", "partition": 3, "offset": 42, "timestamp": 5,
            "key": null, "value": {"base64": "/wA="},
            "headers": [{"name": "a", "value": "1"}, {"name": "b", "value": null}],
        });
        assert_eq!(json, expected);
    }
}
