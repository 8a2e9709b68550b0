//! Asks the other brokers for their default retention, records the responses, and passes the result
//! to the shards. [`RetentionSurvey`] has the rules.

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
use crate::config::{Inherited, Retention, RetentionSurvey, ServerConfig};
use crate::format::kraft::BrokerRegistration;
use crate::logger;
use crate::shard::Mailbox;
use crate::tasks;
use crate::units::BrokerId;
use crate::wire::cluster::DescribeBroker;
use crate::wire::error::ErrorCode;
use futures_util::future::join_all;

/// The first interval between rounds of the survey. A round follows each change of the brokers or
/// their settings. Other brokers may apply that change later than this one, so further rounds
/// follow at growing intervals.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
const INTERVAL_MAX: Duration = Duration::from_secs(300);
const INTERVAL_FACTOR: u32 = 4;

/// The longest interval while responses are missing.
const RETRY_INTERVAL_MAX: Duration = Duration::from_secs(15);

/// A problem that may pass by itself is logged only when it has lasted this long.
const GRACE: Duration = Duration::from_secs(3);

/// One broker's response.
struct BrokerRetention {
    retention: Retention,
    survey: Option<RetentionSurvey>,
    min_isr: Option<i32>,
}

/// The reason why a broker's retention is unknown.
#[derive(Debug, thiserror::Error)]
enum SurveyError {
    #[error(transparent)]
    NoResponse(#[from] single_call::CallError),
    #[error("this broker's principal needs DESCRIBE_CONFIGS on the cluster")]
    NotAuthorized,
    #[error("it answers {0}")]
    Refused(ErrorCode),
    #[error("its answer is incomplete")]
    Incomplete,
}

/// The state of the survey's task.
struct Surveyor<'a> {
    agent: &'a Agent,
    shared: &'a Shared,
    shards: &'a [Mailbox<ShardCommand>],
    survey: RetentionSurvey,
    /// The survey as it is stored in its file.
    stored: RetentionSurvey,
    /// The error of the last attempt to write the file.
    write_failure: Option<String>,
    /// The outcomes of the last round.
    responses: BTreeMap<BrokerId, Result<BrokerRetention, SurveyError>>,
    /// The warnings that are in the log and still apply.
    warned: BTreeSet<String>,
}

/// Runs for as long as the node is a member.
pub(super) async fn run(agent: &Agent, shared: &Shared, shards: &[Mailbox<ShardCommand>]) {
    let root = shared.log_dir().path().to_owned();
    let stored = tasks::spawn_blocking(move || file::read(&root)).await.expect("it doesn't panic");
    let mut surveyor = Surveyor {
        agent,
        shared,
        shards,
        survey: stored.clone(),
        stored,
        write_failure: None,
        responses: BTreeMap::new(),
        warned: BTreeSet::new(),
    };
    let mut images = agent.images.subscribe();
    let mut last_image: Option<Arc<Image>> = None;
    let mut next_round = Instant::now();
    let mut changed_at = Instant::now();
    let mut interval = INTERVAL_MIN;
    loop {
        let newest = images.borrow_and_update().clone();
        // An image from before this node's registration may lack brokers. The broker epoch is the
        // offset of that registration in the metadata log.
        let current =
            newest.filter(|published| agent.membership.broker_epoch() < published.end.to_wire());
        let Some(image) = current.map(|published| published.image) else {
            images.changed().await.expect("the agent has a sender");
            continue;
        };

        let has_new_brokers = surveyor.expect_responses(&image);
        if has_new_brokers || last_image.as_ref().is_none_or(|last| brokers_differ(last, &image)) {
            // Default retention pauses at the start, because the other brokers may have been
            // given a longer retention while this node was stopped.
            let is_starting = last_image.is_none();
            let is_paused = is_starting || surveyor.awaits_responses(&image);
            surveyor.publish(is_paused).await;
            next_round = Instant::now();
            changed_at = Instant::now();
            interval = INTERVAL_MIN;
        }

        if next_round <= Instant::now() {
            let is_settled = GRACE <= changed_at.elapsed();
            surveyor.run_round(&image, is_settled).await;
            let interval_max =
                if surveyor.has_succeeded() { INTERVAL_MAX } else { RETRY_INTERVAL_MAX };
            interval = interval.min(interval_max);
            next_round = Instant::now() + interval;
            interval *= INTERVAL_FACTOR;
        }
        last_image = Some(image);
        let _ = tokio::time::timeout_at(next_round, images.changed()).await;
    }
}

