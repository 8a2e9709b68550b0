//! Whether nearly all that a connection asks for belongs to one shard: then it moves there, and
//! nothing has to be handed over any more.

/// Requests for one shard that it takes. A move costs about as much as a few cross-shard calls.
const SCORE_MAX: u32 = 64;

/// What a request takes off that asks for anything else: more than one in nine keep it where it is.
const OTHER_WEIGHT: u32 = 8;

/// Where a connection's requests went lately.
#[derive(Clone, Copy, Default, Debug)]
pub struct ShardAffinity {
    shard: usize,
    score: u32,
}

impl ShardAffinity {
    /// With one more request: for this shard alone, or for several.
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
        assert_eq!(first_move(|it| Some(if it % 20 == 0 { 1 } else { 3 })), Some((109, 3)));
        assert_eq!(first_move(|it| Some(if it % 5 == 0 { 1 } else { 3 })), None);
        assert_eq!(first_move(|it| Some(it % 2)), None);
        assert_eq!(first_move(|_| None), None);
    }
}
