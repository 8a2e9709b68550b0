//! The brokers' throttled rates.
//!
//! A move that sets a rate also adds a marker: a setting such as
//! `reassignment.leader.rate.from.none.to.1000000`, which records the rates before and during the
//! move. The numbers are in the marker's name because brokers hide the value of an unknown setting.

use crate::cli::{output, propagation};
use crate::client::{Alteration, Client, ClientError, Resource, Setting};
use crate::config::THROTTLE_RECORD;

/// The word in a marker for a rate that is not set.
const NONE: &str = "none";

/// Sets a move's rate on a broker. With `None`, restores the operator's rate instead. Returns
/// whether that has changed anything.
pub async fn set(client: &Client, id: i32, rate: Option<u64>) -> Result<bool, ClientError> {
    let broker = Resource::Broker(Some(id));
    let change = Change::of(&client.settings(&broker).await?, rate);
    if change.alterations.is_empty() {
        return Ok(false);
    }

    let only_check = false;
    client.alter_settings(&broker, &change.alterations, only_check).await?;
    for remark in &change.remarks {
        output::say(&format!("{broker}: {remark}"));
    }

    propagation::wait(async || {
        let remaining = Change::of(&client.settings(&broker).await?, rate);
        Ok(remaining.alterations.is_empty())
    })
    .await;
    Ok(true)
}

/// The alterations that give one broker a move's rate, or take that rate away.
#[derive(Default)]
struct Change {
    alterations: Vec<Alteration>,
    /// Sentences about the operator's own rates.
    remarks: Vec<String>,
}

impl Change {
    fn of(settings: &[Setting], rate: Option<u64>) -> Change {
        let dynamic_settings: Vec<&Setting> =
            settings.iter().filter(|setting| setting.source == "DYNAMIC_BROKER_CONFIG").collect();
        let mut change = Change::default();
        change.add_side(&dynamic_settings, "leader", rate);
        change.add_side(&dynamic_settings, "follower", rate);
        change
    }

    fn add_side(&mut self, settings: &[&Setting], side: &str, rate: Option<u64>) {
        let name = format!("{side}.replication.throttled.rate");
        let rate_setting = settings.iter().find(|setting| setting.name == name);
        let current_rate =
            rate_setting.and_then(|setting| setting.value.as_deref()).unwrap_or(NONE);

        let prefix = format!("{THROTTLE_RECORD}{side}.rate.from.");
        let names = settings.iter().map(|setting| setting.name.as_str());
        let markers: Vec<&str> = names.filter(|name| name.starts_with(&prefix)).collect();

        // A rate that no marker explains is the operator's, even if it was set during the move.
        let suffix = format!(".to.{current_rate}");
        let saved_rate =
            markers.iter().find_map(|marker| marker[prefix.len()..].strip_suffix(&suffix));
        let operator_rate = saved_rate.unwrap_or(current_rate);

        let new_marker = rate.map(|rate| format!("{prefix}{operator_rate}.to.{rate}"));
        let is_up_to_date = match &new_marker {
            Some(marker) => markers == [marker.as_str()] && saved_rate.is_some(),
            None => markers.is_empty(),
        };
        if is_up_to_date {
            return;
        }

        for &marker in &markers {
            if new_marker.as_deref() != Some(marker) {
                self.alterations.push(Alteration::Unset(marker.to_owned()));
            }
        }
        if let Some(marker) = new_marker {
            self.alterations.push(Alteration::Set(marker, "true".to_owned()));
        }

        if operator_rate != NONE {
            let effect = if rate.is_some() {
                "is replaced until the moves end"
            } else if saved_rate.is_some() {
                "holds again"
            } else {
                "was set meanwhile, and stays"
            };
            self.remarks.push(format!("{name}={operator_rate} {effect}"));
        }
        self.alterations.push(match rate {
            Some(rate) => Alteration::Set(name, rate.to_string()),
            None if operator_rate == NONE => Alteration::Unset(name),
            None => Alteration::Set(name, operator_rate.to_owned()),
        });
    }
}
