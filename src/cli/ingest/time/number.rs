//! Times that are written as numbers: counts since an epoch, and dates without separators.

use super::{Hints, layout};
use crate::ingest::error::excerpt;
use crate::ingest::{Cause, Spelling};

/// The end of the year 9999.
const MILLISECONDS_MAX: i64 = 253_402_300_799_999;
const DAY_MS: i64 = 86_400_000;
/// September 2001, when the seconds since 1970 got their tenth digit.
const TEN_DIGITS_MS: i64 = 1_000_000_000_000;
/// A float with up to this many digits may be off by minutes. `%e` and R print this many.
const ROUNDED_DIGITS_MAX: usize = 7;

/// The days to 1970 from day 0 of a spreadsheet, which is 30 December 1899.
const SPREADSHEET_EPOCH_DAYS: i64 = 25_569;
/// The days to 1970 from the start of the year 1.
const TICKS_EPOCH_DAYS: i64 = 719_162;
/// The days to 1970 from the start of 1601.
const FILE_TIME_EPOCH_DAYS: i64 = 134_774;
/// The days to 1970 from the start of 1900.
const NTP_EPOCH_DAYS: i64 = 25_567;

/// The layouts of dates without separators that have as many digits as a count since 1970. Each
/// follows its number of digits.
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

/// A time that was read as a count since 1970.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Count {
    pub unit: Unit,
    /// The time in milliseconds since 1970.
    pub ms: i64,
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

