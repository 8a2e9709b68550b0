//! Finds out whether nearly all requests of a connection are for one shard. The connection then
//! moves there, which saves a cross-shard call for each request.

/// Each request for the same shard scores one, and the connection moves at this score. A move costs
/// about as much as a few cross-shard calls.
const SCORE_MAX: u32 = 64;

/// Any other request lowers the score by this much. If more than one request in nine does, the
/// connection stays where it is.
const OTHER_WEIGHT: u32 = 8;

/// The shard that most of a connection's recent requests were for, and its score.
#[derive(Clone, Copy, Default, Debug)]
pub struct ShardAffinity {
    shard: usize,
    score: u32,
}

impl ShardAffinity {
    /// Counts a request for one shard alone, or with `None` a request for several.
    pub fn after(self, shard: Option<usize>) -> ShardAffinity {
        match shard {
            Some(shard) if shard == self.shard || self.score == 0 => {
                ShardAffinity { shard, score: SCORE_MAX.min(self.score + 1) }
            }
            _ => ShardAffinity { score: self.score.saturating_sub(OTHER_WEIGHT), ..self },
        }
    }

    /// The shard that the connection belongs on.
    pub fn shard(self) -> Option<usize> {
        (self.score == SCORE_MAX).then_some(self.shard)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first_move(request: impl Fn(usize) -> Option<usize>) -> Option<(usize, usize)> {
        let mut affinity = ShardAffinity::default();
        (1..10_000).find_map(|number| {
            affinity = affinity.after(request(number));
            Some((number, affinity.shard()?))
        })
    }

    #[test]
    fn a_connection_moves_only_to_a_shard_that_has_nearly_everything() {
        assert_eq!(first_move(|_| Some(3)), Some((64, 3)));
        assert_eq!(first_move(|number| Some(if number % 20 == 0 { 1 } else { 3 })), Some((109, 3)));
        assert_eq!(first_move(|number| Some(if number % 5 == 0 { 1 } else { 3 })), None);
        assert_eq!(first_move(|number| Some(number % 2)), None);
        assert_eq!(first_move(|_| None), None);
    }
}
