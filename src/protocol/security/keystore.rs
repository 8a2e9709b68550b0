//! Reads key stores and trust stores.
//!
//! The first bytes of a file decide whether it is PEM, PKCS12 or JKS. `ssl.keystore.type` is not
//! used, because it is often left at a default that does not match the file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use base64::prelude::{BASE64_STANDARD, Engine};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::pki_types::PrivateKeyDer;
use rustls::sign::{CertifiedKey, SigningKey};

use super::der::{self, BITS, Der, EXPLICIT, INTEGER, OCTETS, SEQUENCE};
use super::item::{EncryptedKey, FormatError, Item};
use super::x509::Certificate;
use super::{jks, pbe, pkcs12, quoted};
use crate::format::java_text::{java_hash, java_rank};
use crate::sorting::DynSort;
use crate::units::u64_of;

/// The limit on the size of a file. A system's whole list of authorities has a twentieth of that.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// The limit on the private keys in a store. Each key costs a key derivation and a search for its
/// certificate.
const KEYS_MAX: usize = 100;

/// The message for a setting that should be a path but holds PEM text. It leaves out the setting's
/// value, which would reveal the key.
pub const PEM_AS_PATH: &str = "it holds PEM text, which only ssl.keystore.key, \
    ssl.keystore.certificate.chain and ssl.truststore.certificates take";

const IMPORT_ADVICE: &str =
    "import the authority with keytool -importcert, or name a plain PEM file";

/// The contents of a trust store.
pub struct Trusted {
    /// The trusted certificates, in DER.
    pub certificates: Vec<Vec<u8>>,
    /// A warning for each certificate that claims to be an authority but is not trusted as one.
    pub warnings: Vec<String>,
}

/// The sources of a key store or a trust store.
#[derive(Clone, PartialEq, Eq)]
pub struct Store {
    pub files: Vec<PathBuf>,
    /// PEM text that is given directly in the settings.
    pub inline: Vec<String>,
    pub password: Option<String>,
}

/// The reason why [`read_file`] has failed.
#[derive(Debug, thiserror::Error)]
pub enum FileError {
    /// The setting holds PEM text in place of a path.
    #[error("{PEM_AS_PATH}")]
    PemAsPath,
    /// The file cannot be read, is too large, or is not a regular file.
    #[error("{path:?}: {error}")]
    Unreadable {
        /// The file's path.
        path: PathBuf,
        /// The cause.
        error: io::Error,
    },
}

/// The reason why a store cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    #[error(transparent)]
    Unreadable(#[from] FileError),
    #[error("{path:?}: {error}")]
    InFile { path: PathBuf, error: ContentError },
    #[error(transparent)]
    Inline(ContentError),
}

/// A fault in the contents of a store.
#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    #[error(transparent)]
    Format(#[from] FormatError),
    #[error("there is no certificate")]
    NoCertificate,
    #[error("a certificate is damaged")]
    DamagedCertificate,
    #[error("none of its certificates is a trusted entry; {IMPORT_ADVICE}")]
    NoTrustedEntry,
    #[error("there is no private key")]
    NoKey,
    #[error("it has more than {KEYS_MAX} private keys")]
    TooManyKeys,
    #[error(
        "the key can't be decrypted: ssl.key.password is missing or wrong, or (PEM, PKCS12) the \
         cipher is neither AES-CBC nor 3DES"
    )]
    UndecryptableKey,
    #[error("the key does not fit the certificate")]
    MismatchedKey,
    #[error(
        "the key does not fit the certificate, or is none of RSA with 2048 to 4096 bits, ECDSA \
         P-256 or P-384, Ed25519"
    )]
    MismatchedOrUnsupportedKey,
    #[error("the certificate of {} has expired; renew it", quoted(.subject))]
    Expired { subject: String },
    #[error(
        "the certificate of {} is not valid yet; is this host's clock right?",
        quoted(.subject)
    )]
    NotValidYet { subject: String },
}

/// Reads a small regular file. A pipe is refused, because it could not be read a second time and
/// might never end.
///
/// # Errors
/// [`FileError`].
pub fn read_file(path: &Path) -> Result<Vec<u8>, FileError> {
    if path.to_string_lossy().contains("-----BEGIN") {
        return Err(FileError::PemAsPath);
    }
    read_regular_file(path).map_err(|error| FileError::Unreadable { path: path.to_owned(), error })
}

