//! Paged listings, and the ways in which stores encode keys.

use super::check_error;
use super::mock::{Mock, error, ok};
use crate::bucket::Object;

const ENCODED: &str = "<EncodingType>url</EncodingType>";
const END: &str = "<IsTruncated>false</IsTruncated>";
const MORE: &str =
    "<IsTruncated>true</IsTruncated><NextContinuationToken>a+/=</NextContinuationToken>";

fn page(fields: &[&str], key: &str, bytes: u64) -> String {
    ok(&format!(
        "<ListBucketResult xmlns=\"s3\">{}<Contents><Key>{key}</Key><Size>{bytes}</Size>\
         <LastModified>1970-01-01T00:00:01.500Z</LastModified></Contents></ListBucketResult>",
        fields.concat()
    ))
}

#[test]
fn all_pages_are_read_and_decoded() {
    let mock = Mock::start(None);
    let bucket = mock.bucket(&[]);
    for (encoding, sent, key) in [
        (ENCODED, "a+b%2B%C3%A9/x+%2B%2541", "x +%41"),
        (ENCODED, "a%20b+%C3%A9%2Fx+", "x+"),
        ("", "a b+&#233;/x+%41&amp;", "x+%41&"),
    ] {
        mock.script(&[page(&[MORE], "a b+é/x", 7), page(&[END, encoding], sent, 7)]);
        let expected = ["x", key].map(|key| Object {
            key: key.into(),
            bytes: 7,
            modified_ms: 1500,
            md5: None,
            is_archived: false,
        });
        assert_eq!(bucket.list("x"), Ok(expected.to_vec()));
        mock.check_requests(&["prefix=a%20b%2B%C3%A9%2Fx&", "continuation-token=a%2B%2F%3D&"]);
    }
    mock.script(&[page(&[MORE], "a b+é/", 0), page(&[END], "a b+é/x", 0)]);
    assert_eq!(bucket.first_key(), Ok(Some("x".to_owned())));
}

#[test]
fn a_doubtful_listing_is_an_error() {
    let mock = Mock::start(None);
    for (response, expected) in [
        (page(&[MORE], "a b+é/x", 1), "repeats itself"),
        (page(&["<IsTruncated>true</IsTruncated>"], "a b+é/x", 1), "neither an end"),
        (ok("<ListAllMyBucketsResult/>"), "neither an end"),
        (page(&[END], "a b+é2/x", 1), "outside the prefix"),
        (page(&[END], "", 1), "incomplete entry"),
        (ok(&format!("<ListBucketResult>{END}")), "no complete XML"),
        (error(404, "", "NoSuchKey", ""), "remove the bucket's name from AWS_ENDPOINT_URL"),
        (ok(""), "no complete XML"),
    ] {
        mock.script(&[response.clone(), response]);
        check_error(mock.bucket(&[]).list(""), expected);
    }
}

#[test]
fn a_denied_key_is_absent_only_if_a_listing_lacks_it() {
    let mock = Mock::start(None);
    let bucket = mock.bucket(&[]);
    let denied = error(403, "", "AccessDenied", "");
    mock.script(&[denied.clone(), page(&[END], "a b+é/k2", 1)]);
    assert_eq!(bucket.get("k", 1), Ok(None));
    for listing in [page(&[END], "a b+é/k", 1), denied.clone()] {
        mock.script(&[denied.clone(), listing]);
        check_error(bucket.get("k", 1), "allow them s3:GetObject");
    }
}
