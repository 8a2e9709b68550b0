//! Certificates, key stores, logins and tokens. `samples/make` has made the keys, for this alone.

use std::fs;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE_NO_PAD as BASE64_URL, Engine};
use ring::signature::{Ed25519KeyPair, KeyPair};
use rustls::pki_types::UnixTime;
use rustls::server::danger::ClientCertVerifier;
use uringlog::security::der::{Der, INTEGER};
use uringlog::security::jaas::Jaas;
use uringlog::security::jwt::{Expected, KeySet};
use uringlog::security::keystore::Store;
use uringlog::security::principal::MappingRules;
use uringlog::security::scram::{self, Challenge, Scram};
use uringlog::security::trust::Trust;
use uringlog::security::x509::Certificate;
use uringlog::wire::versions::api;

use super::broker::BROKER_HEAP;
use super::dice::Dice;
use super::runner::{PARSER_HEAP, Target};
use super::session::Session;
use super::{mutate, requests, scratch};
use crate::counting;

const AUTHORITY: &[u8] = include_bytes!("samples/authority.der");
const CERTIFICATE: &[u8] = include_bytes!("samples/certificate.der");
const KEY: &[u8] = include_bytes!("samples/key.der");
const STORES: [&[u8]; 3] = [
    include_bytes!("samples/aes.p12"),
    include_bytes!("samples/legacy.p12"),
    include_bytes!("samples/plain.p12"),
];
const JKS: &[u8] = include_bytes!("samples/own.jks");
const JAAS: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required /* all */ \
                    user_a=\"secret\" user_b='a\\tb\\101' debug=true;";
const HEADER: &str = r#"{"alg":"EdDSA","kid":"1"}"#;
const CLAIMS: &str = r#"{"sub":"a","exp":9000000000,"iat":1,"nbf":2.5,"iss":"i","aud":["k"]}"#;

#[test]
fn certificates() {
    let _alone = counting::alone();
    let trust = Trust::new(vec![AUTHORITY.to_vec()], true);
    let valid = Certificate::parse(CERTIFICATE).expect("a certificate");
    let now =
        UnixTime::since_unix_epoch(std::time::Duration::from_secs(valid.not_before as u64 + 9));
    let is_trusted = |bytes: &[u8]| trust.verify_client_cert(&bytes.into(), &[], now).is_ok();
    assert!(is_trusted(CERTIFICATE));
    Target { name: "certificates", slice: 4_000, long: 400_000, heap: PARSER_HEAP }.run(|case| {
        let sample = case.dice.pick(&[AUTHORITY, CERTIFICATE]);
        let verifies = case.dice.one_in(20);
        case.mutants(sample, spoil_der, |bytes| {
            let Some(certificate) = Certificate::parse(bytes) else { return false };
            if !certificate.is_authority() && verifies && is_trusted(bytes) {
                assert_eq!(
                    (&certificate.subject, certificate.key),
                    (&valid.subject, valid.key),
                    "it is forged"
                );
            }
            true
        });
    });
}

#[test]
fn key_stores() {
    let _alone = counting::alone();
    let directory = scratch();
    let path = directory.path().join("store");
    let store =
        Store { files: vec![path.clone()], inline: Vec::new(), password: Some("fuzz".to_owned()) };
    // Without its password the digest of a JKS file is not checked, so damage reaches the entries.
    let unchecked = Store { password: None, ..store.clone() };
    let read_jks = |bytes: &[u8]| {
        fs::write(&path, bytes).expect("it is ours");
        unchecked.identities(Some("fuzzed")).is_ok()
    };
    let read = |bytes: &[u8]| {
        fs::write(&path, bytes).expect("it is ours");
        store.identities(None).is_ok()
    };
    let pem = |key: &[u8]| {
        let blocks =
            [("ENCRYPTED PRIVATE KEY", key), ("CERTIFICATE", CERTIFICATE)].map(|(label, der)| {
                format!(
                    "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
                    BASE64_STANDARD.encode(der)
                )
            });
        blocks.concat().into_bytes()
    };
    assert!(STORES.into_iter().all(read) && read(&pem(KEY)) && read_jks(JKS));
    Target { name: "key_stores", slice: 2_000, long: 60_000, heap: PARSER_HEAP }.run(|case| {
        match case.dice.below(6) {
            5 => case.mutants(JKS, mutate::bytes, read_jks),
            3 => case.mutants(&pem(KEY), mutate::text, read),
            4 => case.mutants(KEY, spoil_der, |key| read(&pem(key))),
            number => case.mutants(STORES[number], spoil_der, read),
        }
    });
}

