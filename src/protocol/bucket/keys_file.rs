//! A file with one set of keys, as `NAME=VALUE` lines. The names may be written as settings, as
//! variables, or as in an AWS profile.

use std::path::Path;

use super::configured::{KEYS, Keys};
use super::error::SettingError;
use super::profile::{read_text, unquoted, without_comment};

pub fn read(path: &Path) -> Result<Keys, SettingError> {
    let text = read_text(path)?;
    parse(&text).ok_or_else(|| SettingError::SeveralKeys(path.to_owned()))
}

/// Returns `None` if the text sets a key twice.
fn parse(text: &str) -> Option<Keys> {
    let mut keys = Keys::default();
    for line in text.split(['\r', '\n']) {
        let line = without_comment(line.trim());
        let Some((name, value)) = line.split_once(['=', ':']) else { continue };
        let Some(index) = index_of(name) else { continue };
        // Java escapes the `=` at the end of a session token when it writes properties.
        let value = unquoted(value).replace("\\=", "=");
        if value.is_empty() {
            continue;
        }
        if keys[index].is_some() {
            return None;
        }
        keys[index] = Some(value);
    }
    Some(keys)
}

/// The place in [`KEYS`] of the key that a line's name stands for.
fn index_of(name: &str) -> Option<usize> {
    let name = name.trim().to_ascii_lowercase().replace('_', ".");
    KEYS.iter().position(|key| name.ends_with(key.trim_start_matches("rsm.config.storage.")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_way_to_write_one_set_gives_the_same_keys() {
        for text in [
            "rsm.config.storage.aws.access.key.id=a\naws.secret.access.key: b\\=",
            "export AWS_ACCESS_KEY_ID='a'\r\n\r\nAWS_SECRET_ACCESS_KEY=b=\r\nAWS_SESSION_TOKEN=",
            "[x]\n#aws_access_key_id = c\naws_access_key_id = a # new\naws_secret_access_key = b=",
        ] {
            assert_eq!(parse(text), Some([Some("a".into()), Some("b=".into()), None]), "{text}");
        }
        assert_eq!(parse("[x]\naws_access_key_id = a\n[y]\naws_access_key_id = b"), None);
    }
}
