//! Refusals, retries, corrections and connections.

use std::sync::Arc;
use std::time::Duration;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};

use super::check_error;
use super::mock::{CLOSE, Mock, error, ok, response};
use crate::bucket::endpoint::may_follow;

#[test]
fn a_refusal_is_named_without_secrets_and_not_retried() {
    let mock = Mock::start(None);
    let bucket = mock.bucket(&[]);
    for (refusal, expected) in [
        (error(403, "", "InvalidAccessKeyId", "no HIDDEN-id"), "does not know the access key id"),
        (error(403, "", "SignatureDoesNotMatch", "?X-Amz-Signature=1"), "secret access key"),
        (error(400, "", "ExpiredToken", "HIDDEN%2Ftoken%2B1"), "renew the credentials"),
        (error(200, "", "AccessDenied", ""), "allow them s3:"),
        (error(404, "", "NoSuchBucket", ""), "the bucket does not exist"),
        (error(507, "", "XMinioStorageFull", ""), "is full"),
        (error(403, "", "QuotaExceeded", ""), "is full"),
        (error(403, "", "InvalidObjectState", ""), "archived"),
        (error(400, "", "HIDDEN-secret", "a\nb"), r#"(HTTP 400: "a\nb")"#),
        (response(404, "", "not found"), "does not answer as an S3 store"),
        (response(200, "content-type: text/html\r\n", "<html>"), "web console"),
        (response(307, "location: /other?HIDDEN\r\n", ""), "redirects to http://127.0.0.1"),
    ] {
        mock.script(&vec![refusal; 4]);
        check_error(bucket.put("k", b"x"), expected);
        check_error(bucket.get("k", 1), expected);
        check_error(bucket.list(""), expected);
        check_error(bucket.delete("k"), expected);
        mock.check_requests(&["PUT /logs/a%20b%2B%C3%A9/k?", "GET", "list-type=2", "DELETE"]);
    }
    check_error(bucket.delete("a/../k"), "no URL can name this key");
}

#[test]
fn a_transient_failure_is_retried_up_to_the_limit() {
    let mock = Mock::start(None);
    let bucket = mock.bucket(&[]);
    let cut = |rest| format!("HTTP/1.1 200 OK\r\n{CLOSE}{rest}");
    for (failure, expected) in [
        (error(503, "", "SlowDown", ""), "raise AWS_MAX_ATTEMPTS (2 attempts)"),
        (error(200, "", "InternalError", ""), "HTTP 200 InternalError"),
        (response(502, "", "<html>"), "HTTP 502"),
        (cut(""), "was cut"),
        (cut("content-length: 5\r\n\r\nwh"), "was cut"),
        (cut("transfer-encoding: chunked\r\n\r\n2\r\nwh\r\n"), "was cut"),
        (cut("etag: \"00\"\r\n\r\nwh"), "may be cut"),
        (format!("SSH-2.0\r\n{CLOSE}\r\n"), "does not answer in HTTP"),
    ] {
        mock.script(&[failure.clone(), failure.clone(), failure, ok("whole")]);
        check_error(bucket.get("k", 9), expected);
        assert_eq!(bucket.get("k", u64::MAX), Ok(Some(b"whole".to_vec())));
    }
}

#[test]
fn a_hang_ends_after_two_timeouts() {
    let mock = Mock::start(None);
    let mut bucket = mock.bucket(&[("AWS_MAX_ATTEMPTS", "9")]);
    bucket.client.transport.silence_max = Duration::from_millis(100);
    // The large limit puts the deadline of the whole transfer far away.
    mock.script(&[String::new(), ok("body").replace("body", "")]);
    check_error(bucket.get("k", 8 << 20), "AWS_ENDPOINT_URL (2 attempts)");
}

#[test]
fn objects_are_absent_cut_or_whole() {
    let mock = Mock::start(None);
    let bucket = mock.bucket(&[]);
    let absent = error(404, "", "NoSuchKey", "");
    let text = "<Error><Code>X</Code></Error>";
    mock.script(&[absent.clone(), absent, ok("12345"), response(200, "etag: 1\r\n", text)]);
    assert_eq!(bucket.get("k", 0), Ok(None));
    assert_eq!(bucket.delete("k"), Ok(()));
    assert_eq!(bucket.get("k", 2), Ok(Some(b"123".to_vec())));
    assert_eq!(bucket.get("k", 99), Ok(Some(text.into())));
}

#[test]
fn the_store_corrects_the_region_the_clock_and_the_url() {
    let mock = Mock::start(None);
    let region = "%2Feu-west-1%2Fs3";
    let moved = "location: /x/logs/a%20b%2B%C3%A9/k?a\r\n";
    let date = "date: Sat, 01 Jan 2000 10:30:00 GMT\r\n";
    for (correction, second, third) in [
        (response(301, "x-amz-bucket-region: eu-west-1\r\n", ""), region, region),
        (response(400, "", "<Error><Region>eu-west-1</Region></Error>"), region, region),
        (error(400, "", "X", "'us-east-1' is wrong; expecting 'eu-west-1'"), region, region),
        (error(403, date, "AccessDenied", ""), "Date=20000101T10", "Date=20000101T10"),
        (response(307, moved, ""), "PUT /x/logs/", "PUT /logs/"),
    ] {
        let bucket = mock.bucket(&[("AWS_MAX_ATTEMPTS", "1")]);
        mock.script(&[correction, ok(""), ok("")]);
        assert_eq!(bucket.put("k", b"abc").and(bucket.put("k", b"")), Ok(()));
        mock.check_requests(&["content-md5: kAFQmDzST7DWlj99KOF/cg==", second, third]);
    }
    mock.script(&vec![response(307, moved, ""); 9]);
    check_error(mock.bucket(&[]).delete("k"), "redirects");
    mock.check_requests(&["DELETE"; 6]);
}

#[test]
fn a_redirect_stays_in_its_store() {
    for (from, to, expected) in [
        ("https://b.s3.amazonaws.com", "https://b.s3-eu-west-1.amazonaws.com", true),
        ("https://b.s3.amazonaws.com", "https://amazonaws.com.example", false),
        ("https://a.example", "https://b.example", false),
        ("https://a.example", "http://a.example", false),
    ] {
        let from = from.parse().expect("a URL");
        let to = to.parse().expect("a URL");
        assert_eq!(may_follow(&from, &to), expected, "{to}");
    }
}

#[test]
fn connections_are_reused_and_early_refusals_are_read_also_over_tls() {
    let directory = tempfile::tempdir().expect("a directory");
    let pem = include_str!("store.pem");
    let (certificate, _) = pem.split_once("-----BEGIN PRIVATE").expect("the key comes last");
    let bundle = directory.path().join("certificate");
    std::fs::write(&bundle, certificate).expect("the directory is ours");
    let chain = vec![CertificateDer::from_pem_file(&bundle).expect("a certificate")];
    let key = PrivateKeyDer::from_pem_slice(pem.as_bytes()).expect("a key");
    #[expect(deprecated, reason = "ring is the only provider in this build")]
    let config = rustls::ServerConfig::builder().with_no_client_auth();
    let config = config.with_single_cert(chain, key);
    let secure = Mock::start(Some(Arc::new(config.expect("they match"))));
    check_error(secure.bucket(&[]).get("k", 1), "set AWS_CA_BUNDLE");
    for mock in [secure, Mock::start(None)] {
        let bucket = mock.bucket(&[("AWS_CA_BUNDLE", &bundle.to_string_lossy())]);
        mock.script(&[ok(""), ok("x"), error(403, CLOSE, "AccessDenied", "")]);
        assert_eq!(bucket.put("k", b"x").and(bucket.get("k", 1)), Ok(Some(b"x".to_vec())));
        check_error(bucket.put("k", &vec![0; 8 << 20]), "allow them s3:PutObject");
        assert_eq!(mock.state().connections, 1);
    }
}
