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
use super::item::Item;
use super::x509::Certificate;
use super::{jks, pbe, pkcs12, quoted};
use crate::format::java_text::{java_hash, java_rank};
use crate::sorting::DynSort;
use crate::units::u64_of;

/// A system's whole list of authorities has a twentieth of it.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// Each takes a key derivation to open, and a search for its certificate.
const KEYS_MAX: usize = 100;

/// Said in place of the path, which would show the key.
pub const PEM_AS_PATH: &str = "it holds PEM text, which only ssl.keystore.key, \
    ssl.keystore.certificate.chain and ssl.truststore.certificates take";

const IMPORT: &str = "import the authority with keytool -importcert, or name a plain PEM file";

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
    /// PEM file, with or without a key in it, and of PKCS12 and JKS those that Java trusts.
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
                format!("it is no trusted entry, or is marked as rejected; if it should, {IMPORT}")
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

    /// Each key that can be used with its chain, at least one, in the order in which Java tries.
    pub fn identities(&self, key_password: Option<&str>) -> Result<Vec<CertifiedKey>, String> {
        let items = self.items()?;
        let password = key_password.or(self.password.as_deref()).unwrap_or_default();
        let mut keys = Vec::from_iter(items.iter().filter_map(|item| match item {
            Item::Key(_) => Some(("", item)),
            Item::EncryptedKey(key) => Some((key.alias.as_str(), item)),
            Item::Certificate { .. } => None,
        }));
        let count = keys.len();
        if count == 0 {
            return Err(self.fault("there is no private key"));
        }
        if KEYS_MAX < count {
            return Err(self.fault(&format!("it has more than {KEYS_MAX} private keys")));
        }
        // Java's default key manager keeps keys in a `HashMap` by alias and takes the first that
        // fits. In this order, the same store gives a client the same principal.
        keys.dyn_sort_by_key(|it| java_rank(java_hash(it.0), count));
        let mut all = self.parsed(&items)?;
        // A renewed certificate may stand beside the old one.
        all.dyn_sort_by_key(|it| -it.not_after);
        let tried = Vec::from_iter(keys.iter().map(|it| identity(it.1, password, &all)));
        match &tried[0] {
            Err(why) if tried.iter().all(Result::is_err) => Err(self.fault(why)),
            _ => Ok(tried.into_iter().flatten().collect()),
        }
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
        _ if jks::has_magic(file) => jks::read(file, password),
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
            "CERTIFICATE" | "X509 CERTIFICATE" => Item::Certificate { der, is_trusted: true },
            "TRUSTED CERTIFICATE" => with_uses(Der(&der)).ok_or(DAMAGED)?,
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => Item::Key(der),
            "ENCRYPTED PRIVATE KEY" => Item::encrypted_key(der),
            _ => continue,
        });
    }
    if items.is_empty() {
        return Err("it has no key or certificate in PEM, PKCS12 or JKS");
    }
    Ok(items)
}

/// A certificate that OpenSSL's lists of trusted and rejected uses follow. Kafka reads neither, but
/// an authority that somebody has rejected for TLS must not vouch for anybody.
fn with_uses(mut block: Der<'_>) -> Option<Item> {
    const SERVER_CLIENT_ANY: [&str; 3] = ["1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2", "2.5.29.37.0"];
    let der = block.any()?.whole.to_vec();
    let mut uses = if block.0.is_empty() { block } else { block.inside(SEQUENCE)? };
    let _trusted = uses.take(SEQUENCE);
    let mut rejected = uses.inside(EXPLICIT).unwrap_or(Der(&[]));
    let mut is_trusted = true;
    while !rejected.0.is_empty() {
        is_trusted &= !SERVER_CLIENT_ANY.contains(&rejected.oid()?.as_str());
    }
    Some(Item::Certificate { der, is_trusted })
}

/// A key with the chain that is stored with it, or else with one made of `all`, in whatever order.
fn identity(
    key: &Item,
    password: &str,
    all: &[Certificate<'_>],
) -> Result<CertifiedKey, &'static str> {
    const LOCKED: &str = "the key can't be decrypted: ssl.key.password is missing or wrong, or \
                          (PEM, PKCS12) the cipher is neither AES-CBC nor 3DES";
    let (key, stored) = match key {
        Item::Key(der) => (der.clone(), &[][..]),
        Item::EncryptedKey(it) => {
            (pbe::decrypt_key(&it.der, password).ok_or(LOCKED)?, it.chain.as_slice())
        }
        Item::Certificate { .. } => unreachable!("only keys are passed"),
    };
    let loaded = load(&key);
    let mut candidates = all.iter().filter(|it| stored.first().is_none_or(|own| own == it.der));
    let own = candidates.find_map(|it| Some((it, signer(&key, loaded.clone(), it)?)));
    let (own, signer) = own.ok_or(match loaded {
        Some(_) => "the key does not fit the certificate",
        None => {
            "the key does not fit the certificate, or is none of RSA with 2048 to 4096 bits, \
             ECDSA P-256 or P-384, Ed25519"
        }
    })?;
    let chain = if stored.is_empty() { chain(own, all) } else { stored.to_vec() };
    Ok(CertifiedKey::new(chain.into_iter().map(Into::into).collect(), signer))
}

fn chain<'a>(own: &Certificate<'a>, all: &[Certificate<'a>]) -> Vec<Vec<u8>> {
    let mut chain = Vec::new();
    let mut others = Vec::from_iter(all);
    let mut next = Some(own);
    while let Some(last) = next {
        chain.push(last.der.to_vec());
        others.retain(|it| it.der != last.der);
        next = others.iter().copied().find(|it| it.subject.eq_ignore_ascii_case(&last.issuer));
    }
    chain
}

fn load(key: &[u8]) -> Option<Arc<dyn SigningKey>> {
    any_supported_type(&PrivateKeyDer::try_from(key).ok()?).ok()
}

/// The key, if it is that of the certificate. `loaded` is what `load` made of it.
fn signer(
    key: &[u8],
    loaded: Option<Arc<dyn SigningKey>>,
    certificate: &Certificate<'_>,
) -> Option<Arc<dyn SigningKey>> {
    let signer = loaded.or_else(|| load(&with_public_point(key, certificate.key)?))?;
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
