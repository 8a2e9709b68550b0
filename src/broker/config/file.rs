//! The configuration file: its encoding, and whether it is TOML or Kafka's `server.properties`.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use super::source::{self, Given, Origin, SyntaxError};
use super::{ConfigFault, FILE_BYTES_MAX, is_secret, table};
use crate::format::java_properties::{self, Property};
use crate::units::u64_of;

/// The largest number of settings in a file. Kafka knows some 350 names.
const SETTINGS_MAX: usize = 2000;
const NAME_BYTES_MAX: usize = 255;

/// The client keys that the commands read, and that only librdkafka knows.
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

/// The client keys that both librdkafka and Java know, and whose values may have a backslash.
const SHARED_KEYS: [&str; 5] = [
    "client.id",
    "sasl.oauthbearer.scope",
    "ssl.key.password",
    "ssl.keystore.location",
    "ssl.keystore.password",
];

/// The prefixes of the client keys that only Java knows.
const JAVA_KEYS: [&str; 5] = [
    "sasl.jaas.config",
    "ssl.truststore.",
    "ssl.keystore.type",
    "ssl.keystore.key",
    "ssl.keystore.certificate.chain",
];

/// The reason why a file with properties, TOML or a password can't be used. No message quotes a
/// line, because the line may hold a secret.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// A properties file can't be read. The caller names the path.
    #[error("{0}")]
    UnreadableProperties(io::Error),
    /// The line with this number is no property.
    #[error("line {0} is not NAME=VALUE")]
    NotAProperty(usize),
    /// A TOML file can't be read.
    #[error("{}: {error}", .path.display())]
    UnreadableToml {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// A TOML file has a syntax error, or an entry that the caller's check rejects.
    #[error("{origin}: {why}")]
    InvalidToml {
        /// The file and the line.
        origin: Origin,
        /// The message of the parser or of the check.
        why: String,
    },
    /// A TOML file has one name twice.
    #[error("{origin}: {name:?} is set twice")]
    RepeatedName {
        /// The file and the line.
        origin: Origin,
        /// The name, in lower case.
        name: String,
    },
    /// A password file can't be read.
    #[error("{path:?}: {error}")]
    UnreadablePassword {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
    /// The password file at this path is blank, or has several lines.
    #[error("{0:?} must hold the password as its one line")]
    NotOneLine(PathBuf),
}

/// Reads the server's configuration file. Returns its settings, and an error for each line that is
/// no setting.
pub(super) fn read(path: &Path) -> Result<(Vec<Given>, Vec<SyntaxError>), ConfigFault> {
    let unreadable = |why| ConfigFault::Unreadable { path: path.display().to_string(), why };
    let text = read_text(path).map_err(|error| unreadable(error.to_string()))?;
    let properties = java_properties::parse(&text);
    if properties.len() > SETTINGS_MAX {
        return Err(unreadable(format!("it has more than {SETTINGS_MAX} settings")));
    }
    if source::is_toml(&text) || is_meant_as_toml(&properties) {
        return Ok(source::parse_file(path, &text));
    }
    Ok(settings_of_properties(path, properties))
}

fn settings_of_properties(
    path: &Path,
    properties: Vec<Property>,
) -> (Vec<Given>, Vec<SyntaxError>) {
    let mut given = Vec::new();
    let mut errors = Vec::new();
    let mut follows_secret = false;
    for Property { line, pair, inner_names } in properties {
        let origin = Origin::File { path: path.into(), line };
        let message = match pair {
            Some((name, value)) if contains_next_setting(&name, &value, &inner_names) => {
                "a backslash at a line's end makes the next setting part of this value; remove it"
            }
            Some((name, value)) if follows_secret && is_fragment(&name, &value) => {
                "not NAME=VALUE; if it belongs to the secret above, end the line before it with a \
                 backslash"
            }
            Some((name, value)) if is_name(&name) => {
                follows_secret = is_secret(&name);
                let value = value.trim().to_owned();
                given.push(Given { name, value, origin, is_for_kafka: true });
                continue;
            }
            // The line is not quoted: it may be part of a secret that has lost its backslash.
            Some(_) => "not NAME=VALUE (the file is no valid TOML, so it is read as properties)",
            None => r"\u needs four hex digits; a backslash itself is written \\",
        };
        errors.push(SyntaxError { origin, text: message.to_owned() });
    }

    // Unknown names are tolerated only beside known ones. A file without any known name belongs to
    // some other program.
    if !given.iter().any(|setting| table::is_known(&setting.name)) {
        for setting in &mut given {
            setting.is_for_kafka = false;
        }
    }
    (given, errors)
}

/// Reads a file of Java properties in any common encoding. The names are returned in lower case.
///
/// # Errors
/// If the file can't be read, or a line is no setting.
pub fn read_properties(path: &Path) -> Result<BTreeMap<String, String>, FileError> {
    let text = read_text(path).map_err(FileError::UnreadableProperties)?;
    parse_properties(&text)
}

/// Reads the properties of a Java client or of kcat. Unlike Java, kcat knows no escapes.
///
/// So a backslash stands for itself in the keys that only librdkafka knows. It also does in the
/// keys that both know, if the file has a key of librdkafka and none of Java.
///
/// # Errors
/// As [`read_properties`].
pub fn read_client_properties(path: &Path) -> Result<BTreeMap<String, String>, FileError> {
    let text = read_text(path).map_err(FileError::UnreadableProperties)?;
    let has_librdkafka_key = text.lines().any(|line| has_key_in(line, &LIBRDKAFKA_KEYS));
    let has_java_key = text
        .lines()
        .any(|line| JAVA_KEYS.iter().any(|prefix| line.trim_start().starts_with(prefix)));
    let is_for_kcat = has_librdkafka_key && !has_java_key;

    let mut escaped_lines = Vec::new();
    for line in text.lines() {
        if has_key_in(line, &LIBRDKAFKA_KEYS) || (is_for_kcat && has_key_in(line, &SHARED_KEYS)) {
            escaped_lines.push(line.replace('\\', r"\\"));
        } else {
            escaped_lines.push(line.to_owned());
        }
    }
    parse_properties(&escaped_lines.join("\n"))
}

fn has_key_in(line: &str, keys: &[&str]) -> bool {
    let Some((key, _)) = line.split_once('=') else { return false };
    keys.contains(&key.trim().to_lowercase().as_str())
}

/// Reads a TOML file in any common encoding, as dotted names with values. `check` gets each name
/// and its value, and returns the value to keep.
///
/// # Errors
/// If the file can't be read, is no TOML, repeats a name, or has an entry that `check` rejects.
pub fn read_toml<E: Display>(
    path: &Path,
    check: impl Fn(&str, &str) -> Result<String, E>,
) -> Result<BTreeMap<String, String>, FileError> {
    let text = read_text(path)
        .map_err(|error| FileError::UnreadableToml { path: path.to_owned(), error })?;
    let (given, errors) = source::parse_toml(path, &text, "write NAME = \"VALUE\", as in TOML");
    if let Some(error) = errors.into_iter().next() {
        return Err(FileError::InvalidToml { origin: error.origin, why: error.text });
    }

    let mut settings = BTreeMap::new();
    for Given { name, value, origin, .. } in given {
        let name = name.to_lowercase();
        let value = match check(&name, &value) {
            Ok(value) => value,
            Err(error) => return Err(FileError::InvalidToml { origin, why: error.to_string() }),
        };
        if settings.contains_key(&name) {
            return Err(FileError::RepeatedName { origin, name });
        }
        settings.insert(name, value);
    }
    Ok(settings)
}

fn parse_properties(text: &str) -> Result<BTreeMap<String, String>, FileError> {
    let mut settings = BTreeMap::new();
    for Property { line, pair, .. } in java_properties::parse(text) {
        match pair {
            Some((name, value)) if is_name(&name) => {
                settings.insert(name.to_lowercase(), value.trim().to_owned());
            }
            _ => return Err(FileError::NotAProperty(line)),
        }
    }
    Ok(settings)
}

/// Reads a password, which is the file's only line that isn't blank. Blanks around the password
/// are part of it, and cause a call of `warn`.
///
/// # Errors
/// If the file can't be read, or doesn't have exactly one such line.
pub fn read_password(path: &Path, warn: impl FnOnce(String)) -> Result<String, FileError> {
    let text = read_text(path)
        .map_err(|error| FileError::UnreadablePassword { path: path.to_owned(), error })?;
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim().is_empty()).collect();
    let [password] = lines[..] else { return Err(FileError::NotOneLine(path.to_owned())) };
    if password != password.trim() {
        warn(format!("the password in {path:?} begins or ends with a blank, which is part of it"));
    }
    Ok(password.to_owned())
}

