//! Choices that follow from a seed (SplitMix64).

pub struct Dice(pub u64);

impl Dice {
    pub fn roll(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        mixed ^ (mixed >> 31)
    }

    /// 0 if the bound is.
    pub fn below(&mut self, bound: usize) -> usize {
        ((u128::from(self.roll()) * bound as u128) >> 64) as usize
    }

    pub fn one_in(&mut self, times: usize) -> bool {
        self.below(times) == 0
    }

    pub fn among<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len())]
    }

    pub fn pick<T: Copy>(&mut self, all: &[T]) -> T {
        *self.among(all)
    }

    /// One of the words, which `|` separates.
    pub fn word<'a>(&mut self, words: &'a str) -> &'a str {
        words.split('|').nth(self.below(words.split('|').count())).expect("counted")
    }

    /// A signed number of this many bytes, mostly one at which arithmetic goes wrong.
    pub fn edge(&mut self, width: usize) -> i64 {
        let unused = 64 - 8 * width;
        let near = self.pick(&[0, 0, 0, 1, 1, 2, 7, 60]);
        match self.below(8) {
            0 => near,
            1 => -1 - near,
            2 | 3 => (i64::MAX >> unused) - near,
            4 => (i64::MIN >> unused) + near,
            5 => (1 << self.below(8 * width - 1)) - near,
            6 if width == 8 => i64::from(i32::MAX) + 1 - near,
            _ => self.roll() as i64 >> unused,
        }
    }

    pub fn bytes(&mut self, most: usize) -> Vec<u8> {
        (0..self.below(most + 1)).map(|_| self.roll() as u8).collect()
    }
}
