//! Parses the parts of an X.509 certificate that rustls does not expose: its names as Java writes
//! them, its dates, its key and its extensions.

use super::der::{BITS, BOOLEAN, Der, EXPLICIT, Element, INTEGER, OCTETS, SEQUENCE, SET};

// The object identifiers of extensions.
pub const BASIC_CONSTRAINTS: &str = "2.5.29.19";
pub const KEY_USAGE: &str = "2.5.29.15";
const NETSCAPE_TYPE: &str = "2.16.840.1.113730.1.1";
pub const ALTERNATIVE_NAMES: &str = "2.5.29.17";
pub const NAME_CONSTRAINTS: &str = "2.5.29.30";

// The tags of names in subjectAltName.
pub const DNS_NAME: u8 = 0x82;
pub const IP_ADDRESS: u8 = 0x87;

// Bits in the first byte of keyUsage.
const DIGITAL_SIGNATURE: u8 = 0x80;
const KEY_CERT_SIGN: u8 = 0x04;

/// A bit in the first byte of nsCertType.
const SSL_CLIENT: u8 = 0x80;

// The values of the field `version`, which counts from zero.
const VERSION_1: u32 = 0;
const VERSION_3: u32 = 2;

/// The content of a boolean that is false.
const FALSE: &[u8] = &[0];

/// The attributes for which RFC 2253 has a keyword. All others are written as object identifiers.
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