/// Whether a trailing backslash has joined the next setting to this value. That setting may be one
/// that restricts access, or a password that would be printed with the value.
///
/// `inner_names` are the names on the value's continuation lines. Only a login module may have
/// options with the names of settings, before its semicolon.
fn contains_next_setting(name: &str, value: &str, inner_names: &[String]) -> bool {
    let is_login_module = name.ends_with("jaas.config") && value.trim_end().ends_with(';');
    !is_login_module && inner_names.iter().any(|inner_name| table::is_known(inner_name))
}

/// Whether a line looks more like a piece of a secret with several lines than like a setting.
fn is_fragment(name: &str, value: &str) -> bool {
    !table::is_known(name) && !is_secret(name) && (value.is_empty() || !name.contains('.'))
}

/// Guesses whether a file that is no valid TOML was meant as TOML. Nearly any text is valid as
/// properties, so the lines vote: quotes and brackets count for TOML, and bare words against it.
fn is_meant_as_toml(properties: &[Property]) -> bool {
    let has_toml_syntax = |text: &str| text.starts_with(['"', '\'', '[']);
    let mut toml_lines = 0_usize;
    let mut bare_word_lines = 0_usize;
    for (name, value) in properties.iter().filter_map(|property| property.pair.as_ref()) {
        if has_toml_syntax(name) || has_toml_syntax(value) {
            toml_lines += 1;
        } else if name.ends_with("jaas.config") {
            // A login module's options have quotes, and look like TOML without their backslashes.
            return false;
        } else if is_bare_word(value) {
            bare_word_lines += 1;
        }
    }
    toml_lines >= bare_word_lines.max(1)
}

