//! Limits the time that a comparison spends on what only the report's appendix shows.
//!
//! The main tables compare uringlog with direct plain files and with Kafka. All other contenders,
//! and some loads, stand only in the appendix.

/// The rounds that a cell gives to the contenders and loads of the appendix.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Appendix {
    EveryRound,
    /// At most this many rounds, which may be none.
    Rounds(u32),
}

impl Appendix {
    pub fn is_measured(self) -> bool {
        self != Appendix::Rounds(0)
    }

    /// Whether the appendix takes part in a round of `count`. Its rounds include the first, and are
    /// evenly spread, so that a drift of the machine affects all contenders alike.
    pub fn has_round(self, round: u32, count: u32) -> bool {
        match self {
            Appendix::EveryRound => true,
            Appendix::Rounds(own) => round * own % count < own,
        }
    }

    /// Counts the earlier rounds that have the same contenders as this one. An order that is
    /// balanced by this number is balanced among each set of contenders.
    pub fn place_among_alike(self, round: u32, count: u32) -> u32 {
        let is_alike = |earlier| self.has_round(earlier, count) == self.has_round(round, count);
        (0..round).map(|earlier| u32::from(is_alike(earlier))).sum()
    }

    /// Returns how many of `count` rounds the appendix gets.
    pub fn rounds_of(self, count: u32) -> u32 {
        match self {
            Appendix::EveryRound => count,
            Appendix::Rounds(own) => own.min(count),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rounds_of_the_appendix_are_spread() {
        let rounds = |own, count| {
            Vec::from_iter(
                (0..count).filter(|round| Appendix::Rounds(own).has_round(*round, count)),
            )
        };
        assert_eq!(rounds(3, 7), [0, 3, 5]);
        assert_eq!(rounds(3, 2), [0, 1]);
        assert_eq!(rounds(0, 7), [0; 0]);
        let places = (0..7).map(|round| Appendix::Rounds(3).place_among_alike(round, 7));
        assert_eq!(Vec::from_iter(places), [0, 0, 1, 1, 2, 2, 3]);
    }
}
