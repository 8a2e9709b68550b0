//! Reads the certificates and keys in a PKCS12 file (RFC 7292), which may be in DER or BER.
//!
//! A file is a list of *safes*, each of which may be encrypted. A safe is a list of *bags*, and a
//! bag holds one key or certificate together with attributes. Java groups the bags into the named
//! *entries* of a key store, and those entries decide which certificates are trusted.

use std::collections::BTreeMap;

use super::der::{Der, EXPLICIT, OCTETS, SEQUENCE, SET};
use super::item::{FormatError, Item};
use super::{ber, pbe};

const VERSION: u32 = 3;

// The types of content.
const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";

/// The tag of encrypted content in one piece: `[0] IMPLICIT OCTET STRING`.
const ENCRYPTED_CONTENT: u8 = 0x80;
/// The tag of encrypted content in chunks. Only its place distinguishes it from `[0] EXPLICIT`.
const ENCRYPTED_CHUNKS: u8 = 0xa0;

// The types of bag.
const KEY_BAG: &str = "1.2.840.113549.1.12.10.1.1";
const ENCRYPTED_KEY_BAG: &str = "1.2.840.113549.1.12.10.1.2";
const CERTIFICATE_BAG: &str = "1.2.840.113549.1.12.10.1.3";
const SECRET_BAG: &str = "1.2.840.113549.1.12.10.1.5";

// The attributes of a bag.
const FRIENDLY_NAME: &str = "1.2.840.113549.1.9.20";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// Java's mark of a trusted entry, which `keytool -importcert` sets.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";

/// The key id that Java assumes for the first key and for its certificate, if they have none.
const KEY_ID_DEFAULT: &[u8] = b"01";

/// A SafeBag, with the attributes by which Java groups bags into entries.
#[derive(Default)]
struct Bag {
    /// The content. It is `None` for a secret key, of which only the alias matters.
    item: Option<Item>,
    /// The friendly name, in lower case.
    alias: Option<String>,
    /// The id that links a key to its certificate.
    key_id: Option<Vec<u8>>,
    is_marked_trusted: bool,
    is_first_of_safe: bool,
}

/// Decodes a file. As in Java, the file's MAC is checked only if there is a password, and a file
/// whose safes are not encrypted can be read without one.
pub fn read(file: &[u8], password: Option<&str>) -> Result<Vec<Item>, FormatError> {
    let (file, _) = ber::to_der(file).ok_or(FormatError::Damaged)?;
    let Envelope { content, mac } = Envelope::parse(&file).ok_or(FormatError::UnknownPkcs12)?;
    if let Some(mac) = mac
        && let Some(password) = password
    {
        let is_authentic =
            pbe::is_authentic(mac, content, password).ok_or(FormatError::UnknownPkcs12)?;
        if !is_authentic {
            return Err(FormatError::WrongPassword);
        }
    }

    let Some(mut bags) = read_bags(content, password.unwrap_or_default()) else {
        return match password {
            Some(_) => Err(FormatError::UnknownPkcs12),
            None => Err(FormatError::MissingPassword),
        };
    };
    for index in trusted_indexes(&bags) {
        if let Some(Item::Certificate { is_trusted, .. }) = &mut bags[index].item {
            *is_trusted = true;
        }
    }

    let mut aliases = Aliases::default();
    for bag in &mut bags {
        if let Some(Item::EncryptedKey(key)) = &mut bag.item {
            key.alias = aliases.or_next_number(bag.alias.take());
        }
    }
    Ok(bags.into_iter().filter_map(|bag| bag.item).collect())
}

/// The outermost structure of a file.
struct Envelope<'a> {
    /// The list of safes, which the MAC covers.
    content: &'a [u8],
    mac: Option<Der<'a>>,
}

