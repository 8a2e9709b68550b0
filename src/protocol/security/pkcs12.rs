//! The certificates and keys in a PKCS12 file (RFC 7292), in DER or BER.

use std::collections::BTreeMap;

use super::der::{Der, EXPLICIT, OCTETS, SEQUENCE, SET};
use super::item::Item;
use super::{ber, pbe};

const DATA: &str = "1.2.840.113549.1.7.1";
const ENCRYPTED_DATA: &str = "1.2.840.113549.1.7.6";
/// `[0] IMPLICIT OCTET STRING`.
const ENCRYPTED_CONTENT: u8 = 0x80;
/// The tag of encrypted content in chunks. Only its place tells it from `[0] EXPLICIT`.
const ENCRYPTED_CHUNKS: u8 = 0xa0;

const FRIENDLY_NAME: &str = "1.2.840.113549.1.9.20";
const LOCAL_KEY_ID: &str = "1.2.840.113549.1.9.21";
/// Java's mark of a trusted entry, which `keytool -importcert` sets.
const TRUSTED_KEY_USAGE: &str = "2.16.840.1.113894.746875.1.1";
/// What Java takes for the id of the first key, and of its certificate, if they have none.
const KEY_ID_DEFAULT: &[u8] = b"01";

/// A SafeBag with the attributes by which Java groups bags into entries.
#[derive(Default)]
struct Bag {
    /// `None` for a secret key, which matters only by its alias.
    item: Option<Item>,
    /// In lower case.
    alias: Option<String>,
    key_id: Option<Vec<u8>>,
    is_marked_trusted: bool,
    is_first_of_safe: bool,
}

/// Without a password nothing is checked, and what is not encrypted can be read, as in Java.
pub fn read(file: &[u8], password: Option<&str>) -> Result<Vec<Item>, &'static str> {
    const UNKNOWN: &str = "it is damaged, or a kind of PKCS12 that is not read here; convert it \
                           with: openssl pkcs12 -in FILE -out FILE.pem";
    let (file, _) = ber::to_der(file).ok_or("it is cut off or damaged")?;
    let (content, mac) = envelope(&file).ok_or(UNKNOWN)?;
    if let Some((mac, password)) = mac.zip(password)
        && !pbe::is_authentic(mac, content, password).ok_or(UNKNOWN)?
    {
        return Err("its password is wrong, or it is damaged");
    }
    let failure = password.map_or("it is encrypted, and its password is not set", |_| UNKNOWN);
    let mut bags = bags(content, password.unwrap_or_default()).ok_or(failure)?;
    for at in trusted(&bags) {
        if let Some(Item::Certificate { is_trusted, .. }) = &mut bags[at].item {
            *is_trusted = true;
        }
    }
    let mut unnamed = 0;
    for bag in &mut bags {
        if let Some(Item::EncryptedKey(key)) = &mut bag.item {
            unnamed += usize::from(bag.alias.is_none());
            key.alias = bag.alias.take().unwrap_or_else(|| unnamed.to_string());
        }
    }
    Ok(bags.into_iter().filter_map(|it| it.item).collect())
}

fn envelope(file: &[u8]) -> Option<(&[u8], Option<Der<'_>>)> {
    let mut outer = Der(file).inside(SEQUENCE)?;
    outer.number().filter(|version| *version == 3)?;
    let mut info = outer.inside(SEQUENCE)?;
    info.oid().filter(|oid| oid == DATA)?;
    Some((info.inside(EXPLICIT)?.take(OCTETS)?, outer.inside(SEQUENCE)))
}

fn bags(content: &[u8], password: &str) -> Option<Vec<Bag>> {
    let mut bags = Vec::new();
    let (content, _) = ber::to_der(content)?;
    for safe in Der(&content).inside(SEQUENCE)?.all(SEQUENCE)? {
        let safe = open(safe, password)?;
        for (at, mut bag) in Der(&safe).inside(SEQUENCE)?.all(SEQUENCE)?.into_iter().enumerate() {
            let oid = bag.oid()?;
            let mut value = bag.inside(EXPLICIT)?;
            let item = match oid.strip_prefix("1.2.840.113549.1.12.10.1.") {
                Some("1") => Some(Item::Key(value.0.to_vec())),
                Some("2") => Some(Item::encrypted_key(value.0.to_vec())),
                Some("3") => {
                    let mut typed = value.inside(SEQUENCE)?;
                    typed.oid()?;
                    let der = typed.inside(EXPLICIT)?.take(OCTETS)?.to_vec();
                    Some(Item::Certificate { der, is_trusted: false })
                }
                Some("5") => None,
                _ => continue,
            };
            let attributes = attributes(bag.inside(SET).unwrap_or(Der(&[])))?;
            bags.push(Bag { item, is_first_of_safe: at == 0, ..attributes });
        }
    }
    Some(bags)
}

