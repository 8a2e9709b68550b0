//! The observer of the metadata log, with the images that it makes, against a model of the quorum.

mod quorum;

use std::collections::BTreeMap;
use std::sync::Arc;

use quorum::{ADDRESSES, Entry, Quorum, Topics, topic_id};
use uringlog::broker::cluster::observer::{Applier, ObserverError, Published};
use uringlog::format::kraft::MetadataRecord;
use uringlog::replica::observer::{
    Action, Fault, FetchTarget, Observer, ObserverResponse, Request, Settings,
};
use uringlog::units::{LeaderEpoch, Offset};

use crate::random::Random;

const SETTINGS: Settings = Settings { backoff_ms: 20, fetch_timeout_ms: 2_000 };

/// A node that checks everything it is told to do against the quorum.
struct Node {
    observer: Observer,
    applier: Applier,
    published: Option<Published>,
    now_ms: u64,
    troubles: Vec<String>,
    fault: Option<Fault>,
    counts: BTreeMap<&'static str, u64>,
}

impl Node {
    fn new() -> Node {
        Node {
            observer: Observer::new(SETTINGS),
            applier: Applier::default(),
            published: None,
            now_ms: 0,
            troubles: Vec::new(),
            fault: None,
            counts: BTreeMap::new(),
        }
    }

    /// Starts on a directory that has this log.
    fn resumed(log: &[Entry]) -> Node {
        let (last, earlier) = log.split_last().expect("not empty");
        let mut applier = Applier::default();
        earlier.iter().for_each(|entry| applier.apply(&entry.batch()).expect("a valid log"));
        let observer = Observer::resume(SETTINGS, applier.end(), *last.batch().header());
        Node { observer, applier, ..Node::new() }
    }

    fn request(&mut self) -> Request {
        self.now_ms = self.now_ms.max(self.observer.not_before_ms());
        self.observer.request(&ADDRESSES.map(str::to_owned), self.now_ms)
    }

    fn take(&mut self, quorum: &Quorum, number: u64, response: ObserverResponse) {
        let said = match response {
            ObserverResponse::Records { high_watermark, .. } => high_watermark,
            _ => None,
        };
        for action in self.observer.answered(number, response, self.now_ms) {
            let kind = self.carry_out(quorum, action, said);
            *self.counts.entry(kind).or_default() += 1;
        }
    }

    fn carry_out(&mut self, quorum: &Quorum, action: Action, said: Option<Offset>) -> &'static str {
        let committed = &quorum.leader.log[..quorum.leader.committed];
        match action {
            Action::Discard => {
                assert!(self.published.is_none(), "a published image is taken back");
                self.applier = Applier::default();
                "discard"
            }
            Action::Load(id, snapshot) => {
                let older = std::mem::take(&mut self.applier);
                self.applier = older.replaced_by(id, snapshot).expect("a valid snapshot");
                "load"
            }
            Action::Apply(batch) => {
                let entry = committed.get(batch.header().base_offset as usize);
                assert!(
                    entry.is_some_and(|entry| entry.bytes == batch.as_bytes()),
                    "not committed"
                );
                self.applier.apply(&batch).expect("it follows the one before");
                "apply"
            }
            Action::Publish => {
                let end = self.applier.end();
                assert_eq!(Some(end.offset), said, "published away from the high watermark");
                let entry = &committed[end.offset.0 as usize - 1];
                let before = self.end();
                self.published = self.applier.publish();
                assert_eq!((end, self.topics()), (entry.end, entry.topics.clone()));
                assert!(before <= self.end(), "the image goes back");
                "publish"
            }
            Action::Report(trouble) => {
                self.troubles.push(trouble.to_string());
                "report"
            }
            Action::Stop(fault) => {
                self.fault = Some(fault);
                "stop"
            }
        }
    }

    fn step(&mut self, quorum: &Quorum) -> Request {
        let request = self.request();
        self.take(quorum, request.number, quorum.respond(&request, 3));
        request
    }

    /// Until the leader's high watermark is published.
    fn catch_up(&mut self, quorum: &Quorum) {
        for _ in 0..500 {
            let before = self.count("publish");
            self.step(quorum);
            let end = Some(self.applier.end().offset);
            if before < self.count("publish") && end == quorum.leader.high_watermark() {
                return;
            }
        }
        panic!("it does not catch up: {:?}", self.observer);
    }

    fn count(&self, kind: &str) -> u64 {
        self.counts.get(kind).copied().unwrap_or(0)
    }

    fn end(&self) -> Option<Offset> {
        self.published.as_ref().map(|snapshot| snapshot.end)
    }

    fn topics(&self) -> Topics {
        let image = &self.published.as_ref().expect("it has been published").image;
        image.topics().map(|topic| topic.name.as_str().parse().expect("a number")).collect()
    }
}

