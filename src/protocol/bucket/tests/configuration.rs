//! Endpoints and credentials from variables, shared files and a web identity.

use std::fs;
use std::time::{Duration, SystemTime};

use tempfile::NamedTempFile;

use super::mock::{Mock, error, ok, response};
use super::{KEYS, check_error, environment, open};
use crate::bucket::web_identity::WebIdentity;

const NO_KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", ""), ("AWS_SECRET_ACCESS_KEY", "")];

fn file(text: &str) -> NamedTempFile {
    let file = NamedTempFile::new().expect("a file");
    fs::write(&file, text).expect("it is writable");
    file
}

fn path(file: &NamedTempFile) -> &str {
    file.path().to_str().expect("a name in UTF-8")
}

/// The response of STS with keys that last an hour.
fn session(id: &str) -> String {
    let body = format!(
        "<R><Credentials><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>s</SecretAccessKey>\
         <SessionToken>t</SessionToken><Expiration>2000-01-01T11:00:00Z</Expiration>\
         </Credentials></R>"
    );
    response(200, "date: Sat, 01 Jan 2000 10:00:00 GMT\r\n", &body)
}

#[test]
fn the_endpoint_follows_variables_and_the_profile() {
    let config = file(
        "\u{feff}# x\r\n[ profile  a ] ; x\r\ns3 =\r\n  addressing_style = virtual\r\n\r\n\
         Region: \"r1\" # x\r\nendpoint_url=http://a.example:9/\r\n[profile b]\nservices = s\n\
         [services s]\ns3 =\n\tendpoint_url = http://b.example\n",
    );
    for (bucket, variables, expected) in [
        ("logs", "", "https://logs.s3.us-east-1.amazonaws.com, host style, region us-east-1"),
        ("lo.gs", "AWS_DEFAULT_REGION=cn-1", "https://s3.cn-1.amazonaws.com.cn, path style"),
        ("logs", "AWS_PROFILE=a", "http://logs.a.example:9, host style, region r1"),
        ("logs", "AWS_PROFILE=a AWS_REGION=r2 AWS_DEFAULT_REGION=r3", "region r2"),
        ("logs", "AWS_PROFILE=b", "http://b.example, path style"),
        ("logs", "AWS_PROFILE=b AWS_ENDPOINT_URL='http://c.example'\r", "http://c.example,"),
        ("logs", "AWS_ENDPOINT_URL=x AWS_ENDPOINT_URL_S3=http://d.example", "http://d.example,"),
    ] {
        let mut all_variables = [&KEYS[..], &[("AWS_CONFIG_FILE", path(&config))]].concat();
        all_variables.extend(variables.split(' ').filter_map(|pair| pair.split_once('=')));
        let client = open(&format!("s3://{bucket}"), &all_variables).expect(expected);
        assert!(client.endpoint().contains(expected), "{}", client.endpoint());
        assert!(!format!("{client:?}").contains("HIDDEN"));
    }
}

#[test]
fn a_bad_setting_is_named() {
    let keys = "aws_access_key_id = HIDDEN\naws_secret_access_key = HIDDEN";
    for (profile, variable, expected) in [
        ("", ("", ""), "no credentials were found"),
        ("HIDDEN", ("", ""), "line 2 of"),
        ("role_arn = x", ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), "assuming a role"),
        (keys, ("AWS_USE_FIPS_ENDPOINT", "True"), "set AWS_ENDPOINT_URL_S3"),
        (&format!("{keys}\nsso_session = x"), ("", ""), "SSO is not supported"),
        ("credential_process = HIDDEN", ("", ""), "credential_process in the profile"),
        (&format!("{keys}\nrole_arn = x"), ("", ""), "assuming a role"),
        (keys, ("AWS_PROFILE", "x"), "the profile \"x\" is neither"),
        (keys, KEYS[0], "without AWS_SECRET_ACCESS_KEY"),
        (keys, ("AWS_ENDPOINT_URL", "localhost:9000"), "no valid URL"),
        (keys, ("AWS_ENDPOINT_URL", "http://a:HIDDEN@a.example"), "takes no keys"),
        (keys, ("AWS_REGION", "a.example/"), "is no region"),
        (keys, ("AWS_MAX_ATTEMPTS", "0"), "at least 1"),
        (keys, ("URINGLOG_REMOTE_SERVER_SIDE_ENCRYPTION", "yes"), "write AES256"),
        (keys, ("AWS_CA_BUNDLE", "/absent"), "AWS_CA_BUNDLE: "),
        ("", ("AWS_WEB_IDENTITY_TOKEN_FILE", "token"), "set AWS_ROLE_ARN"),
        ("", ("AWS_WEB_IDENTITY_TOKEN_FILE", "eyJHIDDEN"), "holds a token"),
    ] {
        let config = file(&format!("[default]\n{profile}"));
        check_error(open("s3://logs", &[("AWS_CONFIG_FILE", path(&config)), variable]), expected);
    }
}

