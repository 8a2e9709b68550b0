//! The configuration file: its encoding, and whether it is TOML or Kafka's `server.properties`.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::source::{self, Given, Origin, SyntaxError};
use super::{ConfigFault, FILE_BYTES_MAX, is_secret, table};
use crate::format::java_properties::{self, Property};
use crate::units::u64_of;

/// The largest number of settings in a file. Kafka knows some 350 names.
const SETTINGS_MAX: usize = 2000;
const NAME_BYTES_MAX: usize = 255;

/// The keys that a command reads and that only librdkafka knows.
const LIBRDKAFKA_KEYS: [&str; 10] = [
    "sasl.mechanisms",
    "sasl.username",
    "sasl.password",
    "sasl.oauthbearer.client.id",
    "sasl.oauthbearer.client.secret",
    "sasl.oauthbearer.extensions",
    "ssl.ca.location",
    "ssl.certificate.location",
    "ssl.key.location",
    "https.ca.location",
];

/// The keys that both librdkafka and Java know, and whose values may have a backslash.
const SHARED_KEYS: [&str; 5] = [
    "client.id",
    "sasl.oauthbearer.scope",
    "ssl.key.password",
    "ssl.keystore.location",
    "ssl.keystore.password",
];

/// The prefixes of the keys that only Java knows.
const JAVA_KEYS: [&str; 5] = [
    "sasl.jaas.config",
    "ssl.truststore.",
    "ssl.keystore.type",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
];