/// A cluster with so many committed topics, and a node that has them.
fn following(topics: u64) -> (Quorum, Node) {
    let mut quorum = Quorum::new(1);
    let mut node = Node::new();
    (0..topics).for_each(|_| _ = quorum.create_topic());
    quorum.commit_all();
    node.catch_up(&quorum);
    (quorum, node)
}

fn spoil(response: &mut ObserverResponse, random: &mut Random) {
    let bytes = match response {
        ObserverResponse::Records { records, .. } => records,
        ObserverResponse::Piece(piece) => &mut piece.bytes,
        _ => return,
    };
    let at = random.size_below(bytes.len() + 1);
    match bytes.last_mut() {
        // No checksum covers the first bytes of a batch.
        Some(last) if random.one_in(2) => *last ^= 1,
        _ => bytes.truncate(at),
    }
}

fn change(quorum: &mut Quorum, random: &mut Random) {
    let length = quorum.leader.log.len();
    match random.below(40) {
        0..20 => quorum.append_any(random),
        20..32 => quorum.commit(1 + random.size_below(length).max(length.saturating_sub(3))),
        32..34 => quorum.elect(random.size_below(length + 1)),
        34..38 => quorum.deposed = None,
        _ => quorum.delete_log(),
    }
}

/// The log of a leader, with its tail, or that of another cluster with the same offsets and epochs.
fn restarted(quorum: &Quorum, random: &mut Random) -> Node {
    let mut foreign = Quorum::new(2);
    (0..random.below(20)).for_each(|_| foreign.append_any(random));
    let deposed = quorum.deposed.as_ref().unwrap_or(&quorum.leader);
    let log = &random.of(&[&quorum.leader, deposed, &foreign.leader]).log;
    Node::resumed(&log[..log.len() - random.size_below(log.len().min(4))])
}

fn history(seed: u64, counts: &mut BTreeMap<&'static str, u64>) {
    let mut random = Random::new(seed);
    let mut quorum = Quorum::new(1);
    let mut node = Node::new();
    let mut late = Vec::new();
    for _ in 0..150 {
        (0..random.below(3)).for_each(|_| change(&mut quorum, &mut random));
        if random.one_in(50) {
            node = Node { counts: node.counts, ..restarted(&quorum, &mut random) };
            late.clear();
        }
        let request = node.request();
        let mut response = quorum.respond(&request, 1 + random.size_below(4));
        if let Some((number, response)) = late.pop_if(|_| random.one_in(3)) {
            assert!(node.observer.answered(number, response, 0).is_empty(), "a late one counts");
        }
        late.extend(random.one_in(4).then(|| (request.number, response.clone())));
        match random.below(12) {
            0 => response = ObserverResponse::Failed,
            1 => spoil(&mut response, &mut random),
            2 => (0..8).for_each(|_| change(&mut quorum, &mut random)),
            _ => {}
        }
        node.take(&quorum, request.number, response.clone());
        assert!(node.observer.answered(request.number, response, 0).is_empty(), "taken twice");
        assert_eq!(node.fault, None, "seed {seed}");
    }
    quorum.deposed = None;
    quorum.commit_all();
    node.catch_up(&quorum);
    node.counts.iter().for_each(|(kind, count)| *counts.entry(*kind).or_default() += count);
}

#[test]
fn every_image_is_a_committed_one_whatever_happens() {
    let mut counts = BTreeMap::new();
    (0..60).for_each(|seed| history(seed, &mut counts));
    for kind in ["discard", "load", "apply", "publish", "report"] {
        assert!(Some(&20) < counts.get(kind), "too few histories come to {kind}: {counts:?}");
    }
}