fn read_regular_file(path: &Path) -> io::Result<Vec<u8>> {
    if !path.metadata()?.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    let mut bytes = Vec::new();
    File::open(path)?.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
    if FILE_BYTES_MAX < u64_of(bytes.len()) {
        return Err(io::Error::other(format!("it has more than {FILE_BYTES_MAX} bytes")));
    }
    Ok(bytes)
}

impl Store {
    pub fn is_set(&self) -> bool {
        !self.files.is_empty() || !self.inline.is_empty()
    }

    /// Reads the store as a trust store, which must have at least one trusted certificate.
    ///
    /// As in Kafka, all certificates of a PEM file are trusted, whether or not the file also has a
    /// key. In PKCS12 and JKS, only the certificates that Java trusts are.
    pub fn trusted(&self) -> Result<Trusted, StoreError> {
        let items = self.items()?;
        let all_certificates = parse_certificates(&items).map_err(|error| self.fault(error))?;

        let mut trusted_certificates = Vec::new();
        for item in &items {
            if let Item::Certificate { der, is_trusted: true } = item {
                trusted_certificates.push(der.clone());
            }
        }
        if trusted_certificates.is_empty() {
            return Err(self.fault(ContentError::NoTrustedEntry));
        }

        let warnings = all_certificates
            .iter()
            .filter_map(|certificate| self.authority_warning(certificate, &trusted_certificates))
            .collect();
        Ok(Trusted { certificates: trusted_certificates, warnings })
    }

    /// Returns a warning if the certificate claims to be an authority but is not trusted as one.
    fn authority_warning(
        &self,
        certificate: &Certificate<'_>,
        trusted_certificates: &[Vec<u8>],
    ) -> Option<String> {
        if !certificate.claims_authority() {
            return None;
        }
        let is_trusted = trusted_certificates.iter().any(|der| der == certificate.der);
        let why = if !is_trusted {
            format!(
                "it is no trusted entry, or is marked as rejected; if it should, {IMPORT_ADVICE}"
            )
        } else if !certificate.is_authority() {
            "its keyUsage lacks keyCertSign".to_owned()
        } else {
            return None;
        };

        let warning = format!("{} vouches for nobody: {why}", quoted(&certificate.subject));
        match self.files.first() {
            Some(path) => Some(format!("{path:?}: {warning}")),
            None => Some(warning),
        }
    }

    /// Reads the store as a key store, and returns its *identities*: each usable private key with
    /// its chain of certificates. There is at least one, and they are in the order in which Java
    /// tries them.
    pub fn identities(&self, key_password: Option<&str>) -> Result<Vec<CertifiedKey>, StoreError> {
        let items = self.items()?;
        let password = key_password.or(self.password.as_deref()).unwrap_or_default();
        find_identities(&items, password).map_err(|error| self.fault(error))
    }

    /// Adds the path of the store's first file to an error, if the store has a file.
    pub fn fault(&self, error: ContentError) -> StoreError {
        match self.files.first() {
            Some(path) => StoreError::InFile { path: path.clone(), error },
            None => StoreError::Inline(error),
        }
    }

    /// Reads and decodes all sources of the store.
    fn items(&self) -> Result<Vec<Item>, StoreError> {
        let mut items = Vec::new();
        for text in &self.inline {
            let text_items = decode_pem(text).map_err(|error| StoreError::Inline(error.into()))?;
            items.extend(text_items);
        }
        for path in &self.files {
            let file = read_file(path)?;
            let file_items = decode(&file, self.password.as_deref())
                .map_err(|error| StoreError::InFile { path: path.clone(), error: error.into() })?;
            items.extend(file_items);
        }
        Ok(items)
    }
}

/// Parses all certificates among the items. There must be at least one.
fn parse_certificates(items: &[Item]) -> Result<Vec<Certificate<'_>>, ContentError> {
    let mut certificates = Vec::new();
    for item in items {
        if let Item::Certificate { der, .. } = item {
            let certificate = Certificate::parse(der).ok_or(ContentError::DamagedCertificate)?;
            certificates.push(certificate);
        }
    }
    if certificates.is_empty() {
        return Err(ContentError::NoCertificate);
    }
    Ok(certificates)
}

/// Decodes a file in any of the formats. It may also be a single certificate in DER.
fn decode(file: &[u8], password: Option<&str>) -> Result<Vec<Item>, FormatError> {
    if jks::has_magic(file) {
        return jks::read(file, password);
    }
    if Certificate::parse(file).is_some() {
        return Ok(vec![Item::Certificate { der: file.to_vec(), is_trusted: true }]);
    }
    // PKCS12 is a sequence whose length is indefinite or in the long form.
    if matches!(file, [SEQUENCE, 0x80..=0x84, ..]) {
        return pkcs12::read(file, password);
    }
    // PEM is ASCII, so removing the zero bytes is enough to read it in UTF-16 too.
    let text = String::from_utf8_lossy(file).replace('\0', "");
    decode_pem(&text)
}

