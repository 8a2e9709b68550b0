//! The value of a `KAFKA_*` variable. Kafka's container images copy it unchanged into
//! `server.properties`, so Java's syntax applies: a backslash at the end of a line joins the next
//! line to it, and two backslashes stand for one.

use super::source::Origin;
use super::{Notes, security, table};
use crate::format::java_properties;

/// The value of the setting `name` as Kafka would get it; `None` if the text is refused.
pub(super) fn read(name: &str, text: &str, origin: &Origin, notes: &mut Notes) -> Option<String> {
    let text = text.trim();
    // A login module or PEM text marks its own end, so its lines need no backslashes.
    let is_block = name.ends_with("jaas.config") || text.contains("-----BEGIN");
    let text = if is_block { continue_every_line(text) } else { text.to_owned() };

    let mut properties = java_properties::parse(&format!("name={text}")).into_iter();
    let Some((_, value)) = properties.next().and_then(|property| property.pair) else {
        let why = r"\u needs four hex digits; a backslash itself is written \\";
        notes.refuse(origin, why.to_owned());
        return None;
    };

    let extra_lines: Vec<_> = properties.map(|property| property.pair).collect();
    if !extra_lines.is_empty() {
        let why = "Kafka takes only its first line as the value; end each line but the last with a \
                   backslash";
        let has_setting =
            extra_lines.iter().flatten().any(|(extra_name, _)| table::is_known(extra_name));
        if has_setting || security::is_about_access(name) {
            notes.refuse(origin, why.to_owned());
            return None;
        }
        notes.warn(origin, why.to_owned());
    }
    Some(value.trim().to_owned())
}

/// Escapes the line ends, so that Java reads all lines as one value.
fn continue_every_line(text: &str) -> String {
    let mut escaped = String::new();
    for line in text.lines() {
        escaped.push_str(line);
        let trailing_backslashes = line.len() - line.trim_end_matches('\\').len();
        let is_continued = trailing_backslashes % 2 == 1;
        if !is_continued {
            // This is an escaped newline, followed by the backslash that continues the line.
            escaped.push_str(r"\n\");
        }
        escaped.push('\n');
    }
    escaped
}
