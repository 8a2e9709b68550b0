//! A broker in this process, on loopback, and a client that remembers what it hands out.

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Duration;

use bytes::{Buf, Bytes};
use kafka_protocol::messages::{
    ConsumerGroupHeartbeatResponse, EndTxnResponse, FetchResponse, InitProducerIdResponse,
    JoinGroupResponse, MetadataResponse,
};
use kafka_protocol::protocol::Decodable;
use uringlog::config::{ServerConfig, Sources};
use uringlog::server::{EngineChoice, Listen, Server, ServerOptions, StartError};
use uringlog::wire::frame;
use uringlog::wire::produce::ProduceFrame;
use uringlog::wire::share_fetch::ShareRequest;
use uringlog::wire::text::InvalidIds;
use uringlog::wire::versions::{self, api};

use super::dice::Dice;
use super::requests::{self, Known};
use super::runner;

/// Small limits, so that they are reached, and short intervals, so that the chores run.
const SETTINGS: &str = "num.partitions=2 uringlog.partitions.max=24 \
    offsets.topic.num.partitions=1 transaction.state.log.num.partitions=1 \
    share.coordinator.state.topic.num.partitions=1 \
    socket.request.max.bytes=2000000 uringlog.decompressed.bytes.max=2000000 \
    log.index.size.max.bytes=120 log.index.interval.bytes=100 log.retention.ms=-1 \
    log.initial.task.delay.ms=0 log.retention.check.interval.ms=20 log.cleaner.backoff.ms=20 \
    log.cleaner.dedupe.buffer.size=2097152 journal.enable=false uringlog.ring.files.max=1024 \
    group.initial.rebalance.delay.ms=0 group.min.session.timeout.ms=1 \
    group.consumer.assignment.interval.ms=0 offsets.retention.check.interval.ms=20 \
    transaction.abort.timed.out.transaction.cleanup.interval.ms=20 \
    connection.failed.authentication.delay.ms=0";
/// For requests that may wait as long as they like, or for other clients.
const PATIENCE: Duration = Duration::from_millis(10);

pub struct Session {
    server: Option<Server>,
    stream: Option<TcpStream>,
    pub known: Known,
}

impl Session {
    pub fn start(
        dice: &mut Dice,
        directory: &Path,
        more: &[String],
    ) -> Result<Session, StartError> {
        // A file, since passwords are refused as arguments.
        let mut file = tempfile::NamedTempFile::with_suffix(".properties").expect("a file");
        write!(file, "{}\n{}", SETTINGS.replace(' ', "\n"), more.join("\n")).expect("it is ours");
        let sources = Sources { file: Some(file.path().to_owned()), ..Sources::default() };
        let server = Server::start(ServerOptions {
            config: ServerConfig::load(&sources).expect("valid"),
            directory: directory.to_owned(),
            listen: Listen::resolve("127.0.0.1", 0).expect("an address"),
            advertise: None,
            shards: dice.pick(&[1, 2]),
            engine: dice.pick(&[EngineChoice::Auto, EngineChoice::PlainFile]),
            log_levels: None,
            faults: None,
        })?;
        Ok(Session { server: Some(server), stream: None, known: Known::default() })
    }

    /// Makes the usual topics, and learns their ids.
    pub fn prepare(&mut self) {
        let topics = [&b"\0\x03"[..], &[0; 16], b"\x02a\0", &[0; 16], b"\x02b\0\x01\0\0"].concat();
        let metadata = [requests::header(api::METADATA, 12), topics].concat();
        let find =
            |kind| [requests::header(api::FIND_COORDINATOR, 1), vec![0, 1, b'a', kind]].concat();
        for request in [&metadata, &find(0), &find(1), &metadata] {
            self.ask(request).expect("valid requests are answered");
        }
    }

    /// The body of the response; `None` if the connection has ended, or there need be no response
    /// yet.
    pub fn ask(&mut self, request: &[u8]) -> Option<Bytes> {
        let (key, version) = frame::peek(request).unwrap_or((-1, 0));
        let mut stream = self.stream.take().unwrap_or_else(|| self.connect());
        stream.write_all(&[&(request.len() as u32).to_be_bytes(), request].concat()).ok()?;
        let size = receive(&mut stream, 4, may_stay_silent(request))?.get_u32();
        let mut response = receive(&mut stream, size as usize, false).expect("a whole answer");
        assert_eq!(response.split_to(4), request[4..8], "the correlation id");
        let range = versions::check(key, version).ok()?;
        response.advance(range.response_header_has_tags(version).into());
        // A throttled connection is not read meanwhile.
        if self.learn(key, version, response.clone()) == 0 {
            self.stream = Some(stream);
        }
        Some(response)
    }