/// Decodes the blocks of PEM text. It does not rely on line breaks, because a properties file joins
/// the lines, and an environment variable may spell the breaks as `\n`.
fn decode_pem(text: &str) -> Result<Vec<Item>, FormatError> {
    use FormatError::DamagedPemBlock;

    let text = text.replace("\\n", " ");
    let mut items = Vec::new();
    for block in text.split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----").ok_or(DamagedPemBlock)?;
        let (body, _) = rest.split_once("-----END ").ok_or(DamagedPemBlock)?;
        if body.contains("DEK-Info") {
            return Err(FormatError::OldPemEncryption);
        }
        let base64: String = body.split_whitespace().collect();
        let der = BASE64_STANDARD.decode(base64).map_err(|_| DamagedPemBlock)?;

        let item = match label {
            "CERTIFICATE" | "X509 CERTIFICATE" => Item::Certificate { der, is_trusted: true },
            "TRUSTED CERTIFICATE" => certificate_with_uses(Der(&der)).ok_or(DamagedPemBlock)?,
            "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => Item::Key(der),
            "ENCRYPTED PRIVATE KEY" => Item::encrypted_key(der),
            _ => continue,
        };
        items.push(item);
    }
    if items.is_empty() {
        return Err(FormatError::NoItems);
    }
    Ok(items)
}

/// Decodes a certificate that may be followed by OpenSSL's lists of trusted and rejected uses.
/// Kafka reads neither list, but an authority that has been rejected for TLS must not be trusted.
fn certificate_with_uses(mut block: Der<'_>) -> Option<Item> {
    /// serverAuth, clientAuth and anyExtendedKeyUsage.
    const TLS_USES: [&str; 3] = ["1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2", "2.5.29.37.0"];

    let der = block.any()?.whole.to_vec();
    if block.is_empty() {
        return Some(Item::Certificate { der, is_trusted: true });
    }
    let mut lists = block.inside(SEQUENCE)?;
    let _trusted_uses = lists.take(SEQUENCE);
    let mut rejected_uses = lists.inside(EXPLICIT).unwrap_or_default();

    let mut is_trusted = true;
    while !rejected_uses.is_empty() {
        let rejected_use = rejected_uses.oid()?;
        if TLS_USES.contains(&rejected_use.as_str()) {
            is_trusted = false;
        }
    }
    Some(Item::Certificate { der, is_trusted })
}

/// A private key among the items of a store.
#[derive(Clone, Copy)]
enum StoredKey<'a> {
    Plain(&'a [u8]),
    Encrypted(&'a EncryptedKey),
}

impl<'a> StoredKey<'a> {
    fn of(item: &'a Item) -> Option<StoredKey<'a>> {
        match item {
            Item::Key(der) => Some(StoredKey::Plain(der)),
            Item::EncryptedKey(key) => Some(StoredKey::Encrypted(key)),
            Item::Certificate { .. } => None,
        }
    }

    fn alias(self) -> &'a str {
        match self {
            StoredKey::Plain(_) => "",
            StoredKey::Encrypted(key) => &key.alias,
        }
    }

    /// The chain of certificates that is stored with the key. It may be empty.
    fn chain(self) -> &'a [Vec<u8>] {
        match self {
            StoredKey::Plain(_) => &[],
            StoredKey::Encrypted(key) => &key.chain,
        }
    }

    fn decrypt(self, password: &str) -> Option<Vec<u8>> {
        match self {
            StoredKey::Plain(der) => Some(der.to_vec()),
            StoredKey::Encrypted(key) => pbe::decrypt_key(&key.der, password),
        }
    }
}

