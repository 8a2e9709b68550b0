//! The certificates and keys in Java's own stores, JKS and JCEKS. Numbers are big-endian.
//!
//! ```text
//! file:        magic u32 | version u32 | count u32 | entries | SHA-1 of password and all before
//! entry:       kind u32 | alias text | created u64 | key or certificate
//! key:         EncryptedPrivateKeyInfo bytes | count u32 | certificates, its own first
//! certificate: type text (since version 2) | DER bytes
//! text:        length u16 | modified UTF-8          bytes: length u32 | content
//! ```

use std::collections::BTreeMap;

use super::item::{EncryptedKey, Item};
use super::pbe;
use crate::units::usize_of;

const MAGIC_JKS: [u8; 4] = [0xfe, 0xed, 0xfe, 0xed];
const MAGIC_JCEKS: [u8; 4] = [0xce; 4];

const PRIVATE_KEY: u32 = 1;
const TRUSTED_CERTIFICATE: u32 = 2;
const SECRET_KEY: u32 = 3;

const DAMAGED: &str = "it is cut off or damaged";

/// Whether the file begins as one of the two does.
pub fn has_magic(file: &[u8]) -> bool {
    file.starts_with(&MAGIC_JKS) || file.starts_with(&MAGIC_JCEKS)
}

/// Without a password the digest is not checked, as in Java. Only keys are encrypted.
pub fn read(file: &[u8], password: Option<&str>) -> Result<Vec<Item>, &'static str> {
    let mut reader = Reader { rest: file, has_types: false };
    let is_jceks = reader.array::<4>()? == MAGIC_JCEKS;
    reader.has_types = match reader.number()? {
        1 => false,
        2 => true,
        _ => return Err("it is damaged, or a version of JKS after 2"),
    };
    // An entry replaces an earlier one with the same alias.
    let mut entries = BTreeMap::new();
    let mut positions = BTreeMap::new();
    for at in 0..reader.number()? {
        let kind = reader.number()?;
        let alias = reader.text()?;
        let _created: [u8; 8] = reader.array()?;
        if is_jceks && kind == SECRET_KEY {
            return Err("it has a secret key, which is a serialized Java object; remove that \
                        entry with keytool -delete, or convert the store with keytool \
                        -importkeystore -deststoretype pkcs12");
        }
        let items = reader.entry(kind, String::from_utf8_lossy(alias).into_owned())?;
        entries.insert(*positions.entry(alias).or_insert(at), items);
    }
    if let Some(password) = password {
        let content = &file[..file.len() - reader.rest.len()];
        if !pbe::is_authentic_jks(&reader.array()?, content, password) {
            return Err("its password is wrong, or it is damaged");
        }
    }
    Ok(entries.into_values().flatten().collect())
}

struct Reader<'a> {
    rest: &'a [u8],
    has_types: bool,
}

impl<'a> Reader<'a> {
    /// Java trusts a trusted entry and a key's own certificate, never the rest of its chain.
    fn entry(&mut self, kind: u32, alias: String) -> Result<Vec<Item>, &'static str> {
        // Java looks an alias up in lower case, and so misses what other tools wrote in capitals.
        let is_found = alias == alias.to_lowercase();
        match kind {
            TRUSTED_CERTIFICATE => {
                Ok(vec![Item::Certificate { der: self.certificate()?, is_trusted: is_found }])
            }
            PRIVATE_KEY => {
                let der = self.bytes()?.to_vec();
                let count = self.number()?;
                let chain = (0..count).map(|_| self.certificate());
                let chain = chain.collect::<Result<Vec<_>, _>>()?;
                let mut items = Vec::from_iter(chain.iter().enumerate().map(|(at, der)| {
                    Item::Certificate { der: der.clone(), is_trusted: is_found && at == 0 }
                }));
                items.push(Item::EncryptedKey(EncryptedKey { der, alias, chain }));
                Ok(items)
            }
            _ => Err(DAMAGED),
        }
    }

    fn certificate(&mut self) -> Result<Vec<u8>, &'static str> {
        if self.has_types && !matches!(self.text()?, b"X.509" | b"X509" | b"x.509" | b"x509") {
            return Err("it is damaged, or has a certificate that is not X.509");
        }
        Ok(self.bytes()?.to_vec())
    }

    fn text(&mut self) -> Result<&'a [u8], &'static str> {
        let length = u16::from_be_bytes(self.array()?);
        self.rest.split_off(..usize::from(length)).ok_or(DAMAGED)
    }

    fn bytes(&mut self) -> Result<&'a [u8], &'static str> {
        let length = usize_of(u64::from(self.number()?));
        self.rest.split_off(..length).ok_or(DAMAGED)
    }

    fn number(&mut self) -> Result<u32, &'static str> {
        self.array().map(u32::from_be_bytes)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], &'static str> {
        let (first, rest) = self.rest.split_first_chunk::<N>().ok_or(DAMAGED)?;
        self.rest = rest;
        Ok(*first)
    }
}