/// Whether an unquoted value is neither a number nor a boolean, apart from a comment after it.
fn is_bare_word(value: &str) -> bool {
    let text = value.split('#').next().unwrap_or_default().trim();
    text.parse::<f64>().is_err() && text.parse::<bool>().is_err()
}

fn is_name(text: &str) -> bool {
    /// A longer word without a dot is more likely a line of base64.
    const WORD_BYTES_MAX: usize = 40;
    let bytes_max = if text.contains('.') { NAME_BYTES_MAX } else { WORD_BYTES_MAX };
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"._-".contains(&byte);
    (1..=bytes_max).contains(&text.len()) && text.bytes().all(is_plain)
}

/// Reads a text file. The result has no byte order mark, and its lines end in `\n`.
pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    // The read itself is limited, because a pipe or a device has no length to check beforehand.
    std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if u64_of(bytes.len()) > FILE_BYTES_MAX {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }

    let Some(text) = decode(&bytes).filter(|text| !text.contains('\0')) else {
        return Err(io::Error::other("it is not text; save it as UTF-8"));
    };
    Ok(text.trim_start_matches('\u{feff}').replace("\r\n", "\n").replace('\r', "\n"))
}

/// Decodes UTF-16 if the bytes begin with its byte order mark, and UTF-8 otherwise.
fn decode(bytes: &[u8]) -> Option<String> {
    match bytes {
        [0xff, 0xfe, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] => decode_utf16(bytes, u16::from_be_bytes),
        _ => Some(decode_utf8_or_latin1(bytes)),
    }
}

fn decode_utf16(bytes: &[u8], to_code_unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (pairs, remainder) = bytes.as_chunks();
    if !remainder.is_empty() {
        return None;
    }
    let code_units = pairs.iter().copied().map(to_code_unit);
    char::decode_utf16(code_units).map(Result::ok).collect()
}

/// Bytes that are no valid UTF-8 are read as Latin-1, which is the encoding that Kafka reads.
fn decode_utf8_or_latin1(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().iter().copied().map(char::from));
    }
    text
}
