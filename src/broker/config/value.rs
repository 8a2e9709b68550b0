//! Types and ranges of settings, and Kafka's words for a value that doesn't fit.

use std::fmt;

use super::address::{AddressError, HostPort};

/// The reason why a value does not fit a setting's type. The messages are those that Kafka's
/// clients show after the setting's name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ValueError {
    /// The value is neither `true` nor `false`.
    #[error("Expected value to be either true or false")]
    NotABoolean,
    /// The value is not a number of the type that Kafka calls by this name.
    #[error("Not a number of type {0}")]
    NotANumber(&'static str),
    /// The number is below the lower bound.
    #[error("Value must be at least {least}")]
    TooSmall {
        /// The lower bound, formatted, since its type varies.
        least: String,
    },
    /// The number is above the upper bound.
    #[error("Value must be no more than {most}")]
    TooLarge {
        /// The upper bound, formatted, since its type varies.
        most: String,
    },
    /// The value is none of these words.
    #[error("String must be one of: {}", .0.join(", "))]
    UnknownWord(&'static [&'static str]),
    /// The number is not a compression level of gzip.
    #[error("Value must be between 1 and 9 or equal to -1")]
    NotAGzipLevel,
    /// The value does not say where a share group starts to read.
    #[error("Write earliest, latest, or an ISO 8601 duration as in by_duration:PT1H")]
    NotAnOffsetReset,
    /// The value is not an address.
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// The type of a setting, with the range of its values.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// 32 bits, within the bounds.
    Int(i32, i32),
    /// 64 bits, within the bounds.
    Long(i64, i64),
    /// A fraction within the bounds.
    Double(f64, f64),
    /// One of the words.
    OneOf(&'static [&'static str]),
    /// Any of the words, separated by commas; may be empty.
    AnyOf(&'static [&'static str]),
    /// Words separated by commas.
    List,
    /// Any text.
    Text,
    /// Any text, which is never shown.
    Password,
    /// `HOST:PORT`.
    Address,
    /// -1 or a level from 1 to 9.
    GzipLevel,
}

/// Kafka's number of a type in DescribeConfigs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TypeCode(pub i8);

impl Kind {
    /// 0 and above.
    pub const LONG_NOT_NEGATIVE: Kind = Kind::Long(0, i64::MAX);
    /// 1 and above.
    pub const LONG_POSITIVE: Kind = Kind::Long(1, i64::MAX);
    /// Any number of 64 bits.
    pub const LONG: Kind = Kind::Long(i64::MIN, i64::MAX);
    /// 0 and above.
    pub const INT_NOT_NEGATIVE: Kind = Kind::Int(0, i32::MAX);
    /// 1 and above.
    pub const INT_POSITIVE: Kind = Kind::Int(1, i32::MAX);
    /// Any number of 32 bits.
    pub const INT: Kind = Kind::Int(i32::MIN, i32::MAX);

    /// Checks a value and returns its canonical form: without blanks around it, numbers without a
    /// plus sign, booleans in lower case.
    ///
    /// # Errors
    /// If the value has another type, or lies outside the range.
    pub fn check(self, untrimmed: &str) -> Result<String, ValueError> {
        // Java trims control characters too.
        let text = untrimmed.trim_matches(|letter: char| letter <= ' ' || letter.is_whitespace());
        match self {
            Kind::Boolean => match text.to_ascii_lowercase().as_str() {
                word @ ("true" | "false") => Ok(word.to_owned()),
                _ => Err(ValueError::NotABoolean),
            },
            Kind::Int(least, most) => {
                let number: i32 = text.parse().map_err(|_| ValueError::NotANumber("INT"))?;
                check_range(number, least, most)?;
                Ok(number.to_string())
            }
            Kind::Long(least, most) => {
                let number: i64 = text.parse().map_err(|_| ValueError::NotANumber("LONG"))?;
                check_range(number, least, most)?;
                Ok(number.to_string())
            }
            Kind::Double(least, most) => {
                // Java reads its own literals, such as 0.5d.
                let text = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
                let number: f64 = text.parse().map_err(|_| ValueError::NotANumber("DOUBLE"))?;
                if number.is_nan() {
                    return Err(ValueError::NotANumber("DOUBLE"));
                }
                check_range(number, least, most)?;
                Ok(text.to_owned())
            }
            Kind::OneOf(words) if words.contains(&text) => Ok(text.to_owned()),
            Kind::OneOf(words) => Err(ValueError::UnknownWord(words)),
            Kind::AnyOf(words) => any_of(text, words),
            Kind::List => Ok(items(text).collect::<Vec<_>>().join(",")),
            Kind::Address => Ok(HostPort::or_port(text)?.to_string()),
            Kind::Password => Ok(untrimmed.to_owned()),
            Kind::Text => Ok(text.to_owned()),
            Kind::GzipLevel => match text.parse::<i32>() {
                Ok(level @ (-1 | 1..=9)) => Ok(level.to_string()),
                Ok(_) => Err(ValueError::NotAGzipLevel),
                Err(_) => Err(ValueError::NotANumber("INT")),
            },
        }
    }

