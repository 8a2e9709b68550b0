//! Key stores and trust stores. Their first bytes tell PEM from PKCS12 and JKS: `ssl.keystore.type`
//! is often left at a default that the file doesn't have.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};

use super::der::{self, BITS, Der, EXPLICIT, INTEGER, OCTETS, SEQUENCE};
use super::pbe;
use super::pkcs12::{self, Item};
use super::quoted;
use super::x509::Certificate;
use crate::units::u64_of;

/// A system's whole list of authorities has a twentieth of it.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Said in place of the path, which would show the key.
pub const PEM_AS_PATH: &str = "it holds PEM text, which only ssl.keystore.key, \
    ssl.keystore.certificate.chain and ssl.truststore.certificates take";

const IMPORT: &str = "import the authority with keytool -importcert, or name a PEM file";

/// What a trust store holds.
pub struct Trusted {
    pub certificates: Vec<Vec<u8>>,
    /// One for each authority in the file that doesn't count as one.
    pub warnings: Vec<String>,
}

/// Where the parts of a store are.
#[derive(Clone, PartialEq, Eq)]
pub struct Store {
    pub files: Vec<PathBuf>,
    /// PEM that stands in the settings.
    pub inline: Vec<String>,
    pub password: Option<String>,
}

/// A small regular file; a pipe could not be read again, and might never end.
///
/// # Errors
/// The path and what is wrong with it.
pub fn read_file(path: &Path) -> Result<Vec<u8>, String> {
    if path.to_string_lossy().contains("-----BEGIN") {
        return Err(PEM_AS_PATH.to_owned());
    }
    let read = || {
        if !path.metadata()?.is_file() {
            return Err(io::Error::other("it is no regular file"));
        }
        let mut bytes = Vec::new();
        std::fs::File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        if FILE_BYTES_MAX < u64_of(bytes.len()) {
            return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
        }
        Ok(bytes)
    };
    read().map_err(|error| format!("{path:?}: {error}"))
}

impl Store {
    pub fn is_set(&self) -> bool {
        !self.files.is_empty() || !self.inline.is_empty()
    }

    /// The certificates that count in a trust store, at least one. As in Kafka, those are all of a
    /// PEM file, with or without a key in it, and of PKCS12 those that Java trusts.
    pub fn trusted(&self) -> Result<Trusted, String> {
        let items = self.items()?;
        let all = self.parsed(&items)?;
        let certificates = Vec::from_iter(items.iter().filter_map(|item| match item {
            Item::Certificate { der, is_trusted } => is_trusted.then(|| der.clone()),
            Item::Key(_) | Item::EncryptedKey(_) => None,
        }));
        if certificates.is_empty() {
            return Err(
                self.fault(&format!("none of its certificates is a trusted entry; {IMPORT}"))
            );
        }
        let warning = |it: &Certificate<'_>| {
            let why = if !certificates.iter().any(|der| der == it.der) {
                format!("it is no trusted entry; if it should, {IMPORT}")
            } else if !it.is_authority() {
                "its keyUsage lacks keyCertSign".to_owned()
            } else {
                return None;
            };
            Some(self.fault(&format!("{} vouches for nobody: {why}", quoted(&it.subject))))
        };
        let warnings = all.iter().filter(|it| it.claims_authority()).filter_map(warning).collect();
        Ok(Trusted { certificates, warnings })
    }

    /// The first key with its chain, in whatever order the certificates stand.
    pub fn identity(&self, key_password: Option<&str>) -> Result<CertifiedKey, String> {
        let items = self.items()?;
        let password = key_password.or(self.password.as_deref()).unwrap_or_default();
        let key = items.iter().find_map(|item| match item {
            Item::Key(key) => Some(Some(key.clone())),
            Item::EncryptedKey(key) => Some(pbe::decrypt_key(key, password)),
            Item::Certificate { .. } => None,
        });
        let key = key.ok_or_else(|| self.fault("there is no private key"))?.ok_or_else(|| {
            self.fault(
                "the key can't be decrypted: ssl.key.password is missing or wrong, or the cipher \
                 is neither AES-CBC nor 3DES",
            )
        })?;
        let mut others = self.parsed(&items)?;
        // A renewed certificate may stand beside the old one.
        others.sort_by_key(|it| -it.not_after);
        let own = others.iter().enumerate().find_map(|(at, it)| Some((at, signer(&key, it)?)));
        let (at, signer) = own.ok_or_else(|| {
            self.fault(match load(&key) {
                Some(_) => "the key does not fit the certificate",
                None => {
                    "the key does not fit the certificate, or is none of RSA with 2048 to 4096 \
                     bits, ECDSA P-256 or P-384, Ed25519"
                }
            })
        })?;
        let (mut chain, mut next) = (Vec::new(), Some(at));
        while let Some(last) = next.map(|at| others.remove(at)) {
            others.retain(|it| it.der != last.der);
            next = others.iter().position(|it| it.subject.eq_ignore_ascii_case(&last.issuer));
            chain.push(last.der.to_vec().into());
        }
        Ok(CertifiedKey::new(chain, signer))
    }

    pub fn fault(&self, why: &str) -> String {
        self.files.first().map_or(why.to_owned(), |path| format!("{path:?}: {why}"))
    }

    fn parsed<'a>(&self, items: &'a [Item]) -> Result<Vec<Certificate<'a>>, String> {
        let certificates = items.iter().filter_map(|item| match item {
            Item::Certificate { der, .. } => Some(Certificate::parse(der)),
            Item::Key(_) | Item::EncryptedKey(_) => None,
        });
        match certificates.collect::<Option<Vec<_>>>() {
            None => Err(self.fault("a certificate is damaged")),
            Some(none) if none.is_empty() => Err(self.fault("there is no certificate")),
            Some(all) => Ok(all),
        }
    }

    fn items(&self) -> Result<Vec<Item>, String> {
        let mut items = Vec::new();
        for text in &self.inline {
            items.extend(pem(text)?);
        }
        for path in &self.files {
            let found = decode(&read_file(path)?, self.password.as_deref());
            items.extend(found.map_err(|why| format!("{path:?}: {why}"))?);
        }
        Ok(items)
    }
}