impl Surveyor<'_> {
    /// Adds the brokers that have got their first replicas to the survey. Returns whether any
    /// broker was added.
    fn expect_responses(&mut self, image: &Image) -> bool {
        let mut new_brokers = Vec::new();
        for broker in image.brokers() {
            let id = broker.id;
            if id != self.shared.node && !self.survey.has(id) && has_replicas(image, id) {
                new_brokers.push(id);
            }
        }
        for &id in &new_brokers {
            self.survey.expect(id);
        }
        // The survey has a limited size, and ignores further brokers when it is full.
        new_brokers.iter().any(|&id| self.survey.has(id))
    }

    /// Asks all brokers once. `is_settled` says that the last change is at least [`GRACE`] old.
    async fn run_round(&mut self, image: &Image, is_settled: bool) {
        self.ask_all(image).await;
        let is_paused = self.awaits_responses(image);
        self.publish(is_paused).await;
        self.warn(image, is_settled);
        if is_settled {
            self.agent.membership.overdue_responses.send_replace(self.awaited(image));
        }
    }

    /// Whether all running brokers have responded in the last round, and the file is written.
    fn has_succeeded(&self) -> bool {
        self.write_failure.is_none() && self.responses.values().all(Result::is_ok)
    }

    fn awaits_responses(&self, image: &Image) -> bool {
        !self.awaited(image).is_empty()
    }

    async fn ask_all(&mut self, image: &Image) {
        let shared = self.shared;
        let running =
            image.brokers().filter(|broker| broker.id != shared.node && !broker.is_fenced);
        let asking = running.map(|broker| async move { (broker.id, ask(shared, broker).await) });
        self.responses = join_all(asking).await.into_iter().collect();
        for (id, response) in &self.responses {
            if let Ok(BrokerRetention { retention, survey, .. }) = response {
                self.survey.add(*id, retention, survey.as_ref());
            }
        }
    }

    /// The registered brokers whose retention is still unknown.
    fn awaited(&self, image: &Image) -> Vec<BrokerId> {
        self.survey.awaited(self.shared.node, |id| image.broker(id).is_some())
    }

    /// Passes the survey's result to the shards, and then writes the file. A full disk must not
    /// keep retention from freeing space, so the shards do not wait for the file. With `is_paused`,
    /// default retention deletes nothing.
    async fn publish(&mut self, is_paused: bool) {
        let inherited = Inherited { kept: self.survey.kept(), is_paused };
        let membership = &self.agent.membership;
        membership.retention_survey.send_replace(Some(self.survey.clone()));
        let previous = membership.inherited.send_replace(inherited.clone());
        if previous != inherited {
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
            match written.expect("it doesn't panic") {
                Ok(()) => {
                    self.write_failure = None;
                    self.stored = self.survey.clone();
                }
                Err(error) => self.write_failure = Some(error.to_string()),
            }
        }
    }

    /// Logs each problem once for as long as it applies. Problems that may pass by themselves are
    /// looked for only if `is_settled`.
    fn warn(&mut self, image: &Image, is_settled: bool) {
        let (cluster_wide, per_broker) = image.settings().of_brokers(self.shared.node);
        let inherited = self.agent.membership.inherited.borrow().clone();
        let config = self.shared.config.inheriting(&inherited).changed(&cluster_wide, &per_broker);

        let mut warnings = BTreeSet::new();
        // A *kept* value is an earlier retention setting that applies in place of a default. The
        // values that this broker has kept from its own past get no warning here.
        let own_kept = self.shared.config.kept_retention();
        for kept in config.kept_retention().iter().filter(|kept| !own_kept.contains(kept)) {
            warnings.insert(format!(
                "this broker's default retention would delete records that other brokers keep or \
                 have kept. Until the setting is given explicitly, this value applies: {kept}"
            ));
        }
        if is_settled {
            warnings.extend(self.unknown_retention_warnings(image, &config));
            warnings.extend(self.min_isr_warnings(&config));
        }
        if let Some(error) = &self.write_failure {
            warnings.insert(format!("other brokers' retention is not recorded: {error}"));
        }

        for warning in warnings.difference(&self.warned) {
            logger::warn!("{warning}");
        }
        if is_settled {
            self.warned.clear();
        }
        self.warned.append(&mut warnings);
    }

    /// One warning for each broker whose missing response keeps default retention paused.
    fn unknown_retention_warnings(&self, image: &Image, config: &ServerConfig) -> Vec<String> {
        let mut warnings = Vec::new();
        let unset = config.unset_retention().join(", ");
        if unset.is_empty() {
            return warnings;
        }
        for id in self.awaited(image) {
            let reason = match self.responses.get(&id) {
                Some(Err(error)) => error.to_string(),
                Some(Ok(_)) | None => "it is not running".to_owned(),
            };
            warnings.push(format!(
                "the retention of broker {id} is unknown ({reason}). Until it answers, or these \
                 settings are given explicitly, their defaults delete nothing: {unset}"
            ));
        }
        warnings
    }

    /// One warning for each broker that has another `min.insync.replicas` than this one.
    fn min_isr_warnings(&self, config: &ServerConfig) -> Vec<String> {
        let mut warnings = Vec::new();
        let ours =
            config.value(RetentionSurvey::MIN_ISR).and_then(|value| value.parse::<i32>().ok());
        let Some(ours) = ours else { return warnings };
        for (id, response) in &self.responses {
            if let Ok(response) = response
                && let Some(theirs) = response.min_isr
                && theirs != ours
            {
                warnings.push(format!(
                    "min.insync.replicas is {ours} here and {theirs} on broker {id}, so the \
                     promise of acks=all depends on the leader; give all brokers the same value"
                ));
            }
        }
        warnings
    }
}