impl<'a> Envelope<'a> {
    fn parse(file: &'a [u8]) -> Option<Envelope<'a>> {
        let mut fields = Der(file).inside(SEQUENCE)?;
        if fields.number()? != VERSION {
            return None;
        }
        let mut content_info = fields.inside(SEQUENCE)?;
        if content_info.oid()? != DATA {
            return None;
        }
        let content = content_info.inside(EXPLICIT)?.take(OCTETS)?;
        let mac = fields.inside(SEQUENCE);
        Some(Envelope { content, mac })
    }
}

/// Numbers the entries that have no alias, from 1, as Java does.
#[derive(Default)]
struct Aliases {
    unnamed_count: usize,
}

impl Aliases {
    fn or_next_number(&mut self, alias: Option<String>) -> String {
        if let Some(alias) = alias {
            return alias;
        }
        self.unnamed_count += 1;
        self.unnamed_count.to_string()
    }
}

/// Reads the bags of all safes. Bags of unknown types are skipped.
fn read_bags(content: &[u8], password: &str) -> Option<Vec<Bag>> {
    let (content, _) = ber::to_der(content)?;
    let safes = Der(&content).inside(SEQUENCE)?.inside_each(SEQUENCE)?;

    let mut bags = Vec::new();
    for safe in safes {
        let safe_contents = open_safe(safe, password)?;
        let encoded_bags = Der(&safe_contents).inside(SEQUENCE)?.inside_each(SEQUENCE)?;
        for (index, mut fields) in encoded_bags.into_iter().enumerate() {
            let bag_type = fields.oid()?;
            let value = fields.inside(EXPLICIT)?;
            let item = match bag_type.as_str() {
                KEY_BAG => Some(Item::Key(value.remaining().to_vec())),
                ENCRYPTED_KEY_BAG => Some(Item::encrypted_key(value.remaining().to_vec())),
                CERTIFICATE_BAG => Some(read_certificate(value)?),
                SECRET_BAG => None,
                _ => continue,
            };
            let mut bag = Bag { item, is_first_of_safe: index == 0, ..Bag::default() };
            if let Some(attributes) = fields.inside(SET) {
                bag.read_attributes(attributes)?;
            }
            bags.push(bag);
        }
    }
    Some(bags)
}

/// Returns the contents of a safe in DER, decrypting them if necessary.
fn open_safe(mut safe: Der<'_>, password: &str) -> Option<Vec<u8>> {
    let content_type = safe.oid()?;
    let mut content = safe.inside(EXPLICIT)?;
    match content_type.as_str() {
        DATA => {
            let (der, _) = ber::to_der(content.take(OCTETS)?)?;
            Some(der)
        }
        ENCRYPTED_DATA => {
            let mut encrypted_data = content.inside(SEQUENCE)?;
            let _version = encrypted_data.number()?;
            let mut content_info = encrypted_data.inside(SEQUENCE)?;
            let _inner_type = content_info.oid()?;
            let scheme = content_info.inside(SEQUENCE)?;
            match content_info.inside(ENCRYPTED_CHUNKS) {
                Some(chunks) => pbe::decrypt(scheme, &ber::join_chunks(chunks)?, password),
                None => pbe::decrypt(scheme, content_info.take(ENCRYPTED_CONTENT)?, password),
            }
        }
        _ => None,
    }
}

/// Reads the value of a certificate bag. Whether the certificate is trusted is decided later.
fn read_certificate(mut value: Der<'_>) -> Option<Item> {
    let mut fields = value.inside(SEQUENCE)?;
    let _certificate_type = fields.oid()?;
    let der = fields.inside(EXPLICIT)?.take(OCTETS)?.to_vec();
    Some(Item::Certificate { der, is_trusted: false })
}

impl Bag {
    /// Sets the fields that come from attributes. Returns `None` if an attribute is malformed.
    fn read_attributes(&mut self, attributes: Der<'_>) -> Option<()> {
        for mut attribute in attributes.inside_each(SEQUENCE)? {
            let oid = attribute.oid()?;
            let mut values = attribute.inside(SET)?;
            match oid.as_str() {
                FRIENDLY_NAME => {
                    let (pairs, _) = values.any()?.content.as_chunks();
                    let utf16: Vec<_> = pairs.iter().copied().map(u16::from_be_bytes).collect();
                    self.alias = Some(String::from_utf16_lossy(&utf16).to_lowercase());
                }
                LOCAL_KEY_ID => self.key_id = Some(values.take(OCTETS)?.to_vec()),
                TRUSTED_KEY_USAGE => self.is_marked_trusted = true,
                _ => {}
            }
        }
        Some(())
    }
}

/// An entry of Java's key store.
enum Entry<'a> {
    TrustedCertificate { bag_index: usize },
    PrivateKey { key_id: &'a [u8] },
    SecretKey,
}

/// A certificate that is not marked as trusted. It may still be the certificate of a key.
struct UnmarkedCertificate<'a> {
    bag_index: usize,
    alias: Option<&'a str>,
    key_id: Option<&'a [u8]>,
}