fn decode(file: &[u8], password: Option<&str>) -> Result<Vec<Item>, &'static str> {
    match file {
        [0xfe, 0xed, 0xfe, 0xed, ..] | [0xce, 0xce, 0xce, 0xce, ..] => {
            Err("JKS is not read; convert it with: keytool -importkeystore -srckeystore FILE \
                 -destkeystore FILE.p12 -deststoretype pkcs12")
        }
        _ if Certificate::parse(file).is_some() => {
            Ok(vec![Item::Certificate { der: file.to_vec(), is_trusted: true }])
        }
        [SEQUENCE, 0x80..=0x84, ..] => pkcs12::read(file, password),
        // PEM is ASCII, so UTF-16 differs by its zeros only.
        _ => pem(&String::from_utf8_lossy(file).replace('\0', "")),
    }
}

/// Not by lines: a properties file joins them, and a variable may spell their ends out.
fn pem(text: &str) -> Result<Vec<Item>, &'static str> {
    const DAMAGED: &str = "a PEM block is cut off or damaged";
    let mut items = Vec::new();
    for block in text.replace("\\n", " ").split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----").ok_or(DAMAGED)?;
        let (body, _) = rest.split_once("-----END ").ok_or(DAMAGED)?;
        if body.contains("DEK-Info") {
            return Err("the key has OpenSSL's old encryption; convert it with: openssl pkcs8 \
                        -topk8 -in FILE");
        }
        let body: String = body.split_whitespace().collect();
        let der = BASE64_STANDARD.decode(body).map_err(|_| DAMAGED)?;
        items.push(match label {
            "CERTIFICATE" => Item::Certificate { der, is_trusted: true },
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => Item::Key(der),
            "ENCRYPTED PRIVATE KEY" => Item::EncryptedKey(der),
            _ => continue,
        });
    }
    if items.is_empty() { Err("it has no key or certificate in PEM or PKCS12") } else { Ok(items) }
}

fn load(key: &[u8]) -> Option<Arc<dyn SigningKey>> {
    any_supported_type(&PrivateKeyDer::try_from(key).ok()?).ok()
}

/// The key, if it is that of the certificate.
fn signer(key: &[u8], certificate: &Certificate<'_>) -> Option<Arc<dyn SigningKey>> {
    let signer = load(key).or_else(|| load(&with_public_point(key, certificate.key)?))?;
    let fits = signer.public_key()?.as_ref() == certificate.key_info;
    fits.then_some(signer)
}

/// Java leaves the public half out of an EC key. ring wants it, and checks that the two fit.
fn with_public_point(pkcs8: &[u8], point: &[u8]) -> Option<Vec<u8>> {
    let mut info = Der(pkcs8).inside(SEQUENCE)?;
    info.number()?;
    let algorithm = info.any()?.whole;
    let mut key = info.inside(OCTETS)?.inside(SEQUENCE)?;
    let public = der::encode(EXPLICIT + 1, &[&der::encode(BITS, &[&[0], point])?])?;
    let key = der::encode(SEQUENCE, &[key.any()?.whole, key.any()?.whole, &public])?;
    der::encode(SEQUENCE, &[&[INTEGER, 1, 0], algorithm, &der::encode(OCTETS, &[&key])?])
}
