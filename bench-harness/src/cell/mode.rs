//! The durability modes that a cell can have.

use std::fmt;
use std::str::FromStr;

use uringlog::Durability;

/// A durability mode, which says where a batch is when it is acknowledged.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Mode {
    /// On the device: Kafka's `flush.messages` is 1.
    Device,
    /// In the page cache, as with Kafka's defaults.
    PageCache,
}

impl Mode {
    /// All modes.
    pub const ALL: &'static [Mode] = &[Mode::Device, Mode::PageCache];

    /// Returns the name that the command line and the figures use.
    pub fn name(self) -> &'static str {
        match self {
            Mode::Device => "device",
            Mode::PageCache => "page-cache",
        }
    }

    /// Converts the mode to the library's type.
    pub fn durability(self) -> Durability {
        match self {
            Mode::Device => Durability::Device,
            Mode::PageCache => Durability::PageCache,
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.name())
    }
}

impl FromStr for Mode {
    type Err = String;

    fn from_str(text: &str) -> Result<Mode, String> {
        let found = Mode::ALL.iter().find(|mode| mode.name() == text);
        let unknown = || format!("unknown durability {text}; there are: device, page-cache");
        found.copied().ok_or_else(unknown)
    }
}
