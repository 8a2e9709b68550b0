//! Tells `s3://bucket/prefix` from a path. A refusal never repeats the URL, which may hold keys.

use std::fmt;
use std::path::Path;

use super::error::{BucketError, Cause};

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

/// The fault of an argument that looks like a URL.
#[derive(Debug, thiserror::Error)]
enum UrlError {
    #[error("write the s3:// URL in UTF-8")]
    NotUtf8,
    #[error(
        "two slashes must follow s3:; write s3://BUCKET/PREFIX, or put ./ before the name of a \
         directory"
    )]
    NoSlashes,
    #[error("write a directory as a path, without file://")]
    FileScheme,
    #[error("{0}:// is not supported; {remedy}", remedy = OTHER_STORE)]
    OtherScheme(String),
    #[error("s3:// names no bucket; write s3://BUCKET/PREFIX")]
    NoBucket,
    #[error("the bucket name after s3:// is empty; write s3://BUCKET/PREFIX")]
    EmptyBucket,
    #[error(
        "an s3:// URL takes no keys or options; write s3://BUCKET/PREFIX, and set \
         AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY"
    )]
    KeysOrOptions,
    #[error(
        "s3:// is not followed by a valid bucket name (three or more letters, digits, dots and \
         hyphens); {remedy}", remedy = OTHER_STORE
    )]
    InvalidBucket,
    #[error("s3://{bucket}: the prefix has . or .. as a part; write it without them")]
    RelativePrefix { bucket: String },
    #[error("s3://{bucket}: the prefix has a control character; remove it")]
    ControlCharacter { bucket: String },
    #[error("s3://{bucket}: the prefix has more than {} bytes; shorten it", PREFIX_BYTES_MAX)]
    LongPrefix { bucket: String },
}

impl Location {
    /// The location that an argument names, or `None` for an ordinary path.
    ///
    /// # Errors
    /// The argument looks like a URL, but is no valid `s3://` URL.
    pub fn of(path: &Path) -> Result<Option<Location>, BucketError> {
        Location::of_argument(path)
            .map_err(|error| BucketError::new(Cause::Other, &error.to_string()))
    }

    /// The bucket's name.
    pub fn bucket(&self) -> &str {
        &self.bucket
    }

    pub(super) fn root(&self) -> &str {
        &self.root
    }

    fn of_argument(path: &Path) -> Result<Option<Location>, UrlError> {
        let text = path.to_string_lossy();
        let text = text.trim_start_matches('\u{feff}').trim_start();
        let text = text.trim_end_matches(['\r', '\n']);
        let Some((scheme, rest)) = text.split_once(':') else { return Ok(None) };
        match (scheme.to_ascii_lowercase().as_str(), rest.strip_prefix("//")) {
            ("s3", Some(_)) if path.to_str().is_none() => Err(UrlError::NotUtf8),
            ("s3", Some(rest)) => Location::parse(rest).map(Some),
            ("s3", None) => Err(UrlError::NoSlashes),
            ("file", Some(_)) => Err(UrlError::FileScheme),
            (_, Some(_)) if is_scheme(scheme) => Err(UrlError::OtherScheme(scheme.to_owned())),
            _ => Ok(None),
        }
    }

    /// Reads the text after `s3://`.
    fn parse(text: &str) -> Result<Location, UrlError> {
        let mut parts = text.split('/').filter(|part| !part.is_empty());
        let bucket = parts.next().ok_or(UrlError::NoBucket)?.to_owned();
        // With `s3://$BUCKET/prefix` and an empty variable, the prefix must not become the bucket.
        if text.starts_with('/') {
            return Err(UrlError::EmptyBucket);
        }
        let has_login = bucket.contains([':', '@']) && text.contains('@');
        let has_query = text.split_once('?').is_some_and(|(_, query)| query.contains('='));
        if has_login || has_query {
            return Err(UrlError::KeysOrOptions);
        }
        if !is_bucket_name(&bucket) {
            return Err(UrlError::InvalidBucket);
        }
        let root = String::from_iter(parts.flat_map(|part| [part, "/"]));
        if root.split('/').any(|part| matches!(part, "." | "..")) {
            return Err(UrlError::RelativePrefix { bucket });
        }
        if root.contains(char::is_control) {
            return Err(UrlError::ControlCharacter { bucket });
        }
        if PREFIX_BYTES_MAX + 1 < root.len() {
            return Err(UrlError::LongPrefix { bucket });
        }
        Ok(Location { bucket, root })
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

fn is_scheme(text: &str) -> bool {
    text.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && text.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '+')
}

fn is_bucket_name(name: &str) -> bool {
    let is_plain = |letter: char| letter.is_ascii_alphanumeric();
    (3..=NAME_BYTES_MAX).contains(&name.len())
        && name.starts_with(is_plain)
        && name.ends_with(is_plain)
        && name.chars().all(|letter| is_plain(letter) || ".-_".contains(letter))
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
            let found = Location::of(Path::new(text)).expect(text).map(|found| found.to_string());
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