    /// The canonical form of a value from the metadata log, or `None` if the value doesn't fit.
    pub fn stored(self, text: &str) -> Option<String> {
        self.check(text).ok()
    }

    /// Whether items can be added and taken out.
    pub fn is_list(self) -> bool {
        matches!(self, Kind::AnyOf(_) | Kind::List)
    }

    /// Kafka's number of the type.
    pub fn type_code(self) -> TypeCode {
        TypeCode(match self {
            Kind::Boolean => 1,
            Kind::OneOf(_) | Kind::Text | Kind::Address => 2,
            Kind::Int(..) | Kind::GzipLevel => 3,
            Kind::Long(..) => 5,
            Kind::Double(..) => 6,
            Kind::AnyOf(_) | Kind::List => 7,
            Kind::Password => 9,
        })
    }
}

/// The values allowed, for messages and the table of settings.
impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Kind::Boolean => f.write_str("true or false"),
            Kind::Int(least, most) => write!(f, "{least} to {most}"),
            Kind::Long(least, most) => write!(f, "{least} to {most}"),
            Kind::Double(least, most) if most == f64::MAX => write!(f, "{least} or more"),
            Kind::Double(least, most) => write!(f, "{least} to {most}"),
            Kind::OneOf(words) => write!(f, "one of {}", words.join(", ")),
            Kind::AnyOf(words) => write!(f, "any of {}, separated by commas", words.join(", ")),
            Kind::List => f.write_str("words, separated by commas"),
            Kind::Address => f.write_str("HOST:PORT"),
            Kind::Password => f.write_str("secret text"),
            Kind::Text => f.write_str("text"),
            Kind::GzipLevel => f.write_str("-1 or 1 to 9"),
        }
    }
}

/// The words of a list.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Checks that each item of a list is one of `words`, and removes repeated items.
fn any_of(text: &str, words: &'static [&'static str]) -> Result<String, ValueError> {
    let mut distinct: Vec<&str> = Vec::new();
    for item in items(text) {
        if !words.contains(&item) {
            return Err(ValueError::UnknownWord(words));
        }
        if !distinct.contains(&item) {
            distinct.push(item);
        }
    }
    Ok(distinct.join(","))
}

fn check_range<T: PartialOrd + fmt::Display + Copy>(
    number: T,
    least: T,
    most: T,
) -> Result<(), ValueError> {
    if number < least {
        return Err(ValueError::TooSmall { least: least.to_string() });
    }
    if number > most {
        return Err(ValueError::TooLarge { most: most.to_string() });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_written_in_one_way() {
        let check = |kind: Kind, text: &str, expected: &str| {
            assert_eq!(kind.check(text).as_deref(), Ok(expected), "{text:?}");
        };
        check(Kind::Boolean, " TRUE ", "true");
        check(Kind::INT, "+7", "7");
        check(Kind::LONG, " -1", "-1");
        check(Kind::AnyOf(&["compact", "delete"]), " delete , compact", "delete,compact");
        check(Kind::AnyOf(&["compact", "delete"]), "", "");
        check(Kind::AnyOf(&["a", "b"]), "a,a", "a");
        check(Kind::Double(0.0, 1.0), "0.5d", "0.5");
        check(Kind::GzipLevel, "-1", "-1");
        check(Kind::Double(0.0, 1.0), "0.5", "0.5");
        check(Kind::List, "a, b,,c", "a,b,c");
    }

    #[test]
    fn refusals_have_kafkas_words() {
        let check = |kind: Kind, text: &str, expected: &str| {
            let outcome = kind.check(text).map_err(|error| error.to_string());
            assert_eq!(outcome, Err(expected.to_owned()), "{text:?}");
        };
        check(Kind::Int(1_048_576, i32::MAX), "300", "Value must be at least 1048576");
        check(Kind::Int(1, 17), "18", "Value must be no more than 17");
        check(Kind::INT, "3000000000", "Not a number of type INT");
        check(Kind::LONG, "1e3", "Not a number of type LONG");
        check(Kind::Boolean, "yes", "Expected value to be either true or false");
        check(Kind::OneOf(&["a", "b"]), "c", "String must be one of: a, b");
        check(Kind::AnyOf(&["a", "b"]), "a,c", "String must be one of: a, b");
        check(Kind::GzipLevel, "0", "Value must be between 1 and 9 or equal to -1");
        check(Kind::Double(0.0, 1.0), "NaN", "Not a number of type DOUBLE");
        check(Kind::Double(0.0, 1.0), "1.5", "Value must be no more than 1");
    }
}
