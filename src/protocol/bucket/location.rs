//! Tells `s3://bucket/prefix` from a path. A refusal never repeats the URL, which may hold keys.

use std::fmt;
use std::path::Path;

use super::BucketError;

/// S3 allows keys of 1,024 bytes; the rest is left for the names under the prefix.
const PREFIX_BYTES_MAX: usize = 512;
/// Old buckets at AWS may have names of this length, also with capitals and underscores.
const NAME_BYTES_MAX: usize = 255;

const OTHER_STORE: &str = "write s3://BUCKET/PREFIX, and set AWS_ENDPOINT_URL to the S3 endpoint \
                           of a store other than AWS";

/// A bucket and a prefix in it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Location {
    bucket: String,
    /// The prefix with a slash after each part, or nothing for the whole bucket.
    root: String,
}

impl Location {
    /// The location that an argument names, or `None` for an ordinary path.
    ///
    /// # Errors
    /// The argument looks like a URL, but is no valid `s3://` URL.
    pub fn of(path: &Path) -> Result<Option<Location>, BucketError> {
        let text = path.to_string_lossy();
        let text = text.trim_start_matches('\u{feff}').trim_start().trim_end_matches(['\r', '\n']);
        let Some((scheme, rest)) = text.split_once(':') else { return Ok(None) };
        let is_scheme = scheme.starts_with(|it: char| it.is_ascii_alphabetic())
            && scheme.chars().all(|it| it.is_ascii_alphanumeric() || it == '+');
        let why = match (scheme.to_ascii_lowercase().as_str(), rest.strip_prefix("//")) {
            ("s3", Some(_)) if path.to_str().is_none() => "write the s3:// URL in UTF-8".to_owned(),
            ("s3", Some(rest)) => return Location::parse(rest).map(Some).map_err(BucketError),
            ("s3", None) => "two slashes must follow s3:; write s3://BUCKET/PREFIX, or put ./ \
                             before the name of a directory"
                .to_owned(),
            ("file", Some(_)) => "write a directory as a path, without file://".to_owned(),
            (_, Some(_)) if is_scheme => format!("{scheme}:// is not supported; {OTHER_STORE}"),
            _ => return Ok(None),
        };
        Err(BucketError(why))
    }

    /// The bucket's name.
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    pub(super) fn root(&self) -> &str {
        &self.root
    }

    fn parse(text: &str) -> Result<Location, String> {
        let mut parts = text.split('/').filter(|it| !it.is_empty());
        let bucket = parts.next().ok_or("s3:// names no bucket; write s3://BUCKET/PREFIX")?;
        let root = String::from_iter(parts.flat_map(|it| [it, "/"]));
        let has_login = bucket.contains([':', '@']) && text.contains('@');
        let has_query = text.split_once('?').is_some_and(|it| it.1.contains('='));
        // With `s3://$BUCKET/prefix` and an empty variable, the prefix must not become the bucket.
        Err(if text.starts_with('/') {
            "the bucket name after s3:// is empty; write s3://BUCKET/PREFIX".to_owned()
        } else if has_login || has_query {
            "an s3:// URL takes no keys or options; write s3://BUCKET/PREFIX, and set \
             AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
                .to_owned()
        } else if !is_bucket_name(bucket) {
            format!(
                "s3:// is not followed by a valid bucket name (three or more letters, digits, dots \
                 and hyphens); {OTHER_STORE}"
            )
        } else if root.split('/').any(|it| matches!(it, "." | "..")) {
            format!("s3://{bucket}: the prefix has . or .. as a part; write it without them")
        } else if root.contains(char::is_control) {
            format!("s3://{bucket}: the prefix has a control character; remove it")
        } else if PREFIX_BYTES_MAX + 1 < root.len() {
            format!("s3://{bucket}: the prefix has more than {PREFIX_BYTES_MAX} bytes; shorten it")
        } else {
            return Ok(Location { bucket: bucket.to_owned(), root });
        })
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.root.strip_suffix('/') {
            Some(prefix) => write!(f, "s3://{}/{prefix}", self.bucket),
            None => write!(f, "s3://{}", self.bucket),
        }
    }
}

fn is_bucket_name(name: &str) -> bool {
    let is_plain = |it: char| it.is_ascii_alphanumeric();
    (3..=NAME_BYTES_MAX).contains(&name.len())
        && name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name.chars().all(|it| is_plain(it) || ".-_".contains(it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_told_from_paths() {
        for (text, expected) in [
            ("data", None),
            ("./s3://logs", None),
            ("backup-12:30", None),
            ("s3://logs/", Some("s3://logs")),
            ("S3://logs//a b//é+@/\r", Some("s3://logs/a b/é+@")),
        ] {
            let found = Location::of(Path::new(text)).expect(text).map(|it| it.to_string());
            assert_eq!(found.as_deref(), expected);
        }
    }

    #[test]
    fn a_bad_url_is_refused_and_not_repeated() {
        for (text, expected) in [
            ("s3:/logs", "two slashes"),
            ("s3://", "names no bucket"),
            ("s3:///prefix", "is empty"),
            ("gs://logs", "gs:// is not supported"),
            ("https://id:HIDDEN@host/logs", "AWS_ENDPOINT_URL"),
            ("s3://host:9000/logs", "valid bucket name"),
            ("s3://id:HIDDEN/x@logs", "takes no keys"),
            ("s3://logs/a?key=HIDDEN", "takes no keys"),
            ("s3://logs/a/../b", ". or .."),
            ("s3://logs/a\nb", "control character"),
            (&format!("s3://logs/{}", "a".repeat(513)), "more than 512 bytes"),
        ] {
            let why = Location::of(Path::new(text)).expect_err(text).to_string();
            assert!(why.contains(expected) && !why.contains("HIDDEN"), "{why}");
        }
    }
}
