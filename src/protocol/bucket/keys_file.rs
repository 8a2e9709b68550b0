//! A file with one set of keys, as `NAME=VALUE` lines. The names may be written as settings, as
//! variables, or as in an AWS profile.

use std::path::Path;

use super::configured::{KEYS, Keys};
use super::profile::{read_text, unquoted, without_comment};

pub fn read(path: &Path) -> Result<Keys, String> {
    parse(&read_text(path)?)
        .ok_or_else(|| format!("{} has several sets of keys; keep one", path.display()))
}

fn parse(text: &str) -> Option<Keys> {
    let mut keys = Keys::default();
    let lines = text.split(['\r', '\n']).map(|it| without_comment(it.trim()));
    for (name, value) in lines.filter_map(|it| it.split_once(['=', ':'])) {
        let name = name.trim().to_ascii_lowercase().replace('_', ".");
        let is_meant = |it: &&str| name.ends_with(it.trim_start_matches("rsm.config.storage."));
        // Java escapes the `=` at the end of a session token when it writes properties.
        let value = unquoted(value).replace("\\=", "=");
        if let Some(at) = KEYS.iter().position(is_meant)
            && !value.is_empty()
            && keys[at].replace(value).is_some()
        {
            return None;
        }
    }
    Some(keys)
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