fn attributes(set: Der<'_>) -> Option<Bag> {
    let mut bag = Bag::default();
    for mut attribute in set.all(SEQUENCE)? {
        let oid = attribute.oid()?;
        let mut values = attribute.inside(SET)?;
        match oid.as_str() {
            FRIENDLY_NAME => {
                let pairs = values.any()?.content.as_chunks().0.iter().copied();
                let units = Vec::from_iter(pairs.map(u16::from_be_bytes));
                bag.alias = Some(String::from_utf16_lossy(&units).to_lowercase());
            }
            LOCAL_KEY_ID => bag.key_id = Some(values.take(OCTETS)?.to_vec()),
            TRUSTED_KEY_USAGE => bag.is_marked_trusted = true,
            _ => {}
        }
    }
    Some(bag)
}

/// The positions of the certificates that Java trusts: its trusted entries, and the own certificate
/// of each key entry. The rest of a key's chain is there to be sent, and vouches for nobody. An
/// entry replaces an earlier one with the same alias, and Java skips keys that are not encrypted.
fn trusted(bags: &[Bag]) -> Vec<usize> {
    enum Entry<'a> {
        Trusted(usize),
        Key { id: &'a [u8] },
        Secret,
    }
    let mut entries = BTreeMap::new();
    let mut unmarked = Vec::new();
    let mut keys = 0;
    let mut unnamed = 0;
    for (at, bag) in bags.iter().enumerate() {
        let id =
            |has_default: bool| bag.key_id.as_deref().or(has_default.then_some(KEY_ID_DEFAULT));
        let entry = match bag.item {
            Some(Item::Certificate { .. }) if bag.is_marked_trusted => Entry::Trusted(at),
            Some(Item::Certificate { .. }) => {
                unmarked.push((at, id(keys == 1 && bag.is_first_of_safe)));
                continue;
            }
            Some(Item::EncryptedKey(_)) => {
                keys += 1;
                let Some(id) = id(keys == 1) else { continue };
                Entry::Key { id }
            }
            Some(Item::Key(_)) => continue,
            None => Entry::Secret,
        };
        unnamed += usize::from(bag.alias.is_none());
        entries.insert(bag.alias.clone().unwrap_or_else(|| unnamed.to_string()), entry);
    }
    let own = |alias: &str, id: &[u8]| {
        let has_alias = |at: &usize| bags[*at].alias.as_deref() == Some(alias);
        let with_id = || unmarked.iter().filter(|it| it.1 == Some(id)).map(|it| it.0);
        let by_alias = || unmarked.iter().map(|it| it.0).rfind(has_alias);
        with_id().find(has_alias).or_else(|| with_id().next_back()).or_else(by_alias)
    };
    let certificates = entries.iter().filter_map(|(alias, entry)| match entry {
        Entry::Trusted(at) => Some(*at),
        Entry::Key { id } => own(alias, id),
        Entry::Secret => None,
    });
    certificates.collect()
}

fn open(mut safe: Der<'_>, password: &str) -> Option<Vec<u8>> {
    let oid = safe.oid()?;
    let mut content = safe.inside(EXPLICIT)?;
    match oid.as_str() {
        DATA => Some(ber::to_der(content.take(OCTETS)?)?.0),
        ENCRYPTED_DATA => {
            let mut data = content.inside(SEQUENCE)?;
            data.number()?;
            let mut info = data.inside(SEQUENCE)?;
            info.oid()?;
            let scheme = info.inside(SEQUENCE)?;
            match info.inside(ENCRYPTED_CHUNKS) {
                Some(chunks) => pbe::decrypt(scheme, &ber::joined(chunks)?, password),
                None => pbe::decrypt(scheme, info.take(ENCRYPTED_CONTENT)?, password),
            }
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each bag is `KIND/ALIAS/ID`: a `key`, a `plain` key, a `secret`, or a certificate that is
    /// `marked` as trusted, the `first` of its safe, or any `other`.
    fn check(bags: &str, expected: &[usize]) {
        let bag = |text: &str| {
            let mut parts = text.split('/').map(|it| Some(it).filter(|it| !it.is_empty()));
            let mut next = || parts.next().flatten();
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
        let mut found = trusted(&Vec::from_iter(bags.split(' ').map(bag)));
        found.sort_unstable();
        assert_eq!(found, expected, "{bags}");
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