/// Returns the indexes of the bags whose certificates Java trusts.
///
/// Java trusts its trusted entries, and the own certificate of each key entry. The rest of a key's
/// chain is only there to be sent to peers. An entry replaces an earlier one with the same alias,
/// and keys that are not encrypted are skipped.
fn trusted_indexes(bags: &[Bag]) -> Vec<usize> {
    let mut entries = BTreeMap::new();
    let mut unmarked = Vec::new();
    let mut key_count = 0;
    let mut aliases = Aliases::default();
    for (bag_index, bag) in bags.iter().enumerate() {
        let mut key_id = bag.key_id.as_deref();
        let entry = match bag.item {
            Some(Item::Certificate { .. }) if bag.is_marked_trusted => {
                Entry::TrustedCertificate { bag_index }
            }
            Some(Item::Certificate { .. }) => {
                if key_id.is_none() && key_count == 1 && bag.is_first_of_safe {
                    key_id = Some(KEY_ID_DEFAULT);
                }
                let alias = bag.alias.as_deref();
                unmarked.push(UnmarkedCertificate { bag_index, alias, key_id });
                continue;
            }
            Some(Item::EncryptedKey(_)) => {
                key_count += 1;
                if key_id.is_none() && key_count == 1 {
                    key_id = Some(KEY_ID_DEFAULT);
                }
                let Some(key_id) = key_id else { continue };
                Entry::PrivateKey { key_id }
            }
            Some(Item::Key(_)) => continue,
            None => Entry::SecretKey,
        };
        let alias = aliases.or_next_number(bag.alias.clone());
        entries.insert(alias, entry);
    }

    let indexes = entries.iter().filter_map(|(alias, entry)| match entry {
        Entry::TrustedCertificate { bag_index } => Some(*bag_index),
        Entry::PrivateKey { key_id } => certificate_of_key(&unmarked, alias, key_id),
        Entry::SecretKey => None,
    });
    indexes.collect()
}

/// Returns the index of the bag that Java takes for a key's certificate. That is the first one with
/// both the key's id and its alias, or else the last with its id, or else the last with its alias.
fn certificate_of_key(
    certificates: &[UnmarkedCertificate<'_>],
    alias: &str,
    key_id: &[u8],
) -> Option<usize> {
    let has_id = |certificate: &UnmarkedCertificate<'_>| certificate.key_id == Some(key_id);
    let has_alias = |certificate: &UnmarkedCertificate<'_>| certificate.alias == Some(alias);
    let certificate = certificates
        .iter()
        .find(|certificate| has_id(certificate) && has_alias(certificate))
        .or_else(|| certificates.iter().rfind(|certificate| has_id(certificate)))
        .or_else(|| certificates.iter().rfind(|certificate| has_alias(certificate)))?;
    Some(certificate.bag_index)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each bag is `KIND/ALIAS/ID`: a `key`, a `plain` key, a `secret`, or a certificate that is
    /// `marked` as trusted, the `first` of its safe, or any `other`.
    fn check(bags: &str, expected: &[usize]) {
        let bag = |text: &str| {
            let mut parts = text.split('/');
            let mut next = || parts.next().filter(|part| !part.is_empty());
            let kind = next().expect("a kind");
            Bag {
                item: match kind {
                    "key" => Some(Item::encrypted_key(Vec::new())),
                    "plain" => Some(Item::Key(Vec::new())),
                    "secret" => None,
                    _ => Some(Item::Certificate { der: Vec::new(), is_trusted: false }),
                },
                alias: next().map(str::to_owned),
                key_id: next().map(Vec::from),
                is_marked_trusted: kind == "marked",
                is_first_of_safe: kind == "first",
            }
        };
        let parsed_bags: Vec<_> = bags.split(' ').map(bag).collect();
        let mut indexes = trusted_indexes(&parsed_bags);
        indexes.sort_unstable();
        assert_eq!(indexes, expected, "{bags}");
    }

    #[test]
    fn trusted_entries_and_the_own_certificate_of_each_key_are_trusted() {
        check("first//1 other key//1", &[0]);
        check("key/a/1 first/a/1 other marked/b", &[1, 3]);
        check("key/a/1 key/b/2 first/a/1 other other/b/2 other", &[2, 4]);
        check("first other/a", &[]);
        check("marked marked", &[0, 1]);
        check("first//1 other plain//1", &[]);
    }

    #[test]
    fn a_key_finds_its_certificate_as_in_java() {
        check("key/a/1 first/b/1 other/a/1 other/c/1", &[2]);
        check("key/a/1 first/b/1 other/c/1 other/a/2", &[2]);
        check("key/a/1 first/a/2 other/a other", &[2]);
        check("key first other", &[1]);
        check("first other key", &[]);
        check("key/a/1 key/b first/b", &[]);
    }

    #[test]
    fn an_entry_replaces_an_earlier_one_of_its_alias() {
        check("marked/a marked/a", &[1]);
        check("marked/a secret/a", &[]);
        check("key/a/1 first/a/1 marked/a", &[2]);
    }
}
