//! `uringlog transaction`, and what `topic describe` says of transactions.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::messages::{
    EndTxnRequest, FindCoordinatorRequest, InitProducerIdRequest, ProduceRequest, RequestHeader,
    ResponseHeader, TopicName, TransactionalId,
};
use kafka_protocol::protocol::{Decodable, Encodable, HeaderVersion, Request, StrBytes};
use serde_json::{Value, json};
use uringlog::format::batch::Codec;
use uringlog::format::record::{BatchBuilder, NewRecord};
use uringlog::units::{ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::serving::{PROGRAM, Serving, said};
use crate::terminal::check_fits;

/// From this version of Produce on, a batch adds its partition to the transaction.
const ADDING: i16 = 12;
const INVALID_PRODUCER_EPOCH: i16 = 47;
const PRODUCER_FENCED: i16 = 90;
/// The coordinator is not there yet, or busy with the transaction before.
const AGAIN: [i16; 5] = [14, 15, 16, 19, 51];
const PATIENCE: Duration = Duration::from_secs(60);

/// A transactional producer to topic `t`, by raw requests.
struct Producer<'a> {
    server: &'a Serving,
    name: TransactionalId,
    id: i64,
    epoch: i16,
}

impl<'a> Producer<'a> {
    fn new(server: &'a Serving, name: &str) -> Producer<'a> {
        let name = TransactionalId(StrBytes::from_string(name.to_owned()));
        let mut producer = Producer { server, name, id: -1, epoch: -1 };
        let find = FindCoordinatorRequest::default().with_key_type(1);
        producer.call(&find.with_key(producer.name.0.clone()), 3, |response| response.error_code);
        assert_eq!(producer.init(), 0);
        producer
    }

    fn init(&mut self) -> i16 {
        let request = InitProducerIdRequest::default()
            .with_transactional_id(Some(self.name.clone()))
            .with_transaction_timeout_ms(600_000)
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch);
        let (code, response) = self.call(&request, 5, |response| response.error_code);
        self.id = response.producer_id.0;
        self.epoch = response.producer_epoch;
        code
    }

    /// One record of the year 2001.
    fn send(&self, partition: i32, sequence: i32, version: i16) -> i16 {
        let id = ProducerId(self.id);
        let epoch = ProducerEpoch(self.epoch);
        let batch = BatchBuilder::new(Codec::None).with_producer(id, epoch, Sequence(sequence));
        let mut batch = batch.transactional();
        batch.push(&NewRecord::value(Timestamp(1_000_000_000_000), b"inside"));
        let records = Some(Bytes::copy_from_slice(batch.build().as_bytes()));
        let data = PartitionProduceData::default().with_index(partition).with_records(records);
        let topic = TopicProduceData::default().with_name(TopicName("t".into()));
        let request = ProduceRequest::default()
            .with_transactional_id(Some(self.name.clone()))
            .with_acks(-1)
            .with_timeout_ms(60_000)
            .with_topic_data(vec![topic.with_partition_data(vec![data])]);
        self.call(&request, version, |response| {
            response.responses[0].partition_responses[0].error_code
        })
        .0
    }

    fn commit(&self) -> i16 {
        let request = EndTxnRequest::default()
            .with_transactional_id(self.name.clone())
            .with_producer_id(self.id.into())
            .with_producer_epoch(self.epoch)
            .with_committed(true);
        self.call(&request, 5, |response| response.error_code).0
    }

    fn call<R: Request>(
        &self,
        request: &R,
        version: i16,
        code: fn(&R::Response) -> i16,
    ) -> (i16, R::Response) {
        let header =
            RequestHeader::default().with_request_api_key(R::KEY).with_request_api_version(version);
        let mut frame = BytesMut::from(&[0; 4][..]);
        header.encode(&mut frame, R::header_version(version)).expect("a header of that version");
        request.encode(&mut frame, version).expect("a request of that version");
        let size = u32::try_from(frame.len() - 4).expect("it is small").to_be_bytes();
        frame[..4].copy_from_slice(&size);
        let mut stream = TcpStream::connect(&self.server.address).expect("it listens");
        until(|| {
            let mut size = [0; 4];
            stream.write_all(&frame).expect("it is sent");
            stream.read_exact(&mut size).expect("an answer");
            let mut body = vec![0; usize::try_from(u32::from_be_bytes(size)).expect("it fits")];
            stream.read_exact(&mut body).expect("all of it");
            let mut body = Bytes::from(body);
            let header_version = <R::Response as HeaderVersion>::header_version(version);
            ResponseHeader::decode(&mut body, header_version).expect("a header");
            let response = <R::Response as Decodable>::decode(&mut body, version).expect("a body");
            (!AGAIN.contains(&code(&response))).then(|| (code(&response), response))
        })
    }
}

