//! The policy for invalid records, and the tally of them that a response reports.

use serde::Serialize;

use crate::format::names::TopicName;
use crate::rest::error::RestError;
use crate::rest::query::Query;

/// The query parameters that choose the policy.
pub const PARAMETERS: &[&str] = &["dead_letter_topic", "skip_invalid"];

/// The most invalid records in one request. A skipped record takes time but no memory, so the
/// memory budget does not limit their number.
pub const INVALID_RECORDS_MAX: usize = 1 << 20;
/// The most causes that a response lists.
const LISTED_MAX: usize = 10;
/// The size limit of the listed causes as JSON, which keeps a response within Fluent Bit's buffer.
pub const LISTED_BYTES_MAX: usize = 2000;

/// The treatment of a record that is malformed, or that its topic would reject.
#[derive(Clone, PartialEq, Eq, Default)]
pub enum OnInvalid {
    /// The whole request is refused.
    #[default]
    Refuse,
    /// The record is dropped and counted.
    Skip,
    /// The record is stored in this topic.
    DeadLetter(TopicName),
}

impl OnInvalid {
    /// Reads the policy. A dead-letter topic overrides `skip_invalid`, because it loses nothing.
    pub fn of(query: &Query) -> Result<OnInvalid, RestError> {
        match (query.get("dead_letter_topic"), query.flag("skip_invalid")?) {
            (Some(name), _) => TopicName::new(name)
                .map(OnInvalid::DeadLetter)
                .map_err(|why| RestError::bad_request(format!("dead_letter_topic: {why}"))),
            (None, true) => Ok(OnInvalid::Skip),
            (None, false) => Ok(OnInvalid::Refuse),
        }
    }
}

/// The number of a request's invalid records, and the first causes.
#[derive(Default)]
pub struct Tally {
    pub count: usize,
    /// The first invalid records, without a gap.
    pub listed: Vec<Listed>,
    listed_bytes: usize,
}

/// An entry of the response's `errors`.
#[derive(Serialize)]
pub struct Listed {
    /// The record's number in the body, from 1.
    pub record: u64,
    pub line: u64,
    pub cause: String,
}

impl Tally {
    /// Counts an invalid record. Fails once the request has too many.
    pub fn add(&mut self, record: u64, line: u64, cause: &str) -> Result<(), RestError> {
        let has_listed_all = self.count == self.listed.len();
        if has_listed_all && self.count < LISTED_MAX {
            // Without control characters JSON at most doubles a cause, so the first always fits.
            let entry = Listed { record, line, cause: cause.replace(char::is_control, " ") };
            let json = serde_json::to_vec(&entry).expect("it is plain data");
            self.listed_bytes += json.len() + ",".len();
            if self.listed_bytes <= LISTED_BYTES_MAX {
                self.listed.push(entry);
            }
        }
        self.count += 1;
        if INVALID_RECORDS_MAX < self.count {
            return Err(RestError::too_large(format!(
                "the body has more than {INVALID_RECORDS_MAX} invalid records, such as line \
                 {line}: {cause}"
            )));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tally_lists_the_first_causes_and_ends_at_the_limit() {
        let mut tally = Tally::default();
        for line in (1..).take(INVALID_RECORDS_MAX) {
            tally.add(line, line, "bad").expect("it is within the limit");
        }
        assert!(tally.listed.iter().map(|entry| entry.line).eq(1..=10));
        let error = tally.add(0, 7, "worse").expect_err("it is beyond the limit");
        assert_eq!(error.status.as_u16(), 413);
        assert!(error.message.ends_with("1048576 invalid records, such as line 7: worse"));
    }
}