/// SCRAM messages and JAAS lines.
#[test]
fn login_texts() {
    let _alone = counting::alone();
    let credential = Scram::Sha256.credential("a,b", "secret", b"salt".to_vec());
    let begin = |first: &str| Challenge::new(Scram::Sha256, first, "own", |_| credential.clone());
    let first = scram::client_first("a,b", "nonce");
    let challenge = begin(&first).expect("valid");
    let (last, _) =
        scram::client_final(Scram::Sha256, "secret", &first, &challenge.message).expect("valid");
    type Parser<'a> = &'a dyn Fn(&str) -> bool;
    let parsers: [(&str, Parser<'_>); 3] = [
        (&first, &|text| begin(text).is_ok()),
        (&last, &|text| {
            challenge.verify(text).map(|_| assert_eq!(text, last, "it is forged")).is_ok()
        }),
        (JAAS, &|text| text.parse::<Jaas>().is_ok()),
    ];
    assert!(parsers.iter().all(|(valid, parse)| parse(valid)));
    Target { name: "login_texts", slice: 10_000, long: 5_000_000, heap: 1 << 20 }.run(|case| {
        let (valid, parse) = case.dice.pick(&parsers);
        case.mutants(valid.as_bytes(), mutate::text, |bytes| {
            parse(&String::from_utf8_lossy(bytes))
        });
    });
}

#[test]
fn mapping_rules() {
    let _alone = counting::alone();
    // The regex crate gives a pattern 10 MiB, and a rule has two.
    Target { name: "mapping_rules", slice: 200, long: 2_000, heap: 64 << 20 }.run(|case| {
        case.mutants(br"RULE:^CN=(.*?),OU=(\/|b)$/$1\@$20/L, DEFAULT", mutate::text, |text| {
            let rules = String::from_utf8_lossy(text).parse::<MappingRules>();
            rules.is_ok_and(|rules| rules.user("CN=İé,OU=b").is_some())
        });
    });
}

/// Header and claims are changed before they are signed.
#[test]
fn tokens() {
    let _alone = counting::alone();
    let (pair, jwks) = issuer();
    let expected = Expected {
        issuer: Some("i".to_owned()),
        audiences: vec!["k".to_owned()],
        skew_seconds: 30,
        subject_claim: "sub".to_owned(),
    };
    Target { name: "tokens", slice: 1_000, long: 60_000, heap: PARSER_HEAP }.run(|case| {
        let dice = &mut case.dice;
        let header = HEADER.replace("EdDSA", dice.word("EdDSA|EdDSA|EdDSA|ES256|RS256|none"));
        let mut parts = [jwks.clone(), header, CLAIMS.to_owned()];
        let one = dice.below(3);
        parts[one] = mutate::string(dice, &parts[one]);
        let token = token(&pair, &parts[1], &parts[2]);
        let token = if dice.one_in(8) { mutate::string(dice, &token) } else { token };
        case.execute(format!("{} {token}", parts[0]).as_bytes(), |_| {
            KeySet::parse(&parts[0]).is_ok_and(|keys| keys.verify(&token, &expected, 1_000).is_ok())
        });
    });
}

/// At a broker's SASL listener, which shows no metadata to a client whose login has failed.
#[test]
fn logins() {
    let _alone = counting::alone();
    let directory = scratch();
    let (pair, jwks) = issuer();
    fs::write(directory.path().join("jwks"), jwks).expect("it is ours");
    let settings = [
        "listeners=SASL_PLAINTEXT://127.0.0.1:0",
        "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,OAUTHBEARER",
        &format!("listener.name.sasl_plaintext.plain.sasl.jaas.config={JAAS}"),
        &format!("sasl.oauthbearer.jwks.endpoint.url=file:{}/jwks", directory.path().display()),
        "sasl.oauthbearer.expected.audience=k",
        "sasl.oauthbearer.expected.issuer=i",
    ];
    let started =
        Session::start(&mut Dice(1), &directory.path().join("data"), &settings.map(str::to_owned));
    let mut session = started.expect("it starts");
    let frame = |key, version, width: usize, text: &str| {
        let length = &text.len().to_be_bytes()[8 - width..];
        [&requests::header(key, version), length, text.as_bytes()].concat()
    };
    Target { name: "logins", slice: 400, long: 10_000, heap: BROKER_HEAP }.run(|case| {
        let dice = &mut case.dice;
        let token = token(&pair, HEADER, &CLAIMS.replace("9000000000", &mutate::decimal(dice)));
        let bearer = format!("n,a=a,\x01auth=Bearer {token}\x01\x01");
        let (mechanism, valid) = dice.pick(&[
            ("PLAIN", "a\0a\0secret"),
            ("SCRAM-SHA-256", "n,,n=a,r=1"),
            ("OAUTHBEARER", &bearer),
        ]);
        let text = if dice.one_in(3) { valid.to_owned() } else { mutate::string(dice, valid) };
        let mut frames = vec![
            frame(api::SASL_HANDSHAKE, 1, 2, mechanism),
            frame(api::SASL_AUTHENTICATE, 1, 4, &text),
        ];
        if dice.one_in(4) {
            mutate::order(dice, &mut frames);
        }
        case.execute(&frames.concat(), |_| {
            session.hang_up();
            frames.iter().for_each(|frame| drop(session.ask(frame)));
            // In the middle of a login the response is an empty one.
            let response = session.ask(&frame(api::METADATA, 1, 4, "")).unwrap_or_default();
            let is_in = String::from_utf8_lossy(&response).contains("127.0.0.1");
            assert!(
                !is_in || text.ends_with("\0a\0secret") || text.contains(&token),
                "it is forged"
            );
            is_in
        });
    });
}

/// A key, and a JWKS with it and two that sign nothing.
fn issuer() -> (Ed25519KeyPair, String) {
    let pair = Ed25519KeyPair::from_seed_unchecked(&[1; 32]).expect("32 bytes");
    let x = BASE64_URL.encode(pair.public_key());
    let keys = serde_json::json!({"keys": [
        {"kty": "OKP", "kid": "1", "crv": "Ed25519", "x": x},
        {"kty": "EC", "kid": "1", "crv": "P-256", "x": x, "y": x},
        {"kty": "RSA", "kid": "1", "use": "sig", "n": x, "e": "AQAB"},
    ]});
    (pair, keys.to_string())
}

fn token(pair: &Ed25519KeyPair, header: &str, claims: &str) -> String {
    let signed = [header, claims].map(|part| BASE64_URL.encode(part)).join(".");
    format!("{signed}.{}", BASE64_URL.encode(pair.sign(signed.as_bytes())))
}

/// Changes one element at any depth, and puts the lengths around it right.
fn spoil_der(dice: &mut Dice, bytes: &mut Vec<u8>) {
    let mut der = Der(bytes);
    let mut all = Vec::from_iter(
        std::iter::from_fn(|| der.any()).map(|element| (element.tag, element.content.to_vec())),
    );
    if all.is_empty() || !der.0.is_empty() || dice.one_in(30) {
        return mutate::bytes(dice, bytes);
    }
    let one = dice.below(all.len());
    match (dice.below(25), &mut all[one]) {
        (0, _) => mutate::order(dice, &mut all),
        (1, (tag, _)) => *tag = dice.pick(&[2, 4, 6, 0x0c, 0x14, 0x18, 0x1e, 0x30, 0xa0]),
        // No counts of iterations that are allowed and take seconds.
        (_, (INTEGER, content)) => {
            *content = vec![dice.pick(&[0, 0x7f, 0xff]); dice.pick(&[0, 1, 4, 9])]
        }
        (_, (_, content)) => spoil_der(dice, content),
    }
    bytes.clear();
    for (tag, content) in all {
        match (content.len() as u16).to_be_bytes() {
            [0, low @ ..0x80] => bytes.extend([tag, low]),
            [0, low] => bytes.extend([tag, 0x81, low]),
            [high, low] => bytes.extend([tag, 0x82, high, low]),
        }
        bytes.extend(content);
    }
}