fn until<T>(mut attempt: impl FnMut() -> Option<T>) -> T {
    let start = Instant::now();
    loop {
        if let Some(found) = attempt() {
            return found;
        }
        assert!(start.elapsed() < PATIENCE, "it never happened");
        std::thread::yield_now();
    }
}

/// Topic `t` has two partitions, the first with two records. Producers that don't add their
/// partitions get through, and leave hanging transactions.
fn server() -> Serving {
    let server = Serving::with_options(&[
        "--set=transaction.state.log.num.partitions=2",
        "--set=transaction.partition.verification.enable=false",
    ]);
    server.fine("topic create t --partitions 2");
    server.feed("produce t --partition 0", b"a\nb\n");
    server
}

fn fields(of: &Value, names: &[&str]) -> Value {
    names.iter().map(|name| of.get(*name).expect("it has the key").clone()).collect()
}

fn committed(server: &Serving) -> String {
    server.fine("consume t --isolation read-committed")
}

fn in_shell(server: &Serving, command: &str) -> String {
    let mut shell = Command::new("bash");
    shell.args(["--norc", "-c", &format!("uringlog() {{ \"$PROGRAM\" \"$@\"; }}; {command}")]);
    shell.env("PROGRAM", PROGRAM).env("URINGLOG_BOOTSTRAP", &server.address);
    said(shell, b"").fine()
}

#[test]
fn an_open_transaction_is_shown_with_what_it_holds_back() {
    let server = server();
    let began = Instant::now();
    let producer = Producer::new(&server, "billing");
    let _idle = Producer::new(&server, "idle");
    assert_eq!([producer.send(0, 0, ADDING), producer.send(1, 0, ADDING)], [0, 0]);
    server.feed("produce t --partition 0", b"c\nd\n");

    let listed = server.json("transactions list");
    let names = ["transactional_id", "state", "producer_id", "timeout_ms"];
    assert_eq!(fields(&listed[0], &names), json!(["billing", "Ongoing", producer.id, 600_000]));
    assert_eq!(listed.get(1), None);
    assert_eq!(server.json("transaction list --all")[1]["transactional_id"], "idle");
    assert_eq!(server.json("transaction list --state empty")[0]["transactional_id"], "idle");
    assert!(server.say("transaction list --state open").failed().contains("Ongoing"));
    assert!(server.fine("transaction list").ends_with("10min  t-0,t-1\n"));

    let described = server.json("transaction describe --transactional-id billing");
    let names = ["partition", "first_offset", "last_stable_offset", "high_watermark", "held_back"];
    assert_eq!(fields(&described[0]["partitions"][0], &names), json!([0, 2, 2, 5, 3]));
    assert_eq!(fields(&described[0]["partitions"][1], &names), json!([1, 0, 0, 1, 1]));

    let partition = server.json("topic describe t")[0]["partitions"][0].clone();
    assert_eq!(fields(&partition, &["last_stable_offset", "high_watermark"]), json!([2, 5]));
    assert_eq!(partition["oldest_open_transaction"]["transactional_id"], "billing");
    for age in [&listed[0]["age_ms"], &partition["oldest_open_transaction_age_ms"]] {
        let age = u128::from(age.as_u64().expect("it is known"));
        assert!(age <= began.elapsed().as_millis() + 1, "{age} is not by the server's clock");
    }
    assert!(server.fine("topic describe t").contains("LAST-STABLE  TRANSACTION-AGE\n"));
    for line in ["transaction list --state empty", "transaction describe", "transaction abort -h"] {
        check_fits(&server, line);
    }
}