#[test]
fn a_changed_credentials_file_is_read_again() {
    let text = |id| format!("[default]\naws_access_key_id = {id}\naws_secret_access_key = #s\n");
    let mock = Mock::start(None);
    let keys = file(&text("one"));
    let variable = ("AWS_SHARED_CREDENTIALS_FILE", path(&keys));
    let bucket = mock.bucket(&[NO_KEYS[0], NO_KEYS[1], variable]);
    let wide = format!("\u{feff}{}", text("two"));
    mock.script(&[ok(""), ok(""), ok("")]);
    for bytes in [Vec::new(), wide.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
        fs::write(&keys, bytes).expect("it is writable");
        assert_eq!(bucket.delete("k"), Ok(()));
    }
    assert_eq!(mock.bucket(&[variable]).delete("k"), Ok(()));
    mock.check_requests(&["Credential=one", "Credential=two", "Credential=HIDDEN-id"]);
}

#[test]
fn a_web_identity_is_exchanged_again_when_its_keys_are_rejected() {
    let store = Mock::start(None);
    let sts = Mock::start(None);
    let token = file("HIDDEN+1\n");
    let identity = [
        ("AWS_WEB_IDENTITY_TOKEN_FILE", path(&token)),
        ("AWS_ROLE_ARN", "arn:r"),
        ("AWS_ENDPOINT_URL_STS", &sts.url),
    ];
    let bucket = store.bucket(&[&NO_KEYS[..], &identity].concat());
    sts.script(&[error(400, "", "InvalidIdentityToken", "HIDDEN+1"), session("a"), session("b")]);
    store.script(&[ok(""), error(400, "", "ExpiredToken", ""), ok("")]);
    check_error(bucket.delete("k"), "InvalidIdentityToken");
    assert_eq!(bucket.delete("k"), Ok(()));
    fs::write(&token, "next").expect("it is writable");
    assert_eq!(bucket.delete("k"), Ok(()));
    sts.check_requests(&["RoleArn=arn%3Ar&", "Token=HIDDEN%2B1", "Token=next"]);
    store.check_requests(&["Security-Token=t&", "Credential=a", "Credential=b"]);
}

#[test]
fn a_session_is_renewed_early_and_outlasts_a_failure_of_sts() {
    let sts = Mock::start(None);
    let token = file("token");
    let environment = environment(&[("AWS_ROLE_ARN", "r"), ("AWS_ENDPOINT_URL", &sts.url)]);
    let settings = environment.settings().expect("there are no files");
    let identity = WebIdentity::new(&settings, token.path().into()).expect("valid settings");
    sts.script(&[session("a"), response(500, "", ""), session("b")]);
    let mut current = None;
    for (minute, expected) in [(0, "a"), (29, "a"), (30, "a"), (44, "a"), (45, "b")] {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(60 * minute);
        let renewed = identity.renewed(current, now).expect("a session");
        assert_eq!(renewed.keys.key(), expected, "{minute}");
        current = Some(renewed);
    }
}
