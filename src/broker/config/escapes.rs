//! The value of a `KAFKA_*` variable. The images write it into `server.properties` as it stands,
//! so Java's syntax applies: a backslash joins lines, and two are one.

use super::source::Origin;
use super::{Notes, security, table};
use crate::format::java_properties;

/// The value as Kafka gets it; `None` when it is refused.
pub(super) fn read(name: &str, text: &str, origin: &Origin, notes: &mut Notes) -> Option<String> {
    let text = text.trim();
    let is_block = name.ends_with("jaas.config") || text.contains("-----BEGIN");
    let text = if is_block { with_line_ends(text) } else { text.to_owned() };
    let mut pairs =
        java_properties::parse(&format!("name={text}")).into_iter().map(|property| property.pair);
    let Some((_, value)) = pairs.next().flatten() else {
        let why = r"\u needs four hex digits; a backslash itself is written \\";
        notes.refuse(origin, why.to_owned());
        return None;
    };
    let further: Vec<_> = pairs.collect();
    if !further.is_empty() {
        let why = "Kafka takes only its first line as the value; end each line but the last with a \
                   backslash";
        let has_setting = further.iter().flatten().any(|(key, _)| table::is_known(key));
        if has_setting || security::is_about_access(name) {
            notes.refuse(origin, why.to_owned());
            return None;
        }
        notes.warn(origin, why.to_owned());
    }
    Some(value.trim().to_owned())
}

/// A login module or PEM text marks its own end, so its lines need no backslashes.
fn with_line_ends(text: &str) -> String {
    let is_continued = |line: &str| (line.len() - line.trim_end_matches('\\').len()) % 2 == 1;
    let end = |line: &str| if is_continued(line) { "\n" } else { "\\n\\\n" };
    text.lines().flat_map(|line| [line, end(line)]).collect()
}