fn has_replicas(image: &Image, broker: BrokerId) -> bool {
    let mut partitions = image.topics().flat_map(|topic| &topic.registrations);
    partitions.any(|partition| partition.replicas().contains(&broker))
}

/// Whether the brokers' registrations or their settings differ between two images.
fn brokers_differ(old: &Image, new: &Image) -> bool {
    if !old.brokers().eq(new.brokers()) {
        return true;
    }
    if Arc::ptr_eq(old.settings(), new.settings()) {
        return false;
    }
    new.brokers()
        .any(|broker| old.settings().of_brokers(broker.id) != new.settings().of_brokers(broker.id))
}

async fn ask(shared: &Shared, broker: &BrokerRegistration) -> Result<BrokerRetention, SurveyError> {
    let names: Vec<_> = RetentionSurvey::names().collect();
    let request = DescribeBroker { broker: broker.id, names: &names };
    let settings = match single_call::call(shared, broker, &request).await? {
        Ok(settings) => settings,
        Err(ErrorCode::ClusterAuthorizationFailed) => return Err(SurveyError::NotAuthorized),
        Err(code) => return Err(SurveyError::Refused(code)),
    };

    let find = |name: &str| settings.iter().find(|setting| setting.name.as_str() == name);
    let retention = Retention::of_broker(|name| find(name)?.own_value.as_deref());
    let survey = match find(RetentionSurvey::NAME) {
        Some(setting) => {
            let json = setting.value.as_deref().unwrap_or_default();
            Some(serde_json::from_str(json).map_err(|_| SurveyError::Incomplete)?)
        }
        None => None,
    };
    let min_isr = find(RetentionSurvey::MIN_ISR).and_then(|setting| setting.value.as_deref());
    let min_isr = min_isr.and_then(|value| value.parse().ok());
    Ok(BrokerRetention { retention, survey, min_isr })
}
