//! The batches in the response to a fetch.

use crate::format::batch::{BatchError, BatchHeader};
use crate::format::stored;
use crate::units::usize_of;

/// The whole batches of a response; one that is cut at its end is left for the next response.
#[derive(Clone, Copy, Debug)]
pub struct Batches<'a> {
    rest: &'a [u8],
}

impl<'a> Batches<'a> {
    #[doc(hidden)]
    pub fn new(records: &'a [u8]) -> Batches<'a> {
        Batches { rest: records }
    }
}

impl<'a> Iterator for Batches<'a> {
    type Item = Result<(BatchHeader, &'a [u8]), BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        let header = match stored::header(self.rest) {
            Ok(header) => header,
            Err(BatchError::Truncated { .. }) => return None,
            Err(error) => {
                self.rest = &[];
                return Some(Err(error));
            }
        };
        let (batch, rest) = self.rest.split_at_checked(usize_of(header.size.0))?;
        self.rest = rest;
        Some(Ok((header, batch)))
    }
}

/// The last offset of a fetched batch. It saturates, since the header comes from the network.
pub fn last_offset(header: &BatchHeader) -> i64 {
    header.base_offset.saturating_add(i64::from(header.last_offset_delta))
}