#[test]
fn an_abort_covers_all_partitions_and_fences_the_producer() {
    let server = server();
    let mut producer = Producer::new(&server, "billing");
    assert_eq!([producer.send(0, 0, ADDING), producer.send(1, 0, ADDING)], [0, 0]);
    server.feed("produce t --partition 0", b"c\n");
    let by_marker = server.say("transaction abort --topic t --partition 0 --start-offset 2");
    assert!(by_marker.failed().ends_with("uringlog transaction abort billing\n"));
    assert!(server.fine("transaction abort billing --dry-run").starts_with("would abort "));
    assert_eq!(committed(&server), "a\nb\n");

    assert_eq!(server.json("transaction abort billing")["aborted"], true);
    assert_eq!(committed(&server), "a\nb\nc\n");
    assert_eq!(server.json("transaction list"), json!([]));
    assert_eq!(producer.commit(), PRODUCER_FENCED);
    assert_eq!(producer.send(0, 1, ADDING), INVALID_PRODUCER_EPOCH);
    assert_eq!(producer.init(), PRODUCER_FENCED);
}

#[test]
fn without_an_open_transaction_an_abort_changes_nothing() {
    let server = server();
    let topics = server.json("topic list --internal");
    for action in ["describe", "abort"] {
        let error = server.say(&format!("transaction {action} billing")).failed();
        assert!(error.contains("TRANSACTIONAL_ID_NOT_FOUND"), "{error}");
    }
    assert_eq!(server.json("topic list --internal"), topics);

    let producer = Producer::new(&server, "billing");
    assert_eq!((producer.send(0, 0, ADDING), producer.commit()), (0, 0));
    until(|| (server.json("transaction list") == json!([])).then_some(()));
    let before = server.json("transaction list --all");
    assert_eq!(before[0]["state"], "CompleteCommit");
    assert_eq!(server.json("transaction abort billing")["aborted"], false);
    server.say("transaction abort biling").failed();
    assert_eq!(server.json("transaction list --all"), before);
    assert_eq!(committed(&server), "a\nb\ninside\n");
}

#[test]
fn a_hanging_transaction_is_found_and_aborted_in_its_partition() {
    let server = server();
    let producer = Producer::new(&server, "billing");
    assert_eq!([producer.send(0, 0, ADDING - 1), producer.send(1, 0, ADDING)], [0, 0]);
    server.feed("produce t --partition 0", b"c\n");
    let hanging = server.json("transactions --color never find-hanging");
    assert_eq!(
        hanging[0]["partitions"],
        json!([{"topic": "t", "partition": 0, "first_offset": 2}])
    );
    assert_eq!((hanging[0]["producer_id"].as_i64(), hanging.get(1)), (Some(producer.id), None));
    assert!(server.fine("topic describe t").contains(" unknown\n"));

    let wrong = server.say("transaction abort --topic t --partition 0 --start-offset 1").failed();
    assert!(wrong.contains("the oldest begins at 2"), "{wrong}");
    let advice = server.say("transaction list").err;
    let command = advice.split_once("run: ").expect("it names the command").1.trim_end();
    in_shell(&server, &format!("{command} --dry-run"));
    assert_eq!(committed(&server), "a\nb\n");
    in_shell(&server, command);
    assert_eq!(committed(&server), "a\nb\nc\n");
    assert_eq!(server.json("transaction list")[0]["transactional_id"], "billing");
}

#[test]
fn an_id_stays_text_in_a_terminal_and_in_a_shell() {
    let server = server();
    let id = "-a b';$(exit 3)\n\u{1b}[2J";
    assert_eq!(Producer::new(&server, id).send(0, 0, ADDING), 0);
    let refusal = server.say("transaction abort -t t -p 0 --start-offset 2").failed();
    let command = refusal.split_once("with: ").expect("it names the command").1;
    let listed = server.fine("transaction list");
    let described = server.fine("transaction describe");
    assert_eq!(server.json("transaction list")[0]["transactional_id"], id);
    let aborted = in_shell(&server, command);
    for (text, lines) in [(&refusal, 1), (&listed, 2), (&described, 3), (&aborted, 1)] {
        assert_eq!((text.contains('\u{1b}'), text.lines().count()), (false, lines), "{text}");
    }
    assert_eq!(server.json("transaction list"), json!([]));
}