/// A certificate that has been parsed, but not verified.
pub struct Certificate<'a> {
    pub der: &'a [u8],
    pub is_version_1: bool,
    /// The subject as Java's `X500Principal#getName` writes it, which is also how ACLs name it.
    pub subject: String,
    /// The content of the sequence that encodes the subject.
    pub subject_der: &'a [u8],
    /// The issuer, in the same notation as `subject`.
    pub issuer: String,
    /// The subject's most specific CN, which is the last one in the encoding.
    pub common_name: Option<String>,
    /// The start of the validity, in seconds since the epoch.
    pub not_before: i64,
    /// The end of the validity, in seconds since the epoch.
    pub not_after: i64,
    /// The encoding of both dates.
    pub validity: &'a [u8],
    /// The whole SubjectPublicKeyInfo, which holds `key_algorithm` and `key`.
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
    /// Returns `None` if the certificate is malformed. RFC 5280, section 4.1, lists the fields.
    pub fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let mut outer = Der(der).inside(SEQUENCE)?;
        let signed = outer.any()?.whole;
        let mut fields = Der(signed).inside(SEQUENCE)?;
        let version = match fields.inside(EXPLICIT) {
            Some(mut version) => version.number()?,
            None => VERSION_1,
        };
        let _serial_number = fields.take(INTEGER)?;

        // The algorithm is named twice: inside the signed bytes, and after them.
        let signature_algorithm = fields.take(SEQUENCE)?;
        if outer.take(SEQUENCE)? != signature_algorithm {
            return None;
        }

        let issuer_parts = name_parts(fields.inside(SEQUENCE)?)?;
        let validity = fields.take(SEQUENCE)?;
        let subject_der = fields.take(SEQUENCE)?;
        let subject_parts = name_parts(Der(subject_der))?;
        let common_name = subject_parts.iter().find_map(|part| part.strip_prefix("CN="));
        let key_info = fields.any()?.whole;
        let mut key_fields = Der(key_info).inside(SEQUENCE)?;

        let is_version_1 = version == VERSION_1 && fields.is_empty();
        let extensions = match fields.elements().find(|field| field.tag == EXPLICIT + 3) {
            Some(field) if version == VERSION_3 => {
                Der(field.content).inside(SEQUENCE)?.inside_each(SEQUENCE)?
            }
            Some(_) => return None,
            None => Vec::new(),
        };

        let mut dates = Der(validity);
        let not_before = parse_time(&dates.any()?)?;
        let not_after = parse_time(&dates.any()?)?;
        let key_algorithm = key_fields.take(SEQUENCE)?;
        let key = key_fields.bits()?;
        let signature = outer.bits()?;
        Some(Certificate {
            der,
            is_version_1,
            subject: subject_parts.join(","),
            subject_der,
            issuer: issuer_parts.join(","),
            common_name: common_name.map(str::to_owned),
            not_before,
            not_after,
            validity,
            key_info,
            key,
            key_algorithm,
            extensions,
            signed,
            signature_algorithm,
            signature,
        })
    }

    /// Iterates over the extensions, and yields `None` for each damaged one.
    pub fn extensions(&self) -> impl Iterator<Item = Option<Extension<'a>>> {
        self.extensions.iter().copied().map(|mut fields| {
            let oid = fields.oid()?;
            let is_critical = fields.take(BOOLEAN).is_some_and(|flag| flag != FALSE);
            let value = fields.inside(OCTETS)?;
            Some(Extension { oid, is_critical, value })
        })
    }

    /// Returns the value of the first undamaged extension with this object identifier.
    pub fn extension(&self, oid: &str) -> Option<Der<'a>> {
        let extension = self.extensions().flatten().find(|extension| extension.oid == oid)?;
        Some(extension.value)
    }

    /// Returns the names in subjectAltName that have this tag, such as [`DNS_NAME`].
    pub fn alternative_names(&self, tag: u8) -> Vec<&'a [u8]> {
        let value = self.extension(ALTERNATIVE_NAMES);
        let Some(names) = value.and_then(|mut value| value.inside(SEQUENCE)) else {
            return Vec::new();
        };
        names.elements().filter(|name| name.tag == tag).map(|name| name.content).collect()
    }

    /// Whether the certificate may sign other certificates.
    pub fn is_authority(&self) -> bool {
        self.claims_authority() && self.allows(KEY_USAGE, KEY_CERT_SIGN)
    }

    /// Whether the certificate says `CA:TRUE`. A certificate of version 1 cannot say so, and counts
    /// as an authority only if it is a root, that is, its own issuer.
    pub fn claims_authority(&self) -> bool {
        let has_ca_flag = self.ca_flag().is_some_and(|flag| flag != FALSE);
        has_ca_flag || (self.is_version_1 && self.subject == self.issuer)
    }

    /// The content of the boolean `cA` in basicConstraints.
    fn ca_flag(&self) -> Option<&'a [u8]> {
        self.extension(BASIC_CONSTRAINTS)?.inside(SEQUENCE)?.take(BOOLEAN)
    }

    /// Returns the reason for which Java would refuse this certificate from a client. Only the
    /// checks that webpki lacks are made here.
    pub fn unfit_for_clients(&self) -> Option<&'static str> {
        if !self.allows(KEY_USAGE, DIGITAL_SIGNATURE) {
            Some("the certificate's keyUsage lacks digitalSignature; issue one that has it")
        } else if !self.allows(NETSCAPE_TYPE, SSL_CLIENT) {
            Some("the certificate's nsCertType lacks client; issue one without nsCertType")
        } else {
            None
        }
    }

    /// Whether an extension of usage bits has this bit set. An absent extension allows every usage.
    fn allows(&self, oid: &str, bit: u8) -> bool {
        let Some(mut usages) = self.extension(oid) else { return true };
        match usages.take(BITS) {
            Some([_unused_bits, first_byte, ..]) => first_byte & bit != 0,
            _ => false,
        }
    }
}

/// Formats the parts of a distinguished name, such as `CN=a`. The most specific part comes first,
/// which is the reverse of the encoded order.
fn name_parts(name: Der<'_>) -> Option<Vec<String>> {
    let mut parts = Vec::new();
    for set in name.inside_each(SET)?.into_iter().rev() {
        let mut attributes = Vec::new();
        for attribute in set.inside_each(SEQUENCE)? {
            attributes.push(format_attribute(attribute)?);
        }
        parts.push(attributes.join("+"));
    }
    Some(parts)
}

