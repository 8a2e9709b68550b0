//! Times that are written as numbers: counts since an epoch, and dates without separators.

use super::{Hints, layout};
use crate::ingest::error::excerpt;
use crate::ingest::{Cause, Spelling};

/// The end of the year 9999.
const MILLISECONDS_MAX: i64 = 253_402_300_799_999;
const DAY_MS: i64 = 86_400_000;
/// September 2001, when the seconds since 1970 got their tenth digit.
const TEN_DIGITS_MS: i64 = 1_000_000_000_000;
/// A float with no more digits than these may be off by minutes. `%e` and R print so many.
const ROUNDED_DIGITS_MAX: usize = 7;

/// Dates that have as many digits as a count since 1970, with their number of digits.
const COMPACT_LAYOUTS: &[(usize, &str)] = &[
    (10, "%Y%m%d%H"),
    (10, "%y%m%d%H%M"),
    (10, "%d%m%y%H%M"),
    (12, "%Y%m%d%H%M"),
    (12, "%y%m%d%H%M%S"),
    (12, "%d%m%Y%H%M"),
    (12, "%m%d%Y%H%M"),
    (12, "%d%m%y%H%M%S"),
    (12, "%m%d%y%H%M%S"),
    (13, "%Y%j%H%M%S"),
    (15, "%y%m%d%H%M%S%f"),
    (16, "%Y%m%d%H%M%S%f"),
    (18, "%y%m%d%H%M%S%f"),
    (18, "%Y%m%d%H%M%S%f"),
];

/// The unit and the epoch of a count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Unit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
    SpreadsheetDays,
    Ticks,
    FileTime,
    Ntp,
}

impl Unit {
    pub(super) fn named(format: &str) -> Option<Unit> {
        let name = format.to_ascii_lowercase();
        let unit = name.trim_start_matches("epoch").trim_start_matches("unix");
        match unit.trim_start_matches(['-', '_']) {
            "" | "s" | "%s" | "second" | "seconds" => Some(Unit::Seconds),
            "ms" | "millis" | "milliseconds" => Some(Unit::Milliseconds),
            "us" | "µs" | "micros" | "microseconds" => Some(Unit::Microseconds),
            "ns" | "nanos" | "nanoseconds" => Some(Unit::Nanoseconds),
            "excel" => Some(Unit::SpreadsheetDays),
            "ticks" => Some(Unit::Ticks),
            "filetime" => Some(Unit::FileTime),
            "ntp" => Some(Unit::Ntp),
            _ => None,
        }
    }

    /// The value of `time_format` that selects the unit.
    pub(super) fn option(self) -> &'static str {
        match self {
            Unit::Seconds => "s",
            Unit::Milliseconds => "ms",
            Unit::Microseconds => "us",
            Unit::Nanoseconds => "ns",
            Unit::SpreadsheetDays => "excel",
            Unit::Ticks => "ticks",
            Unit::FileTime => "filetime",
            Unit::Ntp => "ntp",
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Unit::Seconds => "seconds",
            Unit::Milliseconds => "milliseconds",
            Unit::Microseconds => "microseconds",
            Unit::Nanoseconds => "nanoseconds",
            Unit::SpreadsheetDays => "a spreadsheet's days since 1900",
            Unit::Ticks => ".NET's ticks",
            Unit::FileTime => "a Windows file time",
            Unit::Ntp => "seconds since 1900",
        }
    }
}

/// A number in its digits: a float would round nanoseconds to another millisecond.
pub(super) struct Decimal<'a> {
    text: &'a str,
    is_negative: bool,
    whole: &'a str,
    fraction: &'a str,
    exponent: i32,
}

impl<'a> Decimal<'a> {
    pub(super) fn parse(text: &'a str) -> Option<Decimal<'a>> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let (whole, fraction) = mantissa.split_once(['.', ',']).unwrap_or((mantissa, ""));
        let is_number = whole.bytes().chain(fraction.bytes()).all(|it| it.is_ascii_digit());
        let exponent = i32::from(exponent.parse::<i8>().ok()?);
        let is_negative = text.starts_with('-');
        let number = Decimal { text, is_negative, whole, fraction, exponent };
        (is_number && !whole.is_empty()).then_some(number)
    }

    fn digits(&self) -> impl Iterator<Item = i64> {
        self.whole.bytes().chain(self.fraction.bytes()).map(|digit| i64::from(digit - b'0'))
    }

    /// How many of its digits stand before the point.
    fn point(&self) -> Option<i32> {
        Some(i32::try_from(self.whole.len()).ok()? + self.exponent)
    }

    /// The whole part of the number after a multiplication by this power of ten.
    fn scaled(&self, power: i32) -> Option<i64> {
        let count = usize::try_from(self.point()? + power).unwrap_or(0);
        let mut digits = self.digits().chain(std::iter::repeat(0)).take(count);
        digits.try_fold(0_i64, |sum, digit| sum.checked_mul(10)?.checked_add(digit))
    }

