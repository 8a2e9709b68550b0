//! Parses a URL's query string. An unknown parameter is an error, so that no typo is ignored.

use std::fmt::Display;
use std::str::FromStr;

use super::error::RestError;
use crate::security::quoted;

/// The query parameters of a request. In their names, `-` and `_` are equivalent.
#[derive(Debug, Default)]
pub struct Query {
    parameters: Vec<Parameter>,
}

#[derive(Debug)]
struct Parameter {
    name: String,
    value: String,
}

impl Query {
    /// Parses a query string in which each of the `known` parameters may occur once.
    ///
    /// # Errors
    /// 400 for an unknown or repeated parameter, or for a query that is not UTF-8.
    pub fn parse<'a>(raw: impl Into<Option<&'a str>>, known: &[&str]) -> Result<Query, RestError> {
        Query::parse_repeating(raw, known, &[])
    }

    /// Parses a query string in which the `known` parameters may occur once, and the `repeating`
    /// ones any number of times.
    ///
    /// # Errors
    /// As [`Query::parse`].
    pub fn parse_repeating<'a>(
        raw: impl Into<Option<&'a str>>,
        known: &[&str],
        repeating: &[&str],
    ) -> Result<Query, RestError> {
        let raw = raw.into().unwrap_or_default();
        let mut query = Query::default();
        // The parser would silently replace invalid bytes by U+FFFD, even in a record's key.
        if percent_encoding::percent_decode_str(raw).decode_utf8().is_err() {
            return Err(RestError::bad_request("the query is not UTF-8"));
        }
        for (name, value) in form_urlencoded::parse(raw.as_bytes()) {
            let is_among = |names: &[&str]| names.iter().any(|other| is_same_name(other, &name));
            if !is_among(known) && !is_among(repeating) {
                return Err(unknown(&name, &[known, repeating].concat()));
            }
            if !is_among(repeating) && query.get(&name).is_some() {
                return Err(RestError::bad_request(format!("the parameter {name} is repeated")));
            }
            query.parameters.push(Parameter { name: name.into_owned(), value: value.into_owned() });
        }
        Ok(query)
    }

    /// The value of a parameter; empty for one without `=`.
    pub fn get(&self, name: &str) -> Option<&str> {
        let parameter =
            self.parameters.iter().find(|parameter| is_same_name(&parameter.name, name))?;
        Some(&parameter.value)
    }

    /// All values of a parameter, in their order.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.parameters
            .iter()
            .filter(move |parameter| is_same_name(&parameter.name, name))
            .map(|parameter| parameter.value.as_str())
    }

    /// Parses the value of a parameter, if the query has it.
    ///
    /// # Errors
    /// 400 if the value is not a valid `T`.
    pub fn parsed<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, RestError> {
        let parse = |value: &str| value.parse::<T>().map_err(|why| invalid(name, value, why));
        self.get(name).map(parse).transpose()
    }

    /// Reads a boolean parameter. A name without a value means true, and a missing name false.
    ///
    /// # Errors
    /// 400 for a value that is neither true nor false.
    pub fn flag(&self, name: &str) -> Result<bool, RestError> {
        let Some(value) = self.get(name) else { return Ok(false) };
        match value.to_ascii_lowercase().as_str() {
            "" | "true" | "1" | "yes" | "on" => Ok(true),
            "false" | "0" | "no" | "off" => Ok(false),
            _ => Err(invalid(name, value, "write true or false")),
        }
    }
}

/// Compares two parameter names, in which `-` and `_` are equivalent.
fn is_same_name(left: &str, right: &str) -> bool {
    let normalize = |byte| if byte == b'-' { b'_' } else { byte };
    left.bytes().map(normalize).eq(right.bytes().map(normalize))
}

fn unknown(name: &str, known: &[&str]) -> RestError {
    let known = if known.is_empty() { "none".to_owned() } else { known.join(", ") };
    RestError::bad_request(format!("unknown parameter {}; this route takes {known}", quoted(name)))
}

fn invalid(name: &str, value: &str, why: impl Display) -> RestError {
    RestError::bad_request(format!("invalid value {} for {name}: {why}", quoted(value)))
}
