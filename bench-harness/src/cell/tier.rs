//! The durability tiers that a cell can have.

use std::fmt;
use std::str::FromStr;

use uringlog::Durability;

/// What an acknowledgement promises.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Tier {
    /// On the device: Kafka's `flush.messages` is 1.
    Device,
    /// In the page cache, as with Kafka's defaults.
    PageCache,
}

impl Tier {
    /// Both.
    pub const ALL: &'static [Tier] = &[Tier::Device, Tier::PageCache];

    /// As the command line and the figures name it.
    pub fn name(self) -> &'static str {
        match self {
            Tier::Device => "device",
            Tier::PageCache => "page-cache",
        }
    }

    /// As the library names it.
    pub fn durability(self) -> Durability {
        match self {
            Tier::Device => Durability::Device,
            Tier::PageCache => Durability::PageCache,
        }
    }
}

impl fmt::Display for Tier {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Tier {
    type Err = String;

    fn from_str(text: &str) -> Result<Tier, String> {
        let found = Tier::ALL.iter().find(|it| it.name() == text);
        let unknown = || format!("unknown durability {text}; there are: device, page-cache");
        found.copied().ok_or_else(unknown)
    }
}
