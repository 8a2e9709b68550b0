//! The syntax of AWS's shared `config` and `credentials` files.

use std::collections::HashMap;
use std::path::Path;

use crate::security::read_file;

/// A section's values by lower-case name. A value that is nested under `s3 =` is named `s3.NAME`.
pub type Section = HashMap<String, String>;

/// A file's sections by name. `[profile x]` and `[x]` are one section, named `x`.
pub fn read_sections(path: &Path) -> Result<HashMap<String, Section>, String> {
    if !path.exists() || path == Path::new("/dev/null") {
        return Ok(HashMap::new());
    }
    parse(&read_text(path)?).map_err(|line| {
        format!("line {line} of {} is not NAME = VALUE in a [section]; correct it", path.display())
    })
}

/// A small file's text, from UTF-8 or from the UTF-16 that PowerShell writes.
pub fn read_text(path: &Path) -> Result<String, String> {
    let bytes = read_file(path)?;
    let Some(wide) = bytes.strip_prefix(b"\xff\xfe") else {
        return Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned());
    };
    let units = wide.as_chunks().0.iter().map(|it| u16::from_le_bytes(*it));
    Ok(String::from_utf16_lossy(&Vec::from_iter(units)))
}

/// The value without the white space and the quotes around it.
pub fn unquoted(value: &str) -> &str {
    let value = value.trim();
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    inside('"').or_else(|| inside('\'')).unwrap_or(value)
}

/// The error is only the number of a line, because the line may hold a secret.
fn parse(text: &str) -> Result<HashMap<String, Section>, usize> {
    let mut sections = HashMap::<String, Section>::new();
    let mut section = None;
    let mut parent: Option<(usize, String)> = None;
    for (number, line) in (1_usize..).zip(text.lines()) {
        let indent = line.len() - line.trim_start().len();
        let line = without_comment(line.trim());
        if line.is_empty() {
            continue;
        }
        if let Some(header) = line.strip_prefix('[') {
            let header = header.split_once(']').ok_or(number)?.0;
            let header = Vec::from_iter(header.split_whitespace()).join(" ");
            let name = unquoted(header.strip_prefix("profile ").unwrap_or(&header));
            section = Some(sections.entry(name.to_owned()).or_default());
            parent = None;
            continue;
        }
        let (name, value) = line.split_once(['=', ':']).ok_or(number)?;
        let (name, value) = (name.trim().to_ascii_lowercase(), unquoted(value));
        parent = parent.filter(|(outer, _)| *outer < indent);
        let name = match (&parent, value) {
            (_, "") => {
                parent.get_or_insert((indent, name));
                continue;
            }
            (Some((_, parent)), _) => format!("{parent}.{name}"),
            (None, _) => name,
        };
        section.as_mut().ok_or(number)?.insert(name, value.to_owned());
    }
    Ok(sections)
}

/// A comment starts a line or follows a value and white space. A secret may start with `#`.
pub fn without_comment(line: &str) -> &str {
    let mut before_marks = line.match_indices(['#', ';']).map(|(at, _)| &line[..at]);
    let value = line.split_once(['=', ':']).map_or("", |it| it.1).trim_start();
    let found = before_marks.find(|before| {
        let rest = &line[before.len()..];
        let starts_value = rest.len() == value.len() && !rest[1..].starts_with(' ');
        before.is_empty() || (before.ends_with([' ', '\t']) && !starts_value)
    });
    found.unwrap_or(line)
}