    pub fn hang_up(&mut self) {
        self.stream = None;
    }

    /// Sends bytes as they are, in two parts, and says whether anything came back before the end.
    pub fn pour(&self, first: &[u8], second: &[u8]) -> bool {
        let mut stream = self.connect();
        // The broker may have closed it already.
        let _ = stream.write_all(first).and_then(|()| stream.write_all(second));
        let _ = stream.shutdown(std::net::Shutdown::Write);
        0 < std::iter::from_fn(|| receive(&mut stream, 256, false)).count()
    }

    pub fn stop(mut self) {
        self.server.take().expect("it runs").stop().expect("the stop is clean");
    }

    fn connect(&self) -> TcpStream {
        let address = self.server.iter().flat_map(Server::addresses).next().expect("it listens");
        let stream = TcpStream::connect(address).expect("it accepts");
        stream.set_read_timeout(Some(PATIENCE)).expect("a socket");
        // Closed connections would keep all of the host's ports.
        rustix::net::sockopt::set_socket_linger(&stream, Some(Duration::ZERO)).expect("a socket");
        stream
    }

    /// Returns the throttle time.
    fn learn(&mut self, key: i16, version: i16, mut response: Bytes) -> i32 {
        macro_rules! decoded {
            ($kind:ty) => {
                <$kind>::decode(&mut response, version).expect("a client can read the answer")
            };
        }
        let known = &mut self.known;
        match key {
            api::PRODUCE => {
                return decoded!(kafka_protocol::messages::ProduceResponse).throttle_time_ms;
            }
            api::FETCH => {
                let response = decoded!(FetchResponse);
                known.session =
                    if response.session_id == 0 { known.session } else { response.session_id };
                return response.throttle_time_ms;
            }
            api::METADATA => {
                let ids = decoded!(MetadataResponse).topics.into_iter().map(|topic| topic.topic_id);
                known.topic_ids.splice(..0, ids.map(|id| id.as_u128()).filter(|id| 2 < *id));
                known.topic_ids.truncate(3);
            }
            api::JOIN_GROUP => match decoded!(JoinGroupResponse) {
                response if response.member_id.is_empty() => {}
                response => {
                    known.member = response.member_id.to_string();
                    known.generation = response.generation_id;
                }
            },
            api::CONSUMER_GROUP_HEARTBEAT => {
                let response = decoded!(ConsumerGroupHeartbeatResponse);
                if let Some(member) = response.member_id {
                    known.member = member.to_string();
                    known.member_epoch = response.member_epoch;
                    known.generation = response.member_epoch;
                }
            }
            api::INIT_PRODUCER_ID => match decoded!(InitProducerIdResponse) {
                response if response.producer_id.0 < 0 => {}
                response => known.producer = (response.producer_id.0, response.producer_epoch),
            },
            api::END_TXN => match decoded!(EndTxnResponse) {
                response if response.producer_id.0 < 0 => {}
                response => known.producer = (response.producer_id.0, response.producer_epoch),
            },
            _ => {}
        }
        0
    }
}

impl Drop for Session {
    fn drop(&mut self) {
        // Damaged partitions may keep it from being clean.
        let _ = self.server.take().map(Server::stop);
    }
}

fn may_stay_silent(request: &[u8]) -> bool {
    let Ok((header, body)) = frame::split(request.into()) else { return false };
    match header.api_key {
        api::PRODUCE => ProduceFrame::walk(body, header.version, InvalidIds::Replace)
            .is_ok_and(|request| request.acks == 0),
        api::FETCH => uringlog::wire::fetch::FetchRequest::decode(body, header.version)
            .is_ok_and(|request| 10 < request.wait_max_ms),
        api::SHARE_FETCH => ShareRequest::decode(&header, body, u64::MAX, InvalidIds::Replace)
            .is_ok_and(|request| request.limits.is_some_and(|limits| 10 < limits.wait_max_ms)),
        key => [api::JOIN_GROUP, api::SYNC_GROUP].contains(&key),
    }
}

/// Waits without an end of its own: that is the runner's.
fn receive(stream: &mut TcpStream, count: usize, gives_up: bool) -> Option<Bytes> {
    let mut bytes = vec![0; count];
    let mut filled = 0;
    while filled < count {
        match stream.read(&mut bytes[filled..]).map_err(|error| error.kind()) {
            Ok(more @ 1..) => filled += more,
            Err(ErrorKind::WouldBlock | ErrorKind::Interrupted)
                if !gives_up && !runner::has_panicked() => {}
            Ok(0) | Err(_) => return None,
        }
    }
    Some(bytes.into())
}