#[test]
fn a_tail_that_the_next_leader_lacks_leaves_no_trace() {
    let (mut quorum, mut node) = following(1);
    quorum.create_topic();
    node.step(&quorum);
    assert!(
        matches!(node.step(&quorum).wanted, FetchTarget::Log { from, .. } if from.offset.0 == 3)
    );
    quorum.elect(0);
    quorum.deposed = None;
    let kept = quorum.create_topic();
    quorum.commit_all();
    node.catch_up(&quorum);
    assert_eq!(node.topics(), Topics::from([1, kept]));
}

#[test]
fn nothing_is_published_before_the_high_watermark() {
    let (_, node) = following(20);
    assert_eq!((node.count("publish"), node.topics().len()), (1, 20));
}

#[test]
fn a_node_whose_log_always_has_an_uncommitted_record_is_up_to_date() {
    let (mut quorum, mut node) = following(0);
    for _ in 0..3 {
        quorum.commit_all();
        quorum.append(&MetadataRecord::NoOp);
        node.step(&quorum);
        assert_eq!(node.end(), quorum.leader.high_watermark());
    }
}

/// A leader holds a Fetch back unless it has records or a higher watermark than the request's.
#[test]
fn a_commit_is_heard_of_without_waiting_for_the_next_record() {
    let (mut quorum, mut node) = following(0);
    quorum.create_topic();
    node.step(&quorum);
    let request = node.request();
    quorum.commit_all();
    let FetchTarget::Log { high_watermark: Some(sent), .. } = request.wanted else {
        panic!("the leader would answer every such Fetch at once: {request:?}");
    };
    assert!(Some(sent) < quorum.leader.high_watermark(), "the leader would hold it back");
    node.take(&quorum, request.number, quorum.respond(&request, 1));
    assert_eq!(node.topics(), Topics::from([1]));
}

#[test]
fn a_snapshot_replaces_the_image_and_leaves_unchanged_topics_alone() {
    let (mut quorum, mut node) = following(2);
    let before = node.published.clone().expect("it has caught up").image;
    quorum.append(&MetadataRecord::RemoveTopic { topic_id: topic_id(1) });
    quorum.create_topic();
    quorum.commit_all();
    quorum.delete_log();
    node.catch_up(&quorum);
    assert_eq!((node.count("load"), node.topics()), (1, Topics::from([2, 3])));
    let after = node.published.expect("it has caught up").image;
    assert!(Arc::ptr_eq(before.topic("2").expect("there"), after.topic("2").expect("there")));
    assert!(before.version < after.version);
}

#[test]
fn a_snapshot_that_is_cut_anywhere_is_said_and_begun_anew() {
    let (mut quorum, _) = following(3);
    quorum.delete_log();
    for length in 0.. {
        let mut node = Node::new();
        (0..2).for_each(|_| _ = node.step(&quorum));
        let request = node.request();
        let ObserverResponse::Piece(mut piece) = quorum.respond(&request, 100) else {
            panic!("{request:?}")
        };
        if piece.bytes.len() == length {
            break;
        }
        piece.bytes.truncate(length);
        piece.size = length as u64;
        node.take(&quorum, request.number, ObserverResponse::Piece(piece));
        assert!(node.troubles.concat().contains("cut short"), "{:?}", node.troubles);
        assert!(matches!(node.step(&quorum).wanted, FetchTarget::Log { .. }));
        node.catch_up(&quorum);
        assert_eq!((node.count("load"), node.topics().len()), (1, 3));
    }
}

#[test]
fn a_transaction_counts_whole_or_not_at_all() {
    let (mut quorum, mut node) = following(0);
    for (last, expected) in [(MetadataRecord::Abort, 0), (MetadataRecord::End, 5)] {
        quorum.append(&MetadataRecord::Begin);
        (0..5).for_each(|_| _ = quorum.create_topic());
        quorum.commit_all();
        node.catch_up(&quorum);
        assert!(node.topics().is_empty() && node.applier.state().is_none());
        quorum.append(&last);
        quorum.commit_all();
        node.catch_up(&quorum);
        assert_eq!(node.topics().len(), expected);
    }
}

#[test]
fn a_record_that_says_nothing_moves_the_end_and_copies_no_image() {
    let (mut quorum, mut node) = following(1);
    let before = node.published.clone().expect("it has caught up");
    quorum.append(&MetadataRecord::NoOp);
    quorum.commit_all();
    node.catch_up(&quorum);
    let after = node.published.expect("it has caught up");
    assert!(Arc::ptr_eq(&before.image, &after.image));
    assert_eq!(after.end, before.end + 1);
}