/// The reason why a properties file can't be used. The caller adds the path.
#[derive(Debug, thiserror::Error)]
pub enum PropertiesError {
    /// The file can't be read as text.
    #[error(transparent)]
    Unreadable(#[from] io::Error),
    /// The line with this number is not a setting.
    #[error("line {0} is not NAME=VALUE")]
    NotASetting(usize),
}

/// The reason why a TOML file can't be used. `E` is the error of the caller's check.
#[derive(Debug, thiserror::Error)]
pub enum TomlError<E> {
    /// The file at this path can't be read as text.
    #[error("{}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    /// The text at this place is not valid TOML; the second field has the parser's message.
    #[error("{0}: {1}")]
    Syntax(Origin, String),
    /// The caller's check has refused the setting at this place.
    #[error("{0}: {1}")]
    Refused(Origin, E),
    /// The setting of this name is set for the second time at this place.
    #[error("{0}: {1:?} is set twice")]
    Repeated(Origin, String),
}

/// The reason why a file yields no password.
#[derive(Debug, thiserror::Error)]
pub enum PasswordFileError {
    /// The file at this path can't be read as text.
    #[error("{0:?}: {1}")]
    Unreadable(PathBuf, io::Error),
    /// The file at this path is blank, or has several lines.
    #[error("{0:?} must hold the password as its one line")]
    NotOneLine(PathBuf),
}

/// Reads the settings of a file, and reports each line that is not a valid setting.
pub(super) fn read(path: &Path) -> Result<(Vec<Given>, Vec<SyntaxError>), ConfigFault> {
    let unreadable = |why| ConfigFault::Unreadable { path: path.display().to_string(), why };
    let text = text(path).map_err(|error| unreadable(error.to_string()))?;
    let properties = java_properties::parse(&text);
    if properties.len() > SETTINGS_MAX {
        return Err(unreadable(format!("it has more than {SETTINGS_MAX} settings")));
    }
    if toml::de::DeTable::parse(&text).is_ok() || is_meant_as_toml(&properties) {
        return Ok(source::parse_file(path, &text));
    }
    let mut given = Vec::new();
    let mut errors = Vec::new();
    let mut follows_secret = false;
    for Property { line, pair, inner_names } in properties {
        let origin = Origin::File { path: path.into(), line };
        let text = match pair {
            Some((name, value)) if swallows(&name, &value, &inner_names) => {
                "a backslash at a line's end makes the next setting part of this value; remove it"
            }
            Some((name, value)) if follows_secret && is_fragment(&name, &value) => {
                "not NAME=VALUE; if it belongs to the secret above, end the line before it with a \
                 backslash"
            }
            Some((name, value)) if is_name(&name) => {
                follows_secret = is_secret(&name);
                let value = value.trim().to_owned();
                given.push(Given { name, value, origin, is_kafkas: true });
                continue;
            }
            // Not shown: it may be a part of a key or password that has lost its backslash.
            Some(_) => "not NAME=VALUE (the file is no valid TOML, so it is read as properties)",
            None => r"\u needs four hex digits; a backslash itself is written \\",
        };
        errors.push(SyntaxError { origin, text: text.to_owned() });
    }
    // Unknown names are tolerated beside known ones. A file with only unknown names is probably
    // meant for another program.
    if !given.iter().any(|setting| table::is_known(&setting.name)) {
        for setting in &mut given {
            setting.is_kafkas = false;
        }
    }
    Ok((given, errors))
}

/// Reads a Java properties file in any supported encoding.
///
/// # Errors
/// If the file can't be read, or a line is not a setting.
pub fn read_properties(path: &Path) -> Result<BTreeMap<String, String>, PropertiesError> {
    pairs(&text(path)?)
}

/// The properties of a Java client or of kcat, which knows no escapes. A backslash stands for
/// itself in librdkafka's own keys, and in the keys of both unless the file has one of Java's.
///
/// # Errors
/// As [`read_properties`].
pub fn read_client_properties(path: &Path) -> Result<BTreeMap<String, String>, PropertiesError> {
    let text = text(path)?;
    let key = |line: &str| line.split_once('=').unwrap_or_default().0.trim().to_lowercase();
    let is_librdkafkas = |line: &str| LIBRDKAFKA_KEYS.contains(&key(line).as_str());
    let is_javas =
        |line: &str| JAVA_KEYS.iter().any(|java_key| line.trim_start().starts_with(java_key));
    let is_for_kcat = text.lines().any(is_librdkafkas) && !text.lines().any(is_javas);
    let is_shared = |line: &str| SHARED_KEYS.contains(&key(line).as_str());
    let escaped = |line: &str| {
        let has_literal_backslashes = is_librdkafkas(line) || (is_for_kcat && is_shared(line));
        if has_literal_backslashes { line.replace('\\', r"\\") } else { line.to_owned() }
    };
    let lines: Vec<_> = text.lines().map(escaped).collect();
    pairs(&lines.join("\n"))
}

/// Reads a TOML file, however it was saved, as dotted names with values. `check` sees each pair
/// and returns the value to keep.
///
/// # Errors
/// The path, the line and the cause. The line is not quoted, because it may hold a secret.
pub fn read_toml<E>(
    path: &Path,
    check: impl Fn(&str, &str) -> Result<String, E>,
) -> Result<BTreeMap<String, String>, TomlError<E>> {
    let text = text(path).map_err(|error| TomlError::Unreadable(path.to_owned(), error))?;
    let (given, errors) = source::parse_toml(path, &text, "write NAME = \"VALUE\", as in TOML");
    if let Some(SyntaxError { origin, text }) = errors.into_iter().next() {
        return Err(TomlError::Syntax(origin, text));
    }
    let mut settings = BTreeMap::new();
    for Given { name, value, origin, .. } in given {
        let name = name.to_lowercase();
        let value = check(&name, &value).map_err(|why| TomlError::Refused(origin.clone(), why))?;
        if settings.insert(name.clone(), value).is_some() {
            return Err(TomlError::Repeated(origin, name));
        }
    }
    Ok(settings)
}

fn pairs(text: &str) -> Result<BTreeMap<String, String>, PropertiesError> {
    let properties = java_properties::parse(text);
    let pair = |Property { line, pair, .. }| match pair {
        Some((name, value)) if is_name(&name) => Ok((name.to_lowercase(), value.trim().to_owned())),
        _ => Err(PropertiesError::NotASetting(line)),
    };
    properties.into_iter().map(pair).collect()
}

/// Reads a password: the only line of the file that isn't blank. Blanks around the line are part
/// of the password, and cause a warning.
///
/// # Errors
/// If the file can't be read, or does not have exactly one such line.
pub fn read_password(path: &Path, warn: impl FnOnce(String)) -> Result<String, PasswordFileError> {
    let text = text(path).map_err(|error| PasswordFileError::Unreadable(path.to_owned(), error))?;
    let mut lines = text.lines().filter(|line| !line.trim().is_empty());
    let (Some(line), None) = (lines.next(), lines.next()) else {
        return Err(PasswordFileError::NotOneLine(path.to_owned()));
    };
    if line != line.trim() {
        warn(format!("the password in {path:?} begins or ends with a blank, which is part of it"));
    }
    Ok(line.to_owned())
}

/// Whether a trailing backslash has made a known setting part of this value. The lost setting may
/// be one that protects the server, or a password that would be printed with the value. Only a
/// login module has options with such names, before its semicolon.
fn swallows(name: &str, value: &str, inner_names: &[String]) -> bool {
    let is_module = name.ends_with("jaas.config") && value.trim_end().ends_with(';');
    !is_module && inner_names.iter().any(|inner_name| table::is_known(inner_name))
}

/// Whether a line looks like the continuation of a secret rather than like a setting.
fn is_fragment(name: &str, value: &str) -> bool {
    !table::is_known(name) && !is_secret(name) && (value.is_empty() || !name.contains('.'))
}

/// Nearly any text is valid as properties, TOML with a slip in it too. Quotes and brackets speak
/// for TOML, words without quotes against it.
fn is_meant_as_toml(properties: &[Property]) -> bool {
    let is_marked = |text: &str| text.starts_with(['"', '\'', '[']);
    let is_word = |text: &str| {
        let text = text.split('#').next().unwrap_or_default().trim();
        text.parse::<f64>().is_err() && text.parse::<bool>().is_err()
    };
    let pairs = properties.iter().filter_map(|property| property.pair.as_ref());
    let (marked, others): (Vec<_>, Vec<_>) =
        pairs.partition(|(name, value)| is_marked(name) || is_marked(value));
    // The options of a login module have quotes, and look like TOML without their backslashes.
    !others.iter().any(|(name, _)| name.ends_with("jaas.config"))
        && marked.len() >= others.iter().filter(|(_, value)| is_word(value)).count().max(1)
}

fn is_name(text: &str) -> bool {
    /// A longer word without a dot is rather a line of base64.
    const WORD_BYTES_MAX: usize = 40;
    let bytes_max = if text.contains('.') { NAME_BYTES_MAX } else { WORD_BYTES_MAX };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=bytes_max).contains(&text.len()) && text.bytes().all(is_plain)
}

/// The text without a byte order mark, its lines ending in `\n`.
pub(super) fn text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    // A pipe or a device has no length to ask for.
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if u64_of(bytes.len()) > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    let text = decoded(&bytes).filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| io::Error::other("it is not text; save it as UTF-8"))?;
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Decodes UTF-16 if there is a byte order mark for it, and UTF-8 otherwise. Bytes that are not
/// valid UTF-8 are taken as Latin-1, which is the encoding that Kafka reads.
fn decoded(bytes: &[u8]) -> Option<String> {
    let utf16 = |unit: fn([u8; 2]) -> u16| {
        let (pairs, []) = bytes.as_chunks() else { return None };
        char::decode_utf16(pairs.iter().copied().map(unit)).map(Result::ok).collect()
    };
    match bytes {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        _ => {
            let mut text = String::with_capacity(bytes.len());
            for chunk in bytes.utf8_chunks() {
                text.push_str(chunk.valid());
                text.extend(chunk.invalid().iter().copied().map(char::from));
            }
            Some(text)
        }
    }
}