/// A number that is kept as its digits, because a float would round a count of nanoseconds to
/// another millisecond.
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
        let is_number = whole.bytes().chain(fraction.bytes()).all(|byte| byte.is_ascii_digit());
        let exponent = i32::from(exponent.parse::<i8>().ok()?);
        let is_negative = text.starts_with('-');
        let number = Decimal { text, is_negative, whole, fraction, exponent };
        (is_number && !whole.is_empty()).then_some(number)
    }

    fn digits(&self) -> impl Iterator<Item = i64> {
        self.whole.bytes().chain(self.fraction.bytes()).map(|digit| i64::from(digit - b'0'))
    }

    /// The number of digits before the decimal point, once the exponent is applied.
    fn whole_digits(&self) -> Option<i32> {
        Some(i32::try_from(self.whole.len()).ok()? + self.exponent)
    }

    /// The whole part of the number after a multiplication by this power of ten.
    fn scaled(&self, power: i32) -> Option<i64> {
        let count = usize::try_from(self.whole_digits()? + power).unwrap_or(0);
        let mut digits = self.digits().chain(std::iter::repeat(0)).take(count);
        digits.try_fold(0_i64, |sum, digit| sum.checked_mul(10)?.checked_add(digit))
    }

    /// The milliseconds since 1970. They are negative for any earlier time.
    pub(super) fn ms(&self, unit: Unit) -> Option<i64> {
        if self.is_negative {
            return Some(-1);
        }
        let ms = match unit {
            Unit::Seconds => self.scaled(3)?,
            Unit::Milliseconds => self.scaled(0)?,
            Unit::Microseconds => self.scaled(-3)?,
            Unit::Nanoseconds => self.scaled(-6)?,
            Unit::SpreadsheetDays => self.days_in_ms()? - SPREADSHEET_EPOCH_DAYS * DAY_MS,
            // These two count in steps of 100 nanoseconds.
            Unit::Ticks => self.scaled(-4)? - TICKS_EPOCH_DAYS * DAY_MS,
            Unit::FileTime => self.scaled(-4)? - FILE_TIME_EPOCH_DAYS * DAY_MS,
            Unit::Ntp => self.scaled(3)? - NTP_EPOCH_DAYS * DAY_MS,
        };
        (ms <= MILLISECONDS_MAX).then_some(ms)
    }

    /// Converts a number of days to milliseconds. Fewer than eight decimals of a day can't express
    /// milliseconds, so such a number is rounded to the nearest second.
    fn days_in_ms(&self) -> Option<i64> {
        // A billionth of a day has 86.4 microseconds.
        let microseconds = self.scaled(9)?.checked_mul(864)? / 10;
        let step_ms = if self.fraction.len() < 8 { 1_000 } else { 1 };
        let step_microseconds = 1_000 * step_ms;
        let steps = (microseconds + step_microseconds / 2) / step_microseconds;
        Some(steps * step_ms)
    }

    /// Spreadsheets and `%g` shorten a long number: 1.79605E+12 is off by up to 83 minutes.
    pub(super) fn is_rounded(&self) -> bool {
        self.exponent >= 8 && self.digits().count() <= ROUNDED_DIGITS_MAX
    }

    /// Whether the number shows that its writer keeps the digits of a float.
    pub(super) fn is_precise_float(&self) -> bool {
        self.exponent >= 8 && !self.is_rounded()
    }

    /// Reads the number in the unit that puts it between 1973 and 2286, if there is such a unit.
    pub(super) fn count_by_size(&self) -> Option<Count> {
        let leading_zeros = self.digits().position(|digit| digit != 0)?;
        let unit = match self.whole_digits()? - i32::try_from(leading_zeros).ok()? {
            9 | 10 => Unit::Seconds,
            12 | 13 => Unit::Milliseconds,
            15 | 16 => Unit::Microseconds,
            18 | 19 => Unit::Nanoseconds,
            _ => return None,
        };
        Some(Count { unit, ms: self.ms(unit)? })
    }

    /// The `time_format` of another reading that is as likely as a count since 1970, if there is
    /// one.
    pub(super) fn other_reading(&self, hints: Hints) -> Option<&'static str> {
        if !hints.is_compact && self.count_by_size().is_some_and(|count| !is_unusual(count.ms)) {
            return None;
        }

        for unit in [Unit::Ticks, Unit::FileTime, Unit::Ntp, Unit::SpreadsheetDays] {
            if self.ms(unit).is_some_and(|ms| !is_unusual(ms)) {
                return Some(unit.option());
            }
        }
        let spreadsheet_days = SPREADSHEET_EPOCH_DAYS..100_000;
        if self.scaled(0).is_some_and(|days| spreadsheet_days.contains(&days)) {
            return Some(Unit::SpreadsheetDays.option());
        }
        let (_, layout) = COMPACT_LAYOUTS.iter().find(|layout| fits(self.whole, layout))?;
        Some(layout)
    }

    /// The milliseconds since 1970 of a number for which no format is given.
    pub(super) fn inferred_ms(&self, hints: Hints, spelling: Spelling) -> Result<i64, Cause> {
        if self.is_negative {
            return Ok(-1);
        }
        if self.digits().all(|digit| digit == 0) {
            return Ok(0);
        }
        if let Some(ms) = self.year_first_date_ms() {
            return Ok(ms);
        }

        let count = self.count_by_size();
        let Some(other_format) = self.other_reading(hints) else {
            return match count {
                Some(count) => Ok(count.ms),
                None => Err(Cause::AmbiguousNumber(excerpt(self.text), spelling)),
            };
        };
        // The number has two readings, but the sample may have decided between them.
        if let Some(count) = count
            && hints.old_unit == Some(count.unit)
            && !hints.is_compact
        {
            return Ok(count.ms);
        }

        let unit = count.map_or(Unit::Seconds, |count| count.unit);
        let other_name = Unit::named(other_format).map_or("a date without separators", Unit::name);
        let other_option = spelling.option("time_format", other_format);
        let count_option = spelling.option("time_format", unit.option());
        Err(Cause::ambiguous(
            &format!("the time {:?}", excerpt(self.text)),
            format!("it is {other_name} ({other_option})"),
            format!("{} since 1970 ({count_option})", unit.name()),
        ))
    }

    /// Reads a date such as 20261130 or 20261130140000. No count that is recognized by its size has
    /// 8 or 14 digits.
    fn year_first_date_ms(&self) -> Option<i64> {
        let layout = match self.whole.len() {
            8 => "%Y%m%d",
            14 => "%Y%m%d%H%M%S%.f",
            _ => return None,
        };
        if !self.text.starts_with("19") && !self.text.starts_with("20") {
            return None;
        }
        layout::read(self.text, layout).ok()
    }
}

/// Whether a time is so old or so far ahead that its number may mean something else. The bound
/// follows the clock, because a fixed year would one day refuse current times.
pub(super) fn is_unusual(ms: i64) -> bool {
    // The comparison with this fixed time spares most records a reading of the clock.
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

/// Whether the text is a date between 1970 and 2100 in one of the [`COMPACT_LAYOUTS`].
fn fits(text: &str, (digits, layout): &(usize, &str)) -> bool {
    const YEAR_2100_MS: i64 = 4_102_444_800_000;
    text.len() == *digits
        && layout::read(text, layout).is_ok_and(|ms| (0..YEAR_2100_MS).contains(&ms))
}
