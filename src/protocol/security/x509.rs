//! What rustls doesn't tell of a certificate: its names as Java writes them, its dates, its key.

use super::der::{BITS, BOOLEAN, Der, EXPLICIT, Element, INTEGER, OCTETS, SEQUENCE, SET};

pub const BASIC_CONSTRAINTS: &str = "2.5.29.19";
pub const KEY_USAGE: &str = "2.5.29.15";
const NETSCAPE_TYPE: &str = "2.16.840.1.113730.1.1";
pub const ALTERNATIVE_NAMES: &str = "2.5.29.17";
pub const NAME_CONSTRAINTS: &str = "2.5.29.30";

/// Tags in subjectAltName.
pub const DNS_NAME: u8 = 0x82;
pub const IP_ADDRESS: u8 = 0x87;

/// Bits in the first byte of keyUsage, and of nsCertType.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_CERT_SIGN: u8 = 0x04;
const SSL_CLIENT: u8 = 0x80;

/// The attributes that RFC 2253 has a word for; all others are written as numbers.
const KEYWORDS: &[(&str, &str)] = &[
    ("2.5.4.3", "CN"),
    ("2.5.4.6", "C"),
    ("2.5.4.7", "L"),
    ("2.5.4.8", "ST"),
    ("2.5.4.9", "STREET"),
    ("2.5.4.10", "O"),
    ("2.5.4.11", "OU"),
    ("0.9.2342.19200300.100.1.1", "UID"),
    ("0.9.2342.19200300.100.1.25", "DC"),
];

pub struct Certificate<'a> {
    pub der: &'a [u8],
    pub is_version_1: bool,
    /// As `X500Principal#getName` writes it, and so as ACLs name it.
    pub subject: String,
    /// The content of its sequence.
    pub subject_der: &'a [u8],
    pub issuer: String,
    /// The last CN of the subject.
    pub common_name: Option<String>,
    /// Seconds since the epoch.
    pub not_before: i64,
    pub not_after: i64,
    /// Both dates as they are encoded.
    pub validity: &'a [u8],
    /// The whole SubjectPublicKeyInfo.
    pub key_info: &'a [u8],
    pub key: &'a [u8],
    pub key_algorithm: &'a [u8],
    extensions: Vec<Der<'a>>,
    /// The bytes that the signature covers.
    pub signed: &'a [u8],
    pub signature_algorithm: &'a [u8],
    pub signature: &'a [u8],
}

pub struct Extension<'a> {
    pub oid: String,
    pub is_critical: bool,
    pub value: Der<'a>,
}

