//! Reads the certificates and keys in Java's own formats, JKS and JCEKS. Numbers are big-endian.
//!
//! ```text
//! file:        magic u32 | version u32 | count u32 | entries | SHA-1 of password and all before
//! entry:       kind u32 | alias text | created u64 | key or certificate
//! key:         EncryptedPrivateKeyInfo bytes | count u32 | certificates, the key's own first
//! certificate: type text (since version 2) | DER bytes
//! text:        length u16 | modified UTF-8
//! bytes:       length u32 | content
//! ```

use std::collections::BTreeMap;

use super::item::{EncryptedKey, FormatError, Item};
use super::pbe;
use crate::units::usize_of;

const MAGIC_JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const MAGIC_JCEKS: [u8; 4] = [0xce; 4];

// The kinds of entry.
const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;
const SECRET_KEY: u32 = 3;

/// Whether the file begins with the magic number of JKS or JCEKS.
pub fn has_magic(file: &[u8]) -> bool {
    file.starts_with(&MAGIC_JKS) || file.starts_with(&MAGIC_JCEKS)
}

/// Decodes a file, in which only the keys are encrypted. As in Java, the file's digest is checked
/// only if there is a password.
pub fn read(file: &[u8], password: Option<&str>) -> Result<Vec<Item>, FormatError> {
    let mut reader = Reader { rest: file, has_certificate_types: false };
    let magic = reader.array::<4>()?;
    let version = reader.number()?;
    reader.has_certificate_types = match version {
        1 => false,
        2 => true,
        _ => return Err(FormatError::UnknownJksVersion),
    };

    // An entry replaces an earlier one with the same alias, and takes its place in the order.
    let mut items_by_index = BTreeMap::new();
    let mut first_index_by_alias = BTreeMap::new();
    let entry_count = reader.number()?;
    for index in 0..entry_count {
        let kind = reader.number()?;
        let alias = reader.text()?;
        let _created: [u8; 8] = reader.array()?;
        if magic == MAGIC_JCEKS && kind == SECRET_KEY {
            return Err(FormatError::JceksSecretKey);
        }
        let items = reader.entry(kind, String::from_utf8_lossy(alias).into_owned())?;
        let first_index = *first_index_by_alias.entry(alias).or_insert(index);
        items_by_index.insert(first_index, items);
    }

    if let Some(password) = password {
        let content = &file[..file.len() - reader.rest.len()];
        let digest = reader.array()?;
        if !pbe::is_authentic_jks(&digest, content, password) {
            return Err(FormatError::WrongPassword);
        }
    }
    Ok(items_by_index.into_values().flatten().collect())
}

struct Reader<'a> {
    rest: &'a [u8],
    /// Whether each certificate is preceded by the name of its type.
    has_certificate_types: bool,
}

impl<'a> Reader<'a> {
    /// Reads the key or certificate of an entry. Java trusts the certificate of a trusted entry and
    /// a key's own certificate, but never the rest of a key's chain.
    fn entry(&mut self, kind: u32, alias: String) -> Result<Vec<Item>, FormatError> {
        // Java looks an alias up in lower case, so it misses an entry that another tool has written
        // with capitals.
        let is_visible_to_java = alias == alias.to_lowercase();
        match kind {
            TRUSTED_CERTIFICATE => {
                let der = self.certificate()?;
                Ok(vec![Item::Certificate { der, is_trusted: is_visible_to_java }])
            }
            PRIVATE_KEY => {
                let key_der = self.bytes()?.to_vec();
                let chain_length = self.number()?;
                let mut chain = Vec::new();
                let mut items = Vec::new();
                for index in 0..chain_length {
                    let der = self.certificate()?;
                    let is_trusted = is_visible_to_java && index == 0;
                    items.push(Item::Certificate { der: der.clone(), is_trusted });
                    chain.push(der);
                }
                items.push(Item::EncryptedKey(EncryptedKey { der: key_der, alias, chain }));
                Ok(items)
            }
            _ => Err(FormatError::Damaged),
        }
    }

    fn certificate(&mut self) -> Result<Vec<u8>, FormatError> {
        if self.has_certificate_types {
            let certificate_type = self.text()?;
            if !matches!(certificate_type, b"X.509" | b"X509" | b"x.509" | b"x509") {
                return Err(FormatError::NotX509);
            }
        }
        Ok(self.bytes()?.to_vec())
    }

    fn text(&mut self) -> Result<&'a [u8], FormatError> {
        let length = u16::from_be_bytes(self.array()?);
        self.rest.split_off(..usize::from(length)).ok_or(FormatError::Damaged)
    }

    fn bytes(&mut self) -> Result<&'a [u8], FormatError> {
        let length = usize_of(u64::from(self.number()?));
        self.rest.split_off(..length).ok_or(FormatError::Damaged)
    }

    fn number(&mut self) -> Result<u32, FormatError> {
        self.array().map(u32::from_be_bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], FormatError> {
        let (array, rest) = self.rest.split_first_chunk::<N>().ok_or(FormatError::Damaged)?;
        self.rest = rest;
        Ok(*array)
    }
}