    /// The milliseconds since 1970. They are negative for any earlier time.
    pub(super) fn ms(&self, unit: Unit) -> Option<i64> {
        let ms = match unit {
            _ if self.is_negative => -1,
            Unit::Seconds => self.scaled(3)?,
            Unit::Milliseconds => self.scaled(0)?,
            Unit::Microseconds => self.scaled(-3)?,
            Unit::Nanoseconds => self.scaled(-6)?,
            Unit::SpreadsheetDays => {
                // Fewer than eight decimals of a day can't express milliseconds.
                let step = if self.fraction.len() < 8 { 1_000 } else { 1 };
                let us = self.scaled(9)?.checked_mul(864)? / 10;
                (us + 500 * step) / (1_000 * step) * step - 25_569 * DAY_MS
            }
            Unit::Ticks => self.scaled(-4)? - 719_162 * DAY_MS,
            Unit::FileTime => self.scaled(-4)? - 134_774 * DAY_MS,
            Unit::Ntp => self.scaled(3)? - 25_567 * DAY_MS,
        };
        (ms <= MILLISECONDS_MAX).then_some(ms)
    }

    /// Spreadsheets and `%g` shorten a long number: 1.79605E+12 is off by up to 83 minutes.
    pub(super) fn is_rounded(&self) -> bool {
        self.exponent >= 8 && self.digits().count() <= ROUNDED_DIGITS_MAX
    }

    /// Whether the number shows that its writer keeps the digits of a float.
    pub(super) fn is_precise_float(&self) -> bool {
        self.exponent >= 8 && !self.is_rounded()
    }

    /// The unit that puts the number between 1973 and 2286, and the milliseconds in that unit.
    pub(super) fn by_size(&self) -> Option<(Unit, i64)> {
        let zeros = self.digits().position(|digit| digit != 0)?;
        let unit = match self.point()? - i32::try_from(zeros).ok()? {
            9 | 10 => Unit::Seconds,
            12 | 13 => Unit::Milliseconds,
            15 | 16 => Unit::Microseconds,
            18 | 19 => Unit::Nanoseconds,
            _ => return None,
        };
        Some((unit, self.ms(unit)?))
    }

    /// The `time_format` of a reading that is as likely as a count since 1970.
    pub(super) fn other_reading(&self, is_compact: bool) -> Option<&'static str> {
        if !is_compact && self.by_size().is_some_and(|(_, ms)| !is_unusual(ms)) {
            return None;
        }
        let layout = COMPACT_LAYOUTS.iter().find(|it| fits(self.whole, it)).map(|it| it.1);
        let epochs = [Unit::Ticks, Unit::FileTime, Unit::Ntp, Unit::SpreadsheetDays];
        let is_usual = |unit: &Unit| self.ms(*unit).is_some_and(|ms| !is_unusual(ms));
        let is_day = self.scaled(0).is_some_and(|days| (25_569..100_000).contains(&days));
        let epoch = epochs.into_iter().find(is_usual).or(is_day.then_some(Unit::SpreadsheetDays));
        epoch.map(Unit::option).or(layout)
    }

    /// The milliseconds of a number for which no format is given.
    pub(super) fn inferred_ms(&self, hints: Hints, spelling: Spelling) -> Result<i64, Cause> {
        if self.is_negative || self.digits().all(|digit| digit == 0) {
            return Ok(-i64::from(self.is_negative));
        }
        let date = match self.whole.len() {
            8 => Some("%Y%m%d"),
            14 => Some("%Y%m%d%H%M%S%.f"),
            _ => None,
        };
        let date = date.filter(|_| self.text.starts_with("19") || self.text.starts_with("20"));
        if let Some(ms) = date.and_then(|it| layout::read(self.text, it).ok()) {
            return Ok(ms);
        }
        let sized = self.by_size();
        let unit = sized.map_or(Unit::Seconds, |it| it.0);
        let Some(other) = self.other_reading(hints.is_compact) else {
            let unknown = || Cause::AmbiguousNumber(excerpt(self.text), spelling);
            return sized.map(|it| it.1).ok_or_else(unknown);
        };
        if let Some((_, ms)) = sized.filter(|_| hints.old_unit == Some(unit) && !hints.is_compact) {
            return Ok(ms);
        }
        let name = Unit::named(other).map_or("a date without separators", Unit::name);
        let [one, count] = [other, unit.option()].map(|it| spelling.option("time_format", it));
        Err(Cause::ambiguous(
            &format!("the time {:?}", excerpt(self.text)),
            format!("it is {name} ({one})"),
            format!("{} since 1970 ({count})", unit.name()),
        ))
    }
}

/// Whether a time is so old or so far ahead that its number may mean something else. The bound
/// follows the clock, because a fixed year would one day refuse current times.
pub(super) fn is_unusual(ms: i64) -> bool {
    // The first comparison spares most records a reading of the clock.
    const YEAR_2027_MS: i64 = 1_798_761_600_000;
    ms < TEN_DIGITS_MS
        || (ms > YEAR_2027_MS && ms > jiff::Timestamp::now().as_millisecond() + 366 * DAY_MS)
}

/// Whether all texts are dates in the same layout without separators.
pub(super) fn share_a_layout(texts: &[String]) -> bool {
    // Round counts, such as whole hours in milliseconds, end in digits that pass for any clock.
    !texts.iter().all(|text| text.ends_with("00"))
        && COMPACT_LAYOUTS.iter().any(|layout| texts.iter().all(|text| fits(text, layout)))
}

fn fits(text: &str, (digits, layout): &(usize, &str)) -> bool {
    const YEAR_2100_MS: i64 = 4_102_444_800_000;
    text.len() == *digits
        && layout::read(text, layout).is_ok_and(|ms| (0..YEAR_2100_MS).contains(&ms))
}
