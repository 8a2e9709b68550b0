//! Asks the other brokers for their retention, records the responses, and has the shards follow
//! them. [`RetentionSurvey`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use crate::broker::cluster::agent::Agent;
use crate::broker::cluster::single_call;
use crate::broker::control::apply;
use crate::broker::files::retention_survey as file;
use crate::broker::metadata::image::Image;
use crate::broker::state::Shared;
use crate::broker::state::commands::ShardCommand;
use crate::config::{Inherited, Retention, RetentionSurvey};
use crate::format::kraft::BrokerRegistration;
use crate::logger;
use crate::shard::Mailbox;
use crate::tasks;
use crate::units::BrokerId;
use crate::wire::cluster::DescribeBroker;
use crate::wire::error::ErrorCode;
use futures_util::future::join_all;

/// A round follows each change of the brokers or their settings. Other brokers may apply that
/// change later than this one, so further rounds follow at growing intervals.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(300);
const INTERVAL_FACTOR: u32 = 4;

/// The longest interval while answers are missing.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(15);

/// A finding that may pass by itself is logged only when it has lasted so long.
const GRACE: Duration = Duration::from_secs(3);

/// One broker's response.
struct BrokerRetention {
    retention: Retention,
    survey: Option<RetentionSurvey>,
    min_isr: Option<i32>,
}

struct Surveyor<'a> {
    agent: &'a Agent,
    shared: &'a Shared,
    shards: &'a [Mailbox<ShardCommand>],
    survey: RetentionSurvey,
    /// The content of the file.
    stored: RetentionSurvey,
    write_failure: Option<String>,
    /// The outcomes of the last round.
    responses: BTreeMap<BrokerId, Result<BrokerRetention, String>>,
    /// The warnings that are in the log and still apply.
    warned: BTreeSet<String>,
}

/// Runs for as long as the node is a member.
pub(super) async fn run(agent: &Agent, shared: &Shared, shards: &[Mailbox<ShardCommand>]) {
    let root = shared.log_dir().path().to_owned();
    let stored = tasks::spawn_blocking(move || file::read(&root)).await.expect("it doesn't panic");
    let survey = stored.clone();
    let responses = BTreeMap::new();
    let warned = BTreeSet::new();
    let mut surveyor =
        Surveyor { agent, shared, shards, survey, stored, write_failure: None, responses, warned };
    let mut images = agent.images.subscribe();
    let mut last = None::<Arc<Image>>;
    let mut due = Instant::now();
    let mut changed_at = Instant::now();
    let mut interval = INTERVAL_MIN;
    loop {
        let newest = images.borrow_and_update().clone();
        // An image from before the registration may lack brokers.
        let current = newest.filter(|it| agent.membership.broker_epoch() < it.end.to_wire());
        let Some(image) = current.map(|it| it.image) else {
            images.changed().await.expect("the agent has a sender");
            continue;
        };
        let has_news = surveyor.expect_responses(&image);
        if has_news || last.as_ref().is_none_or(|it| differ(it, &image)) {
            // The others may have been given a longer retention while this node was stopped.
            surveyor.publish(&image, last.is_none()).await;
            due = Instant::now();
            changed_at = Instant::now();
            interval = INTERVAL_MIN;
        }
        if due <= Instant::now() {
            let is_settled = GRACE <= changed_at.elapsed();
            surveyor.ask_all(&image).await;
            surveyor.publish(&image, false).await;
            surveyor.warn(&image, is_settled);
            if is_settled {
                agent.membership.overdue_responses.send_replace(surveyor.awaited(&image));
            }
            let is_complete =
                surveyor.write_failure.is_none() && surveyor.responses.values().all(Result::is_ok);
            interval = interval.min(if is_complete { INTERVAL_MAX } else { RETRY_INTERVAL_MAX });
            due = Instant::now() + interval;
            interval = interval * INTERVAL_FACTOR;
        }
        last = Some(image);
        let _ = tokio::time::timeout_at(due, images.changed()).await;
    }
}

