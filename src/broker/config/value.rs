//! Types and ranges of settings, and Kafka's words for a value that doesn't fit.

use std::fmt;

use super::address::{AddressError, HostPort};

/// The type and the range of a setting's values.
#[derive(Clone, Copy, PartialEq, Debug)]
pub enum Kind {
    /// `true` or `false`.
    Boolean,
    /// A 32-bit integer between a minimum and a maximum, both included.
    Int(i32, i32),
    /// A 64-bit integer between a minimum and a maximum, both included.
    Long(i64, i64),
    /// A floating-point number between a minimum and a maximum, both included.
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
/// The reason why a value doesn't fit its setting. Kafka's clients show these words after the name.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum ValueError {
    #[error("Expected value to be either true or false")]
    NotBoolean,
    #[error("Not a number of type INT")]
    NotInt,
    #[error("Not a number of type LONG")]
    NotLong,
    #[error("Not a number of type DOUBLE")]
    NotDouble,
    #[error("Value must be at least {min}")]
    TooSmall { min: String },
    #[error("Value must be no more than {max}")]
    TooLarge { max: String },
    #[error("String must be one of: {}", .allowed.join(", "))]
    UnknownWord { allowed: &'static [&'static str] },
    #[error("Value must be between 1 and 9 or equal to -1")]
    NotGzipLevel,
    #[error(transparent)]
    Address(#[from] AddressError),
}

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

    /// Checks a value and returns its canonical spelling: without blanks around it, numbers without
    /// a plus sign, booleans in lower case. A password is returned unchanged.
    ///
    /// # Errors
    /// If the value has another type or is out of range.
    pub fn check(self, untrimmed: &str) -> Result<String, ValueError> {
        // Java trims control characters too.
        let text = untrimmed.trim_matches(|letter: char| letter <= ' ' || letter.is_whitespace());
        match self {
            Kind::Boolean => match text.to_ascii_lowercase().as_str() {
                word @ ("true" | "false") => Ok(word.to_owned()),
                _ => Err(ValueError::NotBoolean),
            },
            Kind::Int(min, max) => {
                let number: i32 = text.parse().map_err(|_| ValueError::NotInt)?;
                check_range(number, min, max)?;
                Ok(number.to_string())
            }
            Kind::Long(min, max) => {
                let number: i64 = text.parse().map_err(|_| ValueError::NotLong)?;
                check_range(number, min, max)?;
                Ok(number.to_string())
            }
            Kind::Double(min, max) => {
                // Java reads its own literals, such as 0.5d.
                let text = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
                let number: f64 = text.parse().map_err(|_| ValueError::NotDouble)?;
                if number.is_nan() {
                    return Err(ValueError::NotDouble);
                }
                check_range(number, min, max)?;
                Ok(text.to_owned())
            }
            Kind::OneOf(allowed) if allowed.contains(&text) => Ok(text.to_owned()),
            Kind::OneOf(allowed) => Err(ValueError::UnknownWord { allowed }),
            Kind::AnyOf(allowed) => check_words(text, allowed),
            Kind::List => Ok(items(text).collect::<Vec<_>>().join(",")),
            Kind::Address => Ok(HostPort::or_port(text)?.to_string()),
            Kind::Password => Ok(untrimmed.to_owned()),
            Kind::Text => Ok(text.to_owned()),
            Kind::GzipLevel => match text.parse::<i32>() {
                Ok(level @ (-1 | 1..=9)) => Ok(level.to_string()),
                Ok(_) => Err(ValueError::NotGzipLevel),
                Err(_) => Err(ValueError::NotInt),
            },
        }
    }

    /// The canonical spelling of a value from the metadata log; `None` if the value doesn't fit.
    pub fn stored(self, text: &str) -> Option<String> {
        self.check(text).ok()
    }

    /// Whether the value is a list, whose items can be appended and subtracted.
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
            Kind::Int(min, max) => write!(f, "{min} to {max}"),
            Kind::Long(min, max) => write!(f, "{min} to {max}"),
            Kind::Double(min, max) if max == f64::MAX => write!(f, "{min} or more"),
            Kind::Double(min, max) => write!(f, "{min} to {max}"),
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

/// The items of a comma-separated list, trimmed and without the empty ones.
pub fn items(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// Checks that a list has only `allowed` words, and returns the list without repetitions.
fn check_words(list: &str, allowed: &'static [&'static str]) -> Result<String, ValueError> {
    let mut words: Vec<&str> = Vec::new();
    for word in items(list) {
        if !allowed.contains(&word) {
            return Err(ValueError::UnknownWord { allowed });
        }
        if !words.contains(&word) {
            words.push(word);
        }
    }
    Ok(words.join(","))
}

fn check_range<T: PartialOrd + fmt::Display>(number: T, min: T, max: T) -> Result<(), ValueError> {
    if number < min {
        return Err(ValueError::TooSmall { min: min.to_string() });
    }
    if number > max {
        return Err(ValueError::TooLarge { max: max.to_string() });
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
