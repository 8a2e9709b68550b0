//! The certificates and keys in a PKCS12 file (RFC 7292), as keytool and OpenSSL write it.

use super::der::{Der, EXPLICIT, OCTETS, SEQUENCE};
use super::pbe;

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
/// `[0] IMPLICIT OCTET STRING`.
const ENCRYPTED_CONTENT: u8 = 0x80;

/// What a store holds, each in DER.
pub enum Item {
    Certificate(Vec<u8>),
    Key(Vec<u8>),
    EncryptedKey(Vec<u8>),
}

/// Without a password nothing is checked, and what is not encrypted can be read, as in Java.
pub fn read(file: &[u8], password: Option<&str>) -> Result<Vec<Item>, &'static str> {
    const UNKNOWN: &str = "it is damaged, or a kind of PKCS12 that is not read here; convert it \
                           with: openssl pkcs12 -in FILE -out FILE.pem";
    let (content, mac) = envelope(file).ok_or(UNKNOWN)?;
    if let Some((mac, password)) = mac.zip(password)
        && !pbe::is_authentic(mac, content, password).ok_or(UNKNOWN)?
    {
        return Err("its password is wrong, or it is damaged");
    }
    let failure = password.map_or("it is encrypted, and its password is not set", |_| UNKNOWN);
    items(content, password.unwrap_or_default()).ok_or(failure)
}

fn envelope(file: &[u8]) -> Option<(&[u8], Option<Der<'_>>)> {
    let mut outer = Der(file).inside(SEQUENCE)?;
    outer.number().filter(|version| *version == 3)?;
    let mut info = outer.inside(SEQUENCE)?;
    info.oid().filter(|oid| oid == DATA)?;
    Some((info.inside(EXPLICIT)?.take(OCTETS)?, outer.inside(SEQUENCE)))
}

fn items(content: &[u8], password: &str) -> Option<Vec<Item>> {
    let mut items = Vec::new();
    for safe in Der(content).inside(SEQUENCE)?.all(SEQUENCE)? {
        let bags = open(safe, password)?;
        for mut bag in Der(&bags).inside(SEQUENCE)?.all(SEQUENCE)? {
            let (oid, mut value) = (bag.oid()?, bag.inside(EXPLICIT)?);
            items.push(match oid.strip_prefix("1.2.840.113549.1.12.10.1.") {
                Some("1") => Item::Key(value.0.to_vec()),
                Some("2") => Item::EncryptedKey(value.0.to_vec()),
                Some("3") => {
                    let mut typed = value.inside(SEQUENCE)?;
                    typed.oid()?;
                    Item::Certificate(typed.inside(EXPLICIT)?.take(OCTETS)?.to_vec())
                }
                _ => continue,
            });
        }
    }
    Some(items)
}

fn open(mut safe: Der<'_>, password: &str) -> Option<Vec<u8>> {
    let (oid, mut content) = (safe.oid()?, safe.inside(EXPLICIT)?);
    match oid.as_str() {
        DATA => Some(content.take(OCTETS)?.to_vec()),
        ENCRYPTED_DATA => {
            let mut data = content.inside(SEQUENCE)?;
            data.number()?;
            let mut info = data.inside(SEQUENCE)?;
            info.oid()?;
            pbe::decrypt(info.inside(SEQUENCE)?, info.take(ENCRYPTED_CONTENT)?, password)
        }
        _ => None,
    }
}