impl<'a> Certificate<'a> {
    pub fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let mut outer = Der(der).inside(SEQUENCE)?;
        let signed = outer.any()?.whole;
        let mut fields = Der(signed).inside(SEQUENCE)?;
        let version = fields.inside(EXPLICIT).map_or(Some(0), |mut it| it.number())?;
        fields.take(INTEGER)?;
        let signature_algorithm = fields.take(SEQUENCE)?;
        outer.take(SEQUENCE).filter(|again| *again == signature_algorithm)?;
        let issuer = name(fields.inside(SEQUENCE)?)?;
        let mut validity = fields.inside(SEQUENCE)?;
        let subject_der = fields.take(SEQUENCE)?;
        let subject = name(Der(subject_der))?;
        let key_info = fields.any()?.whole;
        let mut key = Der(key_info).inside(SEQUENCE)?;
        let is_version_1 = version == 0 && fields.0.is_empty();
        let extensions = match std::iter::from_fn(|| fields.any()).find(|it| it.tag == EXPLICIT + 3)
        {
            Some(list) if version == 2 => Der(list.content).inside(SEQUENCE)?.all(SEQUENCE)?,
            Some(_) => return None,
            None => Vec::new(),
        };
        Some(Certificate {
            der,
            is_version_1,
            common_name: subject.iter().find_map(|it| it.strip_prefix("CN=")).map(str::to_owned),
            subject: subject.join(","),
            subject_der,
            issuer: issuer.join(","),
            validity: validity.0,
            not_before: time(&validity.any()?)?,
            not_after: time(&validity.any()?)?,
            key_info,
            key_algorithm: key.take(SEQUENCE)?,
            key: key.bits()?,
            extensions,
            signed,
            signature_algorithm,
            signature: outer.bits()?,
        })
    }

    /// `None` stands for a damaged one.
    pub fn extensions(&self) -> impl Iterator<Item = Option<Extension<'a>>> {
        self.extensions.iter().copied().map(|mut it| {
            let oid = it.oid()?;
            let is_critical = it.take(BOOLEAN).is_some_and(|it| it != [0]);
            Some(Extension { oid, is_critical, value: it.inside(OCTETS)? })
        })
    }

    pub fn extension(&self, oid: &str) -> Option<Der<'a>> {
        self.extensions().flatten().find(|it| it.oid == oid).map(|it| it.value)
    }

    /// The names of one kind in subjectAltName.
    pub fn alternative_names(&self, tag: u8) -> Vec<&'a [u8]> {
        let names = self.extension(ALTERNATIVE_NAMES).and_then(|mut it| it.inside(SEQUENCE));
        let mut names = names.unwrap_or(Der(&[]));
        std::iter::from_fn(|| names.any()).filter(|it| it.tag == tag).map(|it| it.content).collect()
    }

    /// Whether it may vouch for others.
    pub fn is_authority(&self) -> bool {
        self.claims_authority() && self.allows(KEY_USAGE, KEY_CERT_SIGN)
    }

    /// Whether it says `CA:TRUE`. Version 1 can't say so; there only a root counts.
    pub fn claims_authority(&self) -> bool {
        let flag = || self.extension(BASIC_CONSTRAINTS)?.inside(SEQUENCE)?.take(BOOLEAN);
        flag().is_some_and(|it| it != [0]) || (self.is_version_1 && self.subject == self.issuer)
    }

    /// Why Java refuses it as a client's, of the reasons that webpki doesn't look for.
    pub fn unfit_for_clients(&self) -> Option<&'static str> {
        if !self.allows(KEY_USAGE, DIGITAL_SIGNATURE) {
            Some("the certificate's keyUsage lacks digitalSignature; issue one that has it")
        } else if !self.allows(NETSCAPE_TYPE, SSL_CLIENT) {
            Some("the certificate's nsCertType lacks client; issue one without nsCertType")
        } else {
            None
        }
    }

    /// An extension of usage bits restricts only where it is present.
    fn allows(&self, oid: &str, bit: u8) -> bool {
        self.extension(oid).is_none_or(
            |mut usage| matches!(usage.take(BITS), Some([_unused, first, ..]) if first & bit != 0),
        )
    }
}

/// The parts of a name, the most specific first.
fn name(name: Der<'_>) -> Option<Vec<String>> {
    let part = |set: Der<'_>| {
        let attributes: Option<Vec<_>> = set.all(SEQUENCE)?.into_iter().map(attribute).collect();
        Some(attributes?.join("+"))
    };
    name.all(SET)?.into_iter().rev().map(part).collect()
}

fn attribute(mut pair: Der<'_>) -> Option<String> {
    let oid = pair.oid()?;
    let value = pair.any()?;
    let keyword = KEYWORDS.iter().find(|it| it.0 == oid).map(|it| it.1);
    Some(match keyword.zip(text(&value)) {
        Some((keyword, text)) => format!("{keyword}={}", escaped(&text)),
        None => {
            let hex: Vec<_> = value.whole.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("{}=#{}", keyword.unwrap_or(&oid), hex.concat())
        }
    })
}

fn text(value: &Element<'_>) -> Option<String> {
    const UTF8_PRINTABLE_IA5_GENERAL: [u8; 4] = [0x0c, 0x13, 0x16, 0x1b];
    const TELETEX: u8 = 0x14;
    const BMP: u8 = 0x1e;
    match (value.tag, value.content.as_chunks()) {
        (TELETEX, _) => Some(value.content.iter().copied().map(char::from).collect()),
        (BMP, (pairs, [])) => {
            let units = pairs.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).map(Result::ok).collect()
        }
        (tag, _) if UTF8_PRINTABLE_IA5_GENERAL.contains(&tag) => {
            String::from_utf8(value.content.to_vec()).ok()
        }
        _ => None,
    }
}

