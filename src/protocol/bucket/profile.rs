//! The syntax of AWS's shared `config` and `credentials` files.

use std::collections::HashMap;
use std::path::Path;

use super::error::SettingError;
use crate::security::read_file;

/// A section's values by lower-case name. A value that is nested under `s3 =` is named `s3.NAME`.
pub type Section = HashMap<String, String>;

/// A name without a value, such as `s3 =`. The lines with a deeper indent are nested under it.
struct Parent {
    indent: usize,
    name: String,
}

/// A file's sections by name. `[profile x]` and `[x]` are one section, named `x`.
pub fn read_sections(path: &Path) -> Result<HashMap<String, Section>, SettingError> {
    if !path.exists() || path == Path::new("/dev/null") {
        return Ok(HashMap::new());
    }
    let text = read_text(path)?;
    parse(&text).map_err(|line| SettingError::Syntax { path: path.to_owned(), line })
}

/// A small file's text, from UTF-8 or from the UTF-16 that PowerShell writes.
pub fn read_text(path: &Path) -> Result<String, SettingError> {
    let bytes = read_file(path).map_err(SettingError::UnreadableFile)?;
    let Some(wide) = bytes.strip_prefix(b"\xff\xfe") else {
        return Ok(String::from_utf8_lossy(&bytes).trim_start_matches('\u{feff}').to_owned());
    };
    let (pairs, _) = wide.as_chunks();
    let units = pairs.iter().copied().map(u16::from_le_bytes);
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
    let mut parent: Option<Parent> = None;
    for (number, line) in (1_usize..).zip(text.lines()) {
        let indent = line.len() - line.trim_start().len();
        let line = without_comment(line.trim());
        if line.is_empty() {
            continue;
        }
        if let Some(header) = line.strip_prefix('[') {
            let name = section_name(header).ok_or(number)?;
            section = Some(sections.entry(name).or_default());
            parent = None;
            continue;
        }
        let (name, value) = line.split_once(['=', ':']).ok_or(number)?;
        let mut name = name.trim().to_ascii_lowercase();
        let value = unquoted(value);
        parent = parent.filter(|parent| parent.indent < indent);
        if value.is_empty() {
            parent.get_or_insert(Parent { indent, name });
            continue;
        }
        if let Some(parent) = &parent {
            name = format!("{}.{name}", parent.name);
        }
        section.as_mut().ok_or(number)?.insert(name, value.to_owned());
    }
    Ok(sections)
}

/// Reads the rest of a line that begins with `[`.
fn section_name(header: &str) -> Option<String> {
    let (inside, _) = header.split_once(']')?;
    let words = Vec::from_iter(inside.split_whitespace()).join(" ");
    let name = words.strip_prefix("profile ").unwrap_or(&words);
    Some(unquoted(name).to_owned())
}

/// A comment starts a line or follows a value and white space. A secret may start with `#`.
pub fn without_comment(line: &str) -> &str {
    let (_, value) = line.split_once(['=', ':']).unwrap_or_default();
    let value_at = line.len() - value.trim_start().len();
    for (at, _) in line.match_indices(['#', ';']) {
        let before = &line[..at];
        let follows_space = before.ends_with([' ', '\t']);
        let starts_value = at == value_at && !line[at + 1..].starts_with(' ');
        if before.is_empty() || (follows_space && !starts_value) {
            return before;
        }
    }
    line
}
