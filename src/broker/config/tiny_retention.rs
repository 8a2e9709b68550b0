//! Warnings about retention limits so low that their unit was probably forgotten. Kafka accepts
//! such limits, so nothing is refused.

use super::ServerConfig;

/// The limits below which a retention setting gets a warning.
const MILLISECONDS_MIN: i64 = 60_000;
const BYTES_MIN: i64 = 100_000;

/// Returns a warning if `name` is a retention limit of a topic or a server, and `value` is a tiny
/// number. A value with a unit gets none.
pub fn tiny_retention_warning(name: &str, value: &str) -> Option<String> {
    let (unit, usual_min, example) = match name {
        "retention.ms" | "log.retention.ms" => ("milliseconds", MILLISECONDS_MIN, "7d"),
        "retention.bytes" | "log.retention.bytes" => ("bytes", BYTES_MIN, "50MB"),
        "log.retention.minutes" => ("minutes", 1, "7d"),
        "log.retention.hours" => ("hours", 1, "7d"),
        _ => return None,
    };
    let number: i64 = value.trim().parse().ok()?;
    // A negative limit means that there is none.
    (0..usual_min).contains(&number).then(|| {
        format!(
            "{name}={number} counts {unit}, so retention may delete records before anyone reads \
             them. If a unit is missing, write one, as in {example}; -1 means no limit"
        )
    })
}

impl ServerConfig {
    /// The warnings about the server's defaults, each with its origin.
    pub(super) fn tiny_retention_warnings(&self) -> impl Iterator<Item = String> {
        self.given.iter().filter_map(|(name, value)| {
            let warning = tiny_retention_warning(name, &value.text)?;
            Some(format!("{}: {warning}", value.origin))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tiny_retention_limits_without_a_unit_get_a_warning() {
        let warns = |setting: &str| {
            let (name, value) = setting.split_once('=').expect("a name and a value");
            tiny_retention_warning(name, value).is_some()
        };
        for tiny in ["retention.ms=59999", "log.retention.bytes=99999", "log.retention.hours=0"] {
            assert!(warns(tiny), "{tiny}");
        }
        for usual in [
            "retention.ms=60000",
            "retention.ms=-1",
            "retention.ms=5s",
            "retention.bytes=100000",
            "log.retention.minutes=1",
            "local.retention.ms=7",
        ] {
            assert!(!warns(usual), "{usual}");
        }
    }
}
