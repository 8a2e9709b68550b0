//! The brokers' rates. Beside each rate that a move has set stands a setting such as
//! `reassignment.leader.rate.from.none.to.1000000`, which records the rate before and the move's.
//! The numbers are in its name because brokers hide the value of an unknown setting.

use crate::cli::{output, propagation};
use crate::client::{Alteration, Client, ClientError, Resource, Setting};
use crate::config::THROTTLE_RECORD;

const NONE: &str = "none";

/// Sets a move's rate on a broker, or with `None` puts the operator's back. Says whether that has
/// changed anything.
pub async fn set(client: &Client, id: i32, rate: Option<u64>) -> Result<bool, ClientError> {
    let broker = Resource::Broker(Some(id));
    let change = Change::of(&client.settings(&broker).await?, rate);
    if change.alterations.is_empty() {
        return Ok(false);
    }
    client.alter_settings(&broker, &change.alterations, false).await?;
    change.remarks.iter().for_each(|it| output::say(&format!("{broker}: {it}")));
    propagation::wait(async || {
        Ok(Change::of(&client.settings(&broker).await?, rate).alterations.is_empty())
    })
    .await;
    Ok(true)
}

#[derive(Default)]
struct Change {
    alterations: Vec<Alteration>,
    /// Sentences about the operator's own rates.
    remarks: Vec<String>,
}

impl Change {
    fn of(settings: &[Setting], rate: Option<u64>) -> Change {
        let own = Vec::from_iter(settings.iter().filter(|it| it.source == "DYNAMIC_BROKER_CONFIG"));
        let mut change = Change::default();
        ["leader", "follower"].into_iter().for_each(|side| change.add(&own, side, rate));
        change
    }

    fn add(&mut self, settings: &[&Setting], side: &str, rate: Option<u64>) {
        let name = format!("{side}.replication.throttled.rate");
        let prefix = format!("{THROTTLE_RECORD}{side}.rate.from.");
        let now = settings.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref());
        let now = now.unwrap_or(NONE);
        let records = settings.iter().map(|it| &it.name).filter(|it| it.starts_with(&prefix));
        let records = Vec::from_iter(records);
        // A rate that no record explains is the operator's, even if it was set during the move.
        let suffix = format!(".to.{now}");
        let saved = records.iter().find_map(|it| it[prefix.len()..].strip_suffix(&suffix));
        let own = saved.unwrap_or(now);
        let record = rate.map(|rate| format!("{prefix}{own}.to.{rate}"));
        if records.iter().copied().eq(&record) && (saved.is_some() || record.is_none()) {
            return;
        }
        let stale = records.iter().filter(|it| Some(**it) != record.as_ref());
        self.alterations.extend(stale.map(|it| Alteration::Unset(it.to_string())));
        self.alterations.extend(record.map(|it| Alteration::Set(it, "true".to_owned())));
        if own != NONE {
            self.remarks.push(match (rate, saved) {
                (Some(_), _) => format!("{name}={own} is replaced until the moves end"),
                (None, Some(_)) => format!("{name}={own} holds again"),
                (None, None) => format!("{name}={own} was set meanwhile, and stays"),
            });
        }
        self.alterations.push(match (rate, own) {
            (Some(rate), _) => Alteration::Set(name, rate.to_string()),
            (None, NONE) => Alteration::Unset(name),
            (None, own) => Alteration::Set(name, own.to_owned()),
        });
    }
}