fn escaped(text: &str) -> String {
    let blanks = [' ', '\r'];
    let inner =
        text.len() - text.trim_start_matches(blanks).len()..text.trim_end_matches(blanks).len();
    let escape = |(at, character)| match character {
        '\0' => r"\00".to_owned(),
        _ if ",=+<>#;\"\\".contains(character) || !inner.contains(&at) => format!("\\{character}"),
        _ => character.to_string(),
    };
    text.char_indices().map(escape).collect()
}

/// `[YY]YYMMDDhhmmssZ` as seconds since the epoch.
fn time(value: &Element<'_>) -> Option<i64> {
    let digits = value.content.strip_suffix(b"Z").filter(|it| it.iter().all(u8::is_ascii_digit))?;
    let (pairs, []) = digits.as_chunks() else { return None };
    let pairs = Vec::from_iter(pairs.iter().map(|[a, b]| i64::from((a - b'0') * 10 + (b - b'0'))));
    let (year, [month, day, hour, minute, second]) = pairs.split_last_chunk()?;
    let year = match year {
        [short @ 50..=99] => 1900 + short,
        [short] => 2000 + short,
        [century, short] => century * 100 + short,
        _ => return None,
    };
    // In years that begin with March, the leap day comes last.
    let (year, month) = if *month <= 2 { (year - 1, month + 9) } else { (year, month - 3) };
    let days = year * 365 + year / 4 - year / 100 + year / 400 + (153 * month + 2) / 5 + day;
    const EPOCH_DAY: i64 = 719_469;
    Some((((days - EPOCH_DAY) * 24 + hour) * 60 + minute) * 60 + second)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Strangers send these before anything is verified.
    #[test]
    fn no_damage_makes_it_panic() {
        let of = |tag, parts: &[&[u8]]| super::super::der::encode(tag, parts).expect("small");
        let list = |parts: &[&[u8]]| of(SEQUENCE, parts);
        let name = list(&[&of(SET, &[&list(&[b"\x06\x03\x55\x04\x03\x0c\x02ab"])])]);
        let none = list(&[]);
        let time = of(0x17, &[b"240229235959Z"]);
        let bits = [3, 2, 0, 7];
        let flag = list(&[b"\x06\x03\x55\x1d\x13\x04\x05\x30\x03\x01\x01\xff"]);
        let key = list(&[&none, &bits]);
        let extensions = of(EXPLICIT + 3, &[&list(&[&flag])]);
        let head = [EXPLICIT, 3, 2, 1, 2, 2, 1, 1];
        let validity = list(&[&time, &time]);
        let signed = list(&[&head, &none, &name, &validity, &name, &key, &extensions]);
        let whole = list(&[&signed, &none, &bits]);
        let read = |der: &[u8]| Certificate::parse(der).map(|it| (it.is_authority(), it.subject));
        assert_eq!(read(&whole), Some((true, "CN=ab".to_owned())));
        for at in 0..whole.len() {
            assert_eq!(read(&whole[..at]), None);
            for byte in 0..=u8::MAX {
                read(&[&whole[..at], &[byte], &whole[at + 1..]].concat());
            }
        }
    }

    #[test]
    fn times() {
        let read = |text: &str| time(&Element { tag: 0, content: text.as_bytes(), whole: &[] });
        assert_eq!(read("700101000000Z"), Some(0));
        assert_eq!(read("240229235959Z"), Some(1_709_251_199));
        assert_eq!(read("21000301000000Z"), Some(4_107_542_400));
        assert_eq!([read("7001010000Z"), read("70010100000/Z"), read("")], [None; 3]);
    }

    #[test]
    fn a_value_cannot_pass_for_several() {
        assert_eq!(escaped(" a,CN=b c\\\0 "), r"\ a\,CN\=b c\\\00\ ");
    }
}
