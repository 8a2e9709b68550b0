//! Classifies a cell, as evidence of whether its row has names or data.

/// A longer cell is text, whatever it holds.
const CLASSIFIED_BYTES_MAX: usize = 256;

// These four lists have their words between spaces.
const MISSING: &str = r"na n/a #n/a nan null none nil unknown missing \N - -- ? .";
const BOOLEANS: &str = "true false";
const MONTHS: &str = "jan feb mar apr may jun jul aug sep oct nov dec";
/// Words that stand in for a number or a date, but may be ordinary values in a column of text.
const SUBSTITUTES: &str = "n.a. n.d. tbd tba error timeout pending absent offline failed nat <na> \
    (none) (null) (blank) #div/0! #value! #ref!";

/// The kind of a cell's content.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    /// Nothing, or a placeholder such as `N/A`.
    Missing,
    Text,
    Number,
    /// A date, a time of day, or other groups of digits such as a phone number.
    Date,
    Boolean,
    /// An email address, an IP address, a URL or a path.
    Address,
    /// A word with many digits, such as a UUID or an order number.
    Identifier,
    /// Letters and then a few digits, which may be a value (`UA1714`) or a name (`sha256`).
    Code,
}

impl Kind {
    pub(super) fn of(cell: &str) -> Kind {
        if cell.len() > CLASSIFIED_BYTES_MAX {
            return Kind::Text;
        }
        let digits = cell.bytes().filter(u8::is_ascii_digit).count();
        let is_word = !cell.contains(' ');
        match digits {
            0 if cell.is_empty() || is_among(cell, MISSING) => Kind::Missing,
            0 if is_among(cell, BOOLEANS) => Kind::Boolean,
            1.. if cell.parse::<std::net::IpAddr>().is_ok() => Kind::Address,
            1.. if is_number(cell) => Kind::Number,
            3.. if is_date(cell) => Kind::Date,
            _ if is_word && is_address(cell) => Kind::Address,
            3 | 4 if cell.trim_start_matches(char::is_alphabetic).len() == digits => Kind::Code,
            3.. if is_word && 3 * digits >= cell.len() => Kind::Identifier,
            _ => Kind::Text,
        }
    }

    /// Whether the kind is typical of data, and not of names.
    pub(super) fn is_value(self) -> bool {
        !matches!(self, Kind::Missing | Kind::Text)
    }
}

/// Whether the cell is written as programs write column names, such as `price` or `user_id`.
pub(super) fn is_lower_case_word(cell: &str) -> bool {
    cell.len() > 1 && cell.bytes().all(|byte| byte.is_ascii_lowercase() || byte == b'_')
}

pub(super) fn is_substitute(cell: &str) -> bool {
    is_among(cell, SUBSTITUTES)
}

/// Whether the cell is a null as programs write it.
pub(super) fn is_null(cell: &str) -> bool {
    matches!(cell, "NULL" | r"\N" | "NA" | "N/A" | "NaN")
}

/// Whether the line is the footer of a database shell, such as `(2 rows)`.
pub(super) fn is_row_count(line: &str) -> bool {
    let Some(text) = line.strip_prefix('(') else { return false };
    let Some((count, rest)) = text.split_once(' ') else { return false };
    count.parse::<u64>().is_ok()
        && matches!(rest, "row)" | "rows)" | "row affected)" | "rows affected)")
}

pub(super) fn is_year(cell: &str) -> bool {
    matches!(cell.parse(), Ok(1800..=2100_u16))
}

/// Whether two cells differ only in their digits, as `user1` and `user27` do.
pub(super) fn is_same_series(one: &str, other: &str) -> bool {
    let has_digit = |cell: &str| cell.bytes().any(|byte| byte.is_ascii_digit());
    without_digits(one).eq(without_digits(other)) && has_digit(one) && has_digit(other)
}

fn without_digits(cell: &str) -> impl Iterator<Item = u8> {
    cell.bytes().filter(|byte| !byte.is_ascii_digit())
}

fn is_among(word: &str, list: &str) -> bool {
    list.split(' ').any(|entry| entry.eq_ignore_ascii_case(word))
}

/// Whether the cell is a number, perhaps with a currency, a percent sign or grouped digits.
fn is_number(cell: &str) -> bool {
    let bare = cell.trim_matches(|character| "+-−$€£¥%() \u{a0}".contains(character));
    if bare.parse::<f64>().is_ok() {
        return true;
    }
    let is_digit_or_mark =
        |character: char| character.is_ascii_digit() || ".,' \u{a0}\u{202f}".contains(character);
    if !bare.chars().all(is_digit_or_mark) {
        return false;
    }
    // Several dots have to group thousands, as in 1.234.567. A date such as 30.11.2026 is no
    // number.
    bare.matches('.').count() < 2 || bare.split('.').nth(1).is_some_and(|group| group.len() == 3)
}

/// Whether all words in the cell are months or, beside a clock, short words such as `PM` or `UTC`.
fn is_date(cell: &str) -> bool {
    let is_clock = |bytes: &[u8]| matches!(bytes, [b'0'..=b'9', b':', b'0'..=b'9']);
    let has_clock = cell.as_bytes().windows(3).any(is_clock);
    let is_month = |word: &str| word.get(..3).is_some_and(|start| is_among(start, MONTHS));
    cell.split(|character: char| !character.is_alphabetic())
        .filter(|word| !word.is_empty())
        .all(|word| is_month(word) || (has_clock && word.len() <= 4))
}

fn is_address(cell: &str) -> bool {
    let is_email =
        cell.split_once('@').is_some_and(|(user, host)| !user.is_empty() && host.contains('.'));
    is_email || cell.contains("://") || cell.starts_with('/')
}