impl Surveyor<'_> {
    /// Notes the brokers that have got their first replicas; says whether there are any.
    fn expect_responses(&mut self, image: &Image) -> bool {
        let has_replicas = |id: &BrokerId| {
            image.topics().flat_map(|it| &it.registrations).any(|it| it.replicas().contains(id))
        };
        let others = image.brokers().map(|it| it.id).filter(|it| *it != self.shared.node);
        let new = Vec::from_iter(others.filter(|it| !self.survey.has(*it)).filter(has_replicas));
        new.iter().for_each(|it| self.survey.expect(*it));
        new.iter().any(|it| self.survey.has(*it))
    }

    async fn ask_all(&mut self, image: &Image) {
        let shared = self.shared;
        let running = image.brokers().filter(|it| it.id != shared.node && !it.is_fenced);
        let asking = running.map(|it| async move { (it.id, ask(shared, it).await) });
        self.responses = join_all(asking).await.into_iter().collect();
        for (id, response) in &self.responses {
            if let Ok(BrokerRetention { retention, survey, .. }) = response {
                self.survey.add(*id, retention, survey.as_ref());
            }
        }
    }

    fn awaited(&self, image: &Image) -> Vec<BrokerId> {
        self.survey.awaited(self.shared.node, |it| image.broker(it).is_some())
    }

    /// Tells the shards, and writes the file. A full disk must not keep retention from freeing it,
    /// so the shards don't wait for the file.
    async fn publish(&mut self, image: &Image, is_starting: bool) {
        let is_paused = is_starting || !self.awaited(image).is_empty();
        let inherited = Inherited { kept: self.survey.kept(), is_paused };
        let membership = &self.agent.membership;
        membership.retention_survey.send_replace(Some(self.survey.clone()));
        if membership.inherited.send_replace(inherited.clone()) != inherited {
            for shard in self.shards {
                let command = ShardCommand::Look(Box::new(apply::follow_inherited));
                // A shard that has stopped deletes nothing.
                let _ = shard.send(command).await;
            }
        }
        if self.stored != self.survey {
            let root = self.shared.log_dir().path().to_owned();
            let survey = self.survey.clone();
            let written = tasks::spawn_blocking(move || file::write(&root, &survey)).await;
            self.write_failure = written.expect("it doesn't panic").err().map(|it| it.to_string());
            if self.write_failure.is_none() {
                self.stored = self.survey.clone();
            }
        }
    }

    /// Logs each finding once for as long as it applies.
    fn warn(&mut self, image: &Image, is_settled: bool) {
        let (all, own) = image.settings().of_brokers(self.shared.node);
        let inherited = self.agent.membership.inherited.borrow().clone();
        let config = self.shared.config.inheriting(&inherited).changed(&all, &own);
        let mut lines = BTreeSet::new();
        let restored = self.shared.config.kept_retention();
        for kept in config.kept_retention().iter().filter(|it| !restored.contains(it)) {
            lines.insert(format!(
                "this broker's default retention would delete records that other brokers keep or \
                 have kept. Until the setting is given explicitly, this value applies: {kept}"
            ));
        }
        let unset = config.unset_retention().join(", ");
        for id in self.awaited(image).into_iter().filter(|_| is_settled && !unset.is_empty()) {
            let failure = self.responses.get(&id).and_then(|it| it.as_ref().err());
            lines.insert(format!(
                "the retention of broker {id} is unknown ({}). Until it answers, or these settings \
                 are given explicitly, their defaults delete nothing: {unset}",
                failure.map_or("it is not running", String::as_str)
            ));
        }
        let ours = config.value(RetentionSurvey::MIN_ISR).and_then(|it| it.parse::<i32>().ok());
        for (id, response) in self.responses.iter().filter(|_| is_settled) {
            let theirs = response.as_ref().ok().and_then(|it| it.min_isr);
            if let Some((ours, theirs)) = ours.zip(theirs).filter(|it| it.0 != it.1) {
                lines.insert(format!(
                    "min.insync.replicas is {ours} here and {theirs} on broker {id}, so the \
                     promise of acks=all depends on the leader; give all brokers the same value"
                ));
            }
        }
        let failure = self.write_failure.iter();
        lines.extend(failure.map(|it| format!("other brokers' retention is not recorded: {it}")));
        for line in lines.difference(&self.warned) {
            logger::warn!("{line}");
        }
        if is_settled {
            self.warned.clear();
        }
        self.warned.append(&mut lines);
    }
}

fn differ(old: &Image, new: &Image) -> bool {
    let has_new_settings = |id| old.settings().of_brokers(id) != new.settings().of_brokers(id);
    !old.brokers().eq(new.brokers())
        || (!Arc::ptr_eq(old.settings(), new.settings())
            && new.brokers().map(|it| it.id).any(has_new_settings))
}

async fn ask(shared: &Shared, broker: &BrokerRegistration) -> Result<BrokerRetention, String> {
    let names = Vec::from_iter(RetentionSurvey::names());
    let request = DescribeBroker { broker: broker.id, names: &names };
    let settings =
        single_call::call(shared, broker, &request).await?.map_err(|code| match code {
            ErrorCode::ClusterAuthorizationFailed => {
                "this broker's principal needs DESCRIBE_CONFIGS on the cluster".to_owned()
            }
            _ => format!("it answers {code}"),
        })?;
    let find = |name: &str| settings.iter().find(|it| it.name.as_str() == name);
    let survey = find(RetentionSurvey::NAME).map(|it| it.value.as_deref().unwrap_or_default());
    let survey = survey.map(serde_json::from_str::<RetentionSurvey>).transpose();
    Ok(BrokerRetention {
        retention: Retention::of_broker(|name| find(name)?.own_value.as_deref()),
        survey: survey.map_err(|_| "its answer is incomplete")?,
        min_isr: find(RetentionSurvey::MIN_ISR).and_then(|it| it.value.as_deref()?.parse().ok()),
    })
}