/// Formats an attribute as `TYPE=VALUE`. The value is written in hexadecimal unless it is a string
/// and the type has a keyword.
fn format_attribute(mut attribute: Der<'_>) -> Option<String> {
    let oid = attribute.oid()?;
    let value = attribute.any()?;
    let entry = KEYWORDS.iter().find(|(known_oid, _)| *known_oid == oid);
    let keyword = entry.map(|(_, keyword)| *keyword);

    if let Some(keyword) = keyword
        && let Some(text) = decode_string(&value)
    {
        return Some(format!("{keyword}={}", escaped(&text)));
    }
    let hex: String = value.whole.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{}=#{hex}", keyword.unwrap_or(&oid)))
}

/// Returns `None` if the element has none of these string types, or is not valid in its type.
fn decode_string(value: &Element<'_>) -> Option<String> {
    const UTF8: u8 = 0x0c;
    const PRINTABLE: u8 = 0x13;
    const TELETEX: u8 = 0x14;
    const IA5: u8 = 0x16;
    const GENERAL: u8 = 0x1b;
    const BMP: u8 = 0x1e;
    match value.tag {
        UTF8 | PRINTABLE | IA5 | GENERAL => String::from_utf8(value.content.to_vec()).ok(),
        // The bytes are read as Latin-1.
        TELETEX => Some(value.content.iter().copied().map(char::from).collect()),
        BMP => {
            let (pairs, []) = value.content.as_chunks() else { return None };
            let code_units = pairs.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(code_units).map(Result::ok).collect()
        }
        _ => None,
    }
}

/// Escapes the special characters of an attribute's value, and the blanks at both of its ends.
fn escaped(text: &str) -> String {
    const BLANKS: [char; 2] = [' ', '\r'];
    const SPECIAL_CHARACTERS: &str = ",=+<>#;\"\\";
    let trimmed_start = text.len() - text.trim_start_matches(BLANKS).len();
    let trimmed_end = text.trim_end_matches(BLANKS).len();

    let mut result = String::new();
    for (position, character) in text.char_indices() {
        if character == '\0' {
            result.push_str(r"\00");
            continue;
        }
        let is_outer_blank = !(trimmed_start..trimmed_end).contains(&position);
        if SPECIAL_CHARACTERS.contains(character) || is_outer_blank {
            result.push('\\');
        }
        result.push(character);
    }
    result
}

/// Converts `[YY]YYMMDDhhmmssZ` to seconds since the epoch.
fn parse_time(value: &Element<'_>) -> Option<i64> {
    let digits = value.content.strip_suffix(b"Z")?;
    if !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let (pairs, []) = digits.as_chunks() else { return None };
    let to_number = |[tens, ones]: &[u8; 2]| i64::from((tens - b'0') * 10 + (ones - b'0'));
    let numbers: Vec<i64> = pairs.iter().map(to_number).collect();

    let (year, &[month, day, hour, minute, second]) = numbers.split_last_chunk()?;
    let year = match year {
        [short_year @ 50..=99] => 1900 + short_year,
        [short_year] => 2000 + short_year,
        [century, short_year] => century * 100 + short_year,
        _ => return None,
    };
    let days = days_since_epoch(year, month, day);
    Some(((days * 24 + hour) * 60 + minute) * 60 + second)
}

fn days_since_epoch(year: i64, month: i64, day: i64) -> i64 {
    /// The number that the sum below gives to 1 January 1970.
    const EPOCH_DAY: i64 = 719_469;

    // Years are counted from March here, so that the leap day is the last day of its year.
    let is_before_march = month <= 2;
    let year = if is_before_march { year - 1 } else { year };
    let months_since_march = if is_before_march { month + 9 } else { month - 3 };

    let leap_days = year / 4 - year / 100 + year / 400;
    // From March on, the lengths of the months repeat after five months, which have 153 days.
    let days_before_month = (153 * months_since_march + 2) / 5;
    year * 365 + leap_days + days_before_month + day - EPOCH_DAY
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A peer's certificate is parsed before anything is verified.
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
        let read = |der: &[u8]| {
            let certificate = Certificate::parse(der)?;
            Some((certificate.is_authority(), certificate.subject))
        };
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
        let read =
            |text: &str| parse_time(&Element { tag: 0, content: text.as_bytes(), whole: &[] });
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