#[test]
fn a_start_fetches_one_batch_of_its_own_log_and_all_of_another() {
    let (quorum, _) = following(9);
    let mut node = Node::resumed(&quorum.leader.log);
    node.catch_up(&quorum);
    assert_eq!((node.count("apply"), node.count("discard")), (1, 0));
    let mut foreign = Quorum::new(2);
    (0..9).for_each(|_| foreign.append(&MetadataRecord::NoOp));
    let mut node = Node::resumed(&foreign.leader.log);
    node.catch_up(&quorum);
    assert_eq!((node.count("apply"), node.count("discard"), node.topics().len()), (10, 1, 9));
}

#[test]
fn controllers_that_have_lost_committed_records_are_a_fault() {
    let (_, mut node) = following(5);
    node.step(&Quorum::new(2));
    assert_eq!(node.fault, Some(Fault::Diverged(node.applier.end())));
}

#[test]
fn only_a_lasting_leader_of_an_old_epoch_is_a_new_log() {
    for (names_itself, timeouts, is_fault) in
        [(true, 3, false), (false, 20, false), (true, 20, true)]
    {
        let (quorum, mut node) = following(5);
        let until_ms = node.now_ms + timeouts * SETTINGS.fetch_timeout_ms;
        while node.now_ms < until_ms {
            let Request { number, address, .. } = node.request();
            let leader = Some(if names_itself { address } else { "elsewhere".to_owned() });
            node.take(
                &quorum,
                number,
                ObserverResponse::NotLeader { epoch: LeaderEpoch(0), leader },
            );
        }
        assert_eq!(node.fault.is_some(), is_fault, "{names_itself}, {timeouts}");
    }
}

#[test]
fn a_leader_that_has_failed_is_left_alone_while_the_others_elect() {
    let (quorum, mut node) = following(0);
    let request = node.request();
    node.take(&quorum, request.number, ObserverResponse::Failed);
    let mut asked = 0;
    while node.step(&quorum).address != request.address {
        asked += 1;
        assert!(asked < 20, "it hardly pauses, or never comes back");
    }
    assert!(SETTINGS.fetch_timeout_ms <= node.now_ms);
}

#[test]
fn an_epoch_that_no_leader_has_is_forgotten() {
    for wrong in [2, 1 << 20, i32::MAX].map(LeaderEpoch) {
        let (mut quorum, mut node) = following(1);
        let Request { number, address, .. } = node.request();
        node.take(
            &quorum,
            number,
            ObserverResponse::NotLeader { epoch: wrong, leader: Some(address) },
        );
        quorum.create_topic();
        quorum.commit_all();
        node.catch_up(&quorum);
        assert_eq!((node.topics().len(), node.count("discard"), node.fault), (2, 0, None));
    }
}

#[test]
fn an_epoch_whose_leader_has_served_is_never_forgotten() {
    let (mut quorum, mut node) = following(1);
    quorum.elect(0);
    let former = quorum.deposed.take().expect("it has just lost").epoch;
    // Nothing of the new epoch is committed, so what is applied does not rule out the former.
    (0..3).for_each(|_| _ = node.step(&quorum));
    node.now_ms += 60_000;
    let Request { number, address, .. } = node.request();
    node.take(
        &quorum,
        number,
        ObserverResponse::NotLeader { epoch: former, leader: Some(address) },
    );
    assert_eq!((node.applier.end().epoch, node.request().epoch), (former, quorum.leader.epoch));
}

#[test]
fn a_record_that_is_unknown_or_contradicts_is_named() {
    let refusal = |value: &[u8]| {
        let (mut quorum, mut node) = following(0);
        node.applier.apply(&quorum.append_value(value).batch()).expect_err("it is refused")
    };
    let unknown = refusal(&[1, 99, 0, 0]);
    assert!(matches!(unknown, ObserverError::Unreadable { offset: 1, .. }), "{unknown}");
    assert!(unknown.is_permanent() && unknown.to_string().contains("type 99"), "{unknown}");
    let wrong = refusal(&MetadataRecord::RemoveTopic { topic_id: topic_id(7) }.encode());
    assert!(wrong.is_permanent() && wrong.to_string().contains("no earlier record"), "{wrong}");
}