/// Pairs each usable key with its certificates. If no key is usable, returns the first key's error.
fn find_identities(items: &[Item], password: &str) -> Result<Vec<CertifiedKey>, ContentError> {
    let mut keys: Vec<_> = items.iter().filter_map(StoredKey::of).collect();
    let key_count = keys.len();
    if key_count == 0 {
        return Err(ContentError::NoKey);
    }
    if KEYS_MAX < key_count {
        return Err(ContentError::TooManyKeys);
    }
    // Java's default key manager keeps keys in a `HashMap` by alias and takes the first that fits.
    // With that map's order, a client gets the same principal from this store as it does in Java.
    keys.dyn_sort_by_key(|key| java_rank(java_hash(key.alias()), key_count));

    // The latest expiry comes first, because a store may have a renewed certificate beside the old.
    let mut certificates = parse_certificates(items)?;
    certificates.dyn_sort_by_key(|certificate| -certificate.not_after);

    let mut identities = Vec::new();
    let mut first_error = None;
    for key in keys {
        match identity(key, password, &certificates) {
            Ok(identity) => identities.push(identity),
            Err(error) => first_error = first_error.or(Some(error)),
        }
    }
    match first_error {
        Some(error) if identities.is_empty() => Err(error),
        _ => Ok(identities),
    }
}

/// Pairs a key with the chain that is stored with it. For a key without one, a chain is built from
/// `certificates`, which need not be in the order of the chain.
fn identity(
    key: StoredKey<'_>,
    password: &str,
    certificates: &[Certificate<'_>],
) -> Result<CertifiedKey, ContentError> {
    let key_der = key.decrypt(password).ok_or(ContentError::UndecryptableKey)?;
    let loaded_key = load_key(&key_der);
    let stored_chain = key.chain();

    for certificate in certificates {
        // A stored chain begins with the key's certificate, so no other one is tried.
        if stored_chain.first().is_some_and(|first| first != certificate.der) {
            continue;
        }
        let Some(signer) = signer_for(certificate, &key_der, loaded_key.clone()) else { continue };
        let chain = if stored_chain.is_empty() {
            build_chain(certificate, certificates)
        } else {
            stored_chain.to_vec()
        };
        return Ok(CertifiedKey::new(chain.into_iter().map(Into::into).collect(), signer));
    }

    match loaded_key {
        Some(_) => Err(ContentError::MismatchedKey),
        None => Err(ContentError::MismatchedOrUnsupportedKey),
    }
}

/// Returns `leaf`, followed by its issuer, that one's issuer, and so on, as far as they are among
/// `certificates`. No certificate is used twice.
fn build_chain<'a>(leaf: &Certificate<'a>, certificates: &[Certificate<'a>]) -> Vec<Vec<u8>> {
    let mut chain = Vec::new();
    let mut unused: Vec<_> = certificates.iter().collect();
    let mut next = Some(leaf);
    while let Some(current) = next {
        chain.push(current.der.to_vec());
        unused.retain(|certificate| certificate.der != current.der);
        next = unused
            .iter()
            .copied()
            .find(|certificate| certificate.subject.eq_ignore_ascii_case(&current.issuer));
    }
    chain
}

fn load_key(key_der: &[u8]) -> Option<Arc<dyn SigningKey>> {
    let key = PrivateKeyDer::try_from(key_der).ok()?;
    any_supported_type(&key).ok()
}

/// Returns the private key as a signer if it belongs to the certificate. `loaded_key` is the result
/// of `load_key` for `key_der`.
fn signer_for(
    certificate: &Certificate<'_>,
    key_der: &[u8],
    loaded_key: Option<Arc<dyn SigningKey>>,
) -> Option<Arc<dyn SigningKey>> {
    let signer = match loaded_key {
        Some(signer) => signer,
        None => load_key(&with_public_point(key_der, certificate.key)?)?,
    };
    let is_match = signer.public_key()?.as_ref() == certificate.key_info;
    is_match.then_some(signer)
}

/// Adds the public point to an EC private key in PKCS #8. Java leaves the point out, whereas ring
/// requires it and checks that it matches the private key.
fn with_public_point(pkcs8: &[u8], point: &[u8]) -> Option<Vec<u8>> {
    let mut key_info = Der(pkcs8).inside(SEQUENCE)?;
    let _version = key_info.number()?;
    let algorithm = key_info.any()?.whole;
    let mut ec_fields = key_info.inside(OCTETS)?.inside(SEQUENCE)?;
    let ec_version = ec_fields.any()?.whole;
    let private_key = ec_fields.any()?.whole;

    let point_bits = der::encode(BITS, &[&[0], point])?;
    let public_key = der::encode(EXPLICIT + 1, &[&point_bits])?;
    let ec_key = der::encode(SEQUENCE, &[ec_version, private_key, &public_key])?;
    let ec_key_octets = der::encode(OCTETS, &[&ec_key])?;
    let version_0 = [INTEGER, 1, 0];
    der::encode(SEQUENCE, &[&version_0, algorithm, &ec_key_octets])
}
