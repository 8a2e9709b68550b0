//! One connection to a broker, with pipelined requests.
//!
//! Two tasks serve a connection. The writing task takes requests from a bounded channel, and queues
//! those that expect a response. The reading task hands each response to the caller that awaits it.
//! A broker responds in the order of the requests, so an unexpected correlation id ends the
//! connection.

use std::collections::HashMap;
use std::sync::atomic::{AtomicI32, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::ApiVersionsRequest;
use kafka_protocol::protocol::{Decodable, Request};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader,
};
use tokio::net::{TcpStream, UnixStream};
use tokio::sync::{Mutex, OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::task::AbortHandle;

use super::apis;
use super::dialer::Dialer;
use super::error::{ClientError, OTHER_PROTOCOLS};
use super::login::Session;
use super::read_ahead::ReadAhead;
use super::security::{Credentials, Security};
use crate::security::tls::{self, explain};
use crate::tasks;
use crate::units::usize_of;
use crate::wire::StrBytes;
use crate::wire::control::{self, Ask, ControlResponse};
use crate::wire::error::WireError;
use crate::wire::frame::{FRAME_BYTES_MAX, RequestHeader, SIZE_BYTES, frame_size};
use crate::wire::guard;
use crate::wire::read::Reader;
use crate::wire::versions::api;
use crate::wire::write::Message;

/// The highest version of Produce and Fetch that names topics by name, as most callers do.
const BY_NAME_MAX: i16 = 12;

/// A response up to this size is read without a share of a [`ReceiveBudget`].
const UNCOUNTED_BYTES_MAX: u32 = 64 << 10;

/// Limits the total bytes of the responses that several connections receive at once. Responses
/// beyond the limit wait in their sockets.
#[derive(Clone, Debug)]
pub struct ReceiveBudget {
    free: Arc<Semaphore>,
    bytes: u32,
}

impl ReceiveBudget {
    #[doc(hidden)]
    pub fn new(bytes: usize) -> ReceiveBudget {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX);
        ReceiveBudget { free: Arc::new(Semaphore::new(usize_of(u64::from(bytes)))), bytes }
    }

    /// Waits for `size` bytes of the budget. A small response needs none and gets `None`. A
    /// response that is larger than the budget takes all of it.
    async fn take(&self, size: usize) -> Option<OwnedSemaphorePermit> {
        let size = u32::try_from(size).ok()?;
        if size <= UNCOUNTED_BYTES_MAX {
            return None;
        }
        self.free.clone().acquire_many_owned(size.min(self.bytes)).await.ok()
    }
}

/// The way in which a connection reads its responses.
#[derive(Debug)]
pub(super) enum Receiving {
    /// Each response gets its own allocation. Ordinary clients read this way.
    Apart(Option<ReceiveBudget>),
    /// All responses share one buffer. Brokers read from each other this way. A cancelled request
    /// ends the connection, because a silent peer would otherwise keep its socket open.
    Ahead(ReadAhead),
}

/// The settings of a [`Connection`].
#[derive(Clone, Debug)]
pub struct ConnectionOptions {
    /// The client id in the header of every request.
    pub client_id: String,
    /// Requests that may be in flight at once; more wait in [`Connection::send`].
    pub in_flight_max: usize,
    /// The time limit for connecting and for the first request together. The lookup of the host
    /// name comes before them, and has a separate limit of the same length.
    pub connect_timeout: Duration,
}

impl Default for ConnectionOptions {
    fn default() -> ConnectionOptions {
        ConnectionOptions {
            client_id: "uringlog".to_owned(),
            in_flight_max: 64,
            connect_timeout: Duration::from_secs(10),
        }
    }
}

/// A request's frame, ready to be sent.
#[derive(Debug)]
pub struct Encoded {
    /// The header that is encoded in the frame.
    pub header: RequestHeader,
    /// The frame, size prefix included, in up to three pieces.
    pub parts: [Bytes; 3],
    /// Whether the broker will answer; it doesn't with acks=0.
    pub is_answered: bool,
}

impl Encoded {
    /// A frame in one piece that will be answered.
    pub fn whole(header: RequestHeader, frame: Bytes) -> Encoded {
        Encoded { header, parts: [frame, Bytes::new(), Bytes::new()], is_answered: true }
    }
}

/// A connection to one broker. Cheap to clone; closed when the last clone is dropped.
#[derive(Clone, Debug)]
pub struct Connection {
    inner: Arc<Inner>,
    /// The SASL session; `None` unless the login has to be repeated.
    session: Option<Arc<Mutex<Session>>>,
}

#[derive(Debug)]
struct Inner {
    address: String,
    client_id: StrBytes,
    outgoing: mpsc::Sender<Outgoing>,
    permits: Arc<Semaphore>,
    next_id: AtomicI32,
    /// Highest common version of each API.
    versions: HashMap<i16, i16>,
    /// The APIs that the broker advertises: key, lowest and highest version.
    theirs: Vec<(i16, i16, i16)>,
    ending: Ending,
    /// The writing task and the reading task.
    tasks: [AbortHandle; 2],
}

/// Sets the options of a new socket.
type PrepareSocket<'a> = dyn FnMut(&TcpStream) -> std::io::Result<()> + Send + 'a;

/// Why the connection ended, once it has.
type Ending = Arc<OnceLock<String>>;

/// Why the reading task ends a connection. In the messages, "it" is the connection.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadError {
    #[error("it was closed")]
    Dropped,
    #[error("the broker closed it")]
    ClosedByBroker,
    #[error("the broker closed it in the middle of an answer")]
    Truncated,
    #[error("an answer came that nobody asked for")]
    Unsolicited,
    #[error("a request was given up")]
    Cancelled,
    #[error("an answer to request {received} came, not to {expected}")]
    WrongCorrelationId { received: i32, expected: i32 },
    /// The text is one of [`OTHER_PROTOCOLS`].
    #[error("{0}")]
    OtherProtocol(&'static str),
    #[error(transparent)]
    FrameSize(WireError),
    #[error("{}", explain(.0))]
    Io(std::io::Error),
}

/// A request on its way to the writing task.
#[derive(Debug)]
struct Outgoing {
    parts: [Bytes; 3],
    waiting: Option<Waiting>,
}

/// A request that has been sent and not answered.
#[derive(Debug)]
struct Waiting {
    correlation_id: i32,
    /// Limit of the response's frame with [`Receiving::Ahead`].
    bytes_max: i32,
    reply: oneshot::Sender<BytesMut>,
    _permit: OwnedSemaphorePermit,
}

/// A response that is still to come.
#[derive(Debug)]
pub struct Answering {
    connection: Connection,
    reply: Option<oneshot::Receiver<BytesMut>>,
    has_tags: bool,
}

impl Connection {
    /// Connects to `address` (host:port) and asks which versions the broker speaks. Has to be
    /// called on a tokio runtime with I/O and time.
    ///
    /// # Errors
    /// [`ClientError::Connect`], [`ClientError::Timeout`], [`ClientError::Lost`],
    /// [`ClientError::Wire`].
    pub async fn open(
        address: &str,
        options: &ConnectionOptions,
    ) -> Result<Connection, ClientError> {
        Connection::open_secured(address, options, &Security::default()).await
    }

    /// Connects like [`Connection::open`], with TLS and a login. The login is repeated before its
    /// session ends.
    ///
    /// # Errors
    /// As [`Connection::open`]; [`ClientError::Refused`] for the login.
    pub async fn open_secured(
        address: &str,
        options: &ConnectionOptions,
        security: &Security,
    ) -> Result<Connection, ClientError> {
        Connection::open_with(address, options, security, Receiving::Apart(None)).await
    }

    /// Opens a secured connection that shares a receive budget with other connections.
    #[doc(hidden)]
    pub async fn open_within(
        address: &str,
        options: &ConnectionOptions,
        security: &Security,
        budget: ReceiveBudget,
    ) -> Result<Connection, ClientError> {
        Connection::open_with(address, options, security, Receiving::Apart(Some(budget))).await
    }

    /// Opens a secured connection, and shows its socket to `prepare` before anything is sent.
    #[doc(hidden)]
    pub async fn open_prepared(
        address: &str,
        options: &ConnectionOptions,
        security: &Security,
        prepare: &mut PrepareSocket<'_>,
    ) -> Result<Connection, ClientError> {
        Connection::open_limited(address, options, security, Receiving::Apart(None), prepare).await
    }

    pub(super) async fn open_with(
        address: &str,
        options: &ConnectionOptions,
        security: &Security,
        receiving: Receiving,
    ) -> Result<Connection, ClientError> {
        Connection::open_limited(address, options, security, receiving, &mut |_| Ok(())).await
    }

    async fn open_limited(
        address: &str,
        options: &ConnectionOptions,
        security: &Security,
        receiving: Receiving,
        prepare: &mut PrepareSocket<'_>,
    ) -> Result<Connection, ClientError> {
        // The token is fetched before the timeout starts, so that a slow provider is not blamed on
        // the broker.
        if let Some(Credentials::Token(tokens)) = security.sasl.as_deref() {
            tokens.current().await?;
        }
        let limit = options.connect_timeout;
        let failed = |source| ClientError::Connect { address: address.to_owned(), source };
        let dialer = Box::pin(Dialer::resolve(address, limit)).await.map_err(failed)?;
        let opening = Connection::open_unlimited(dialer, options, security, receiving, prepare);
        match tokio::time::timeout(limit, Box::pin(opening)).await {
            Ok(result) => result,
            Err(_) => Err(ClientError::Timeout {
                what: format!("connecting to {address}"),
                after: limit,
                last: String::new(),
            }),
        }
    }

    async fn open_unlimited(
        mut dialer: Dialer<'_>,
        options: &ConnectionOptions,
        security: &Security,
        receiving: Receiving,
        prepare: &mut PrepareSocket<'_>,
    ) -> Result<Connection, ClientError> {
        let address = dialer.address;
        let failed = |source| ClientError::Connect { address: address.to_owned(), source };
        let stream = dialer.connect().await.map_err(failed)?;
        stream.set_nodelay(true).map_err(failed)?;
        prepare(&stream).map_err(failed)?;
        let inner = match security.tls.as_ref().map(|tls| tls.config()) {
            None => {
                let (read, write) = stream.into_split();
                Inner::start(Box::new(read), Box::new(write), address, options, receiving)
            }
            Some(config) => {
                let host = address.rsplit_once(':').map_or(address, |(host, _port)| host);
                let stream = tls::connect(stream, host, config).await.map_err(failed)?;
                let (read, write) = tokio::io::split(stream);
                Inner::start(Box::new(read), Box::new(write), address, options, receiving)
            }
        };
        let mut connection = Connection::greet(inner).await?;
        if let Some(credentials) = security.sasl.clone() {
            connection.session = Session::begin(connection.clone(), credentials).await?;
        }
        dialer.succeed();
        Ok(connection)
    }

    /// A connection to the broker of this process, which has the other end of the socket pair.
    #[doc(hidden)]
    pub async fn over(
        stream: std::os::unix::net::UnixStream,
        options: &ConnectionOptions,
        budget: ReceiveBudget,
    ) -> Result<Connection, ClientError> {
        const ADDRESS: &str = "the broker";
        let stream = stream.set_nonblocking(true).and_then(|()| UnixStream::from_std(stream));
        let failed = |source| ClientError::Connect { address: ADDRESS.to_owned(), source };
        let receiving = Receiving::Apart(Some(budget));
        let (read, write) = stream.map_err(failed)?.into_split();
        let inner = Inner::start(Box::new(read), Box::new(write), ADDRESS, options, receiving);
        let what = format!("connecting to {ADDRESS}");
        let after = options.connect_timeout;
        let greeted = tokio::time::timeout(after, Connection::greet(inner)).await;
        greeted.map_err(|_| ClientError::Timeout { what, after, last: String::new() })?
    }

    /// Asks which versions the broker speaks.
    async fn greet(mut inner: Inner) -> Result<Connection, ClientError> {
        let address = inner.address.clone();
        // Every broker supports version 0, which has no tagged fields.
        inner.versions = HashMap::from([(api::API_VERSIONS, 0)]);
        let first = Connection { inner: Arc::new(inner), session: None };
        let response = first.call(&ApiVersionsRequest::default()).await?;
        ClientError::check(response.error_code, || format!("asking {address} for its versions"))?;
        let ranges = response.api_keys.iter();
        let theirs = ranges.map(|range| (range.api_key, range.min_version, range.max_version));
        let mut inner = Arc::into_inner(first.inner).expect("the call above has ended");
        inner.theirs = theirs.collect();
        inner.versions = common_versions(inner.theirs.iter().copied());
        Ok(Connection { inner: Arc::new(inner), session: None })
    }

    /// Host and port.
    pub fn address(&self) -> &str {
        &self.inner.address
    }

    /// The APIs that the broker speaks, as it says: number, lowest and highest version.
    pub fn spoken(&self) -> &[(i16, i16, i16)] {
        &self.inner.theirs
    }

    /// Whether client and broker have a version of the API in common.
    pub fn speaks(&self, api_key: i16) -> bool {
        self.inner.versions.contains_key(&api_key)
    }

    /// Whether the connection has ended, so that every further request fails.
    pub fn is_closed(&self) -> bool {
        self.inner.ending.get().is_some() || self.inner.outgoing.is_closed()
    }

    /// Whether the connection is open, has no clone, and expects no response, not even to a
    /// cancelled request.
    #[doc(hidden)]
    pub fn is_unused(&self) -> bool {
        // A session has a clone of its own.
        Arc::strong_count(&self.inner) == 1 + usize::from(self.session.is_some())
            && self.responses_due() == 0
            && !self.is_closed()
    }

    /// Identifies the oldest outstanding response, if there is one. The number stays the same until
    /// a response arrives.
    pub(super) fn awaited(&self) -> Option<i32> {
        let due = i32::try_from(self.responses_due()).ok()?;
        if due == 0 {
            return None;
        }
        Some(self.inner.next_id.load(Ordering::Relaxed).wrapping_sub(due))
    }

    fn responses_due(&self) -> usize {
        self.inner.outgoing.max_capacity() - self.inner.permits.available_permits()
    }

    /// Ends the connection for all clones. Callers that await a response get [`ClientError::Lost`].
    pub(super) fn close(&self, why: &str) {
        let _ = self.inner.ending.set(why.to_owned());
        self.inner.permits.close();
        for task in &self.inner.tasks {
            task.abort();
        }
    }

    /// A header with a new correlation id, in the highest version that both sides know.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`].
    pub fn header(&self, api_key: i16) -> Result<RequestHeader, ClientError> {
        let Some(&version) = self.inner.versions.get(&api_key) else {
            let theirs = self.inner.theirs.iter().find(|(key, _, _)| *key == api_key);
            let theirs = theirs.map(|(_, min, max)| (*min, *max));
            return Err(apis::unsupported(&self.inner.address, api_key, theirs));
        };
        Ok(self.header_in(api_key, version))
    }

    pub(super) fn header_in(&self, api_key: i16, version: i16) -> RequestHeader {
        let correlation_id = self.inner.next_id.fetch_add(1, Ordering::Relaxed);
        let client_id = Some(self.inner.client_id.clone());
        RequestHeader { api_key, version, correlation_id, client_id }
    }

    /// Sends a frame once fewer than the allowed number of requests are in flight, without waiting
    /// for its response. Frames leave in the order of these calls.
    ///
    /// # Errors
    /// [`ClientError::Lost`].
    pub async fn send(&self, request: Encoded) -> Result<Answering, ClientError> {
        let range = apis::range(request.header.api_key);
        let has_tags =
            range.is_some_and(|api| api.response_header_has_tags(request.header.version));
        self.send_limited(request, has_tags, FRAME_BYTES_MAX).await
    }

    /// Like [`Connection::send`]. `has_tags` says whether the response's header has tagged fields.
    /// `bytes_max` limits the response's frame with [`Receiving::Ahead`].
    pub(super) async fn send_limited(
        &self,
        request: Encoded,
        has_tags: bool,
        bytes_max: i32,
    ) -> Result<Answering, ClientError> {
        let _turn = match self.session.clone() {
            Some(session) => Some(Session::turn(session).await?),
            None => None,
        };
        let permits = Arc::clone(&self.inner.permits);
        let permit = permits.acquire_owned().await.map_err(|_| self.lost())?;
        let (reply, receiver) = oneshot::channel();
        let correlation_id = request.header.correlation_id;
        let waiting = Waiting { correlation_id, bytes_max, reply, _permit: permit };
        let waiting = request.is_answered.then_some(waiting);
        let outgoing = Outgoing { parts: request.parts, waiting };
        self.inner.outgoing.send(outgoing).await.map_err(|_| self.lost())?;
        let reply = request.is_answered.then_some(receiver);
        Ok(Answering { connection: self.clone(), reply, has_tags })
    }

    /// Sends a frame and waits for the body of its response.
    #[doc(hidden)]
    pub async fn exchange(&self, request: Encoded) -> Result<BytesMut, ClientError> {
        self.send(request).await?.body().await
    }

    /// Sends a control request and waits for its response.
    ///
    /// # Errors
    /// [`ClientError::Unsupported`], [`ClientError::Encode`], [`ClientError::Lost`],
    /// [`ClientError::Wire`].
    pub async fn call<Q: Ask>(&self, request: &Q) -> Result<Q::Answer, ClientError> {
        let header = self.header(Q::Answer::API)?;
        self.call_with(header, request).await
    }

    pub(super) async fn call_with<Q: Ask>(
        &self,
        header: RequestHeader,
        request: &Q,
    ) -> Result<Q::Answer, ClientError> {
        let version = header.version;
        let frame = control::encode_request(&header, request).map_err(ClientError::Encode)?;
        let body = self.exchange(Encoded::whole(header, frame)).await?;
        control::decode_response(version, body).map_err(|source| self.wrong(source))
    }

    /// Like [`Connection::call`], for the group and admin APIs whose response layouts are in the
    /// table of `wire::guard`.
    ///
    /// # Errors
    /// As [`Connection::call`].
    ///
    /// # Panics
    /// For an API that isn't in that table.
    pub async fn ask<Q: Request>(&self, request: &Q) -> Result<Q::Response, ClientError> {
        let header = self.header(Q::KEY)?;
        self.ask_with(header, request).await
    }

    pub(super) async fn ask_with<Q: Request>(
        &self,
        header: RequestHeader,
        request: &Q,
    ) -> Result<Q::Response, ClientError> {
        let api_key = header.api_key;
        let version = header.version;
        let frame = encode_guarded(header, request)?;
        let mut body = self.exchange_guarded(frame).await?;
        let decoded = Q::Response::decode(&mut body, version);
        decoded.map_err(|why| self.wrong(control::malformed(api_key, version, why)))
    }

    /// Sends a frame, and checks the lengths in its response before `kafka-protocol` sees them.
    async fn exchange_guarded(&self, request: Encoded) -> Result<Bytes, ClientError> {
        let RequestHeader { api_key, version, .. } = request.header;
        let body = self.exchange(request).await?;
        guard::check_response(api_key, version, &body).map_err(|why| self.wrong(why))?;
        Ok(body.freeze())
    }

    pub(super) fn wrong(&self, source: WireError) -> ClientError {
        ClientError::Wire { address: self.inner.address.clone(), source }
    }

    pub(super) fn lost(&self) -> ClientError {
        let why = self.inner.ending.get().map_or("it was closed", String::as_str).to_owned();
        ClientError::Lost { address: self.inner.address.clone(), why }
    }
}

impl Answering {
    /// Waits for the response's body; empty at once when the request has none.
    ///
    /// # Errors
    /// [`ClientError::Lost`], [`ClientError::Wire`].
    pub async fn body(self) -> Result<BytesMut, ClientError> {
        let Some(reply) = self.reply else { return Ok(BytesMut::new()) };
        let frame = reply.await.map_err(|_| self.connection.lost())?;
        let mut reader = Reader::new(frame, self.has_tags);
        reader.skip_tags("header tags").map_err(|source| self.connection.wrong(source))?;
        Ok(reader.into_rest())
    }

    /// The connection that the response will arrive on.
    pub fn connection(&self) -> &Connection {
        &self.connection
    }
}

impl Inner {
    /// Spawns the two tasks. The socket's halves are boxed so that TCP, TLS and Unix sockets share
    /// the tasks' code.
    fn start(
        read: Box<dyn AsyncRead + Send + Unpin>,
        write: Box<dyn AsyncWrite + Send + Unpin>,
        address: &str,
        options: &ConnectionOptions,
        receiving: Receiving,
    ) -> Inner {
        // The buffer is just large enough to notice a close while idle. Frames bypass it.
        let read = BufReader::with_capacity(SIZE_BYTES, read);
        let (outgoing, requests) = mpsc::channel(options.in_flight_max.max(1));
        // This queue is bounded by the permits, since each entry holds one.
        let (sent, waiting) = mpsc::unbounded_channel();
        let permits = Arc::new(Semaphore::new(options.in_flight_max.max(1)));
        let ending = Ending::default();
        let writer = tasks::spawn(write_requests(write, requests, sent, Arc::clone(&ending)));
        let reading = read_responses(read, waiting, receiving, permits.clone(), ending.clone());
        let reader = tasks::spawn(reading);
        Inner {
            address: address.to_owned(),
            client_id: StrBytes::from_string(options.client_id.clone()),
            outgoing,
            permits,
            next_id: AtomicI32::new(1),
            versions: HashMap::new(),
            theirs: Vec::new(),
            ending,
            tasks: [writer.abort_handle(), reader.abort_handle()],
        }
    }
}

/// Frames a request of [`Connection::ask`]. It is not generic, so that it is compiled once.
fn encode_guarded(header: RequestHeader, request: &dyn Message) -> Result<Encoded, ClientError> {
    let api_key = header.api_key;
    assert!(guard::response_fields(api_key).is_some(), "the client asks for what it can check");
    let range = apis::range(api_key).expect("what is called is advertised");
    let frame = control::request_frame(&header, &range, request);
    Ok(Encoded::whole(header, frame.map_err(ClientError::Encode)?))
}

/// Highest version of each API that both sides know.
fn common_versions(theirs: impl Iterator<Item = (i16, i16, i16)>) -> HashMap<i16, i16> {
    let mut common = HashMap::new();
    for (key, min, max) in theirs {
        let Some(ours) = apis::range(key) else { continue };
        let by_name = [api::PRODUCE, api::FETCH].contains(&key);
        let ours_max = if by_name { ours.max.min(BY_NAME_MAX) } else { ours.max };
        let version = ours_max.min(max);
        if version >= ours.served_min.max(min) {
            common.insert(key, version);
        }
    }
    common
}

async fn write_requests(
    mut stream: impl AsyncWrite + Unpin,
    mut requests: mpsc::Receiver<Outgoing>,
    sent: mpsc::UnboundedSender<Waiting>,
    ending: Ending,
) {
    while let Some(Outgoing { parts: [head, middle, tail], waiting }) = requests.recv().await {
        if let Some(waiting) = waiting
            && sent.send(waiting).is_err()
        {
            return;
        }
        let mut frame = head.chain(middle).chain(tail);
        let written = stream.write_all_buf(&mut frame).await;
        let flushed = stream.flush().await;
        if let Err(error) = written.and(flushed) {
            // An earlier reason is kept.
            let _ = ending.set(error.to_string());
            return;
        }
    }
    // Nobody is left to hear of a failure.
    let _ = stream.shutdown().await;
}

async fn read_responses(
    mut stream: impl AsyncBufRead + Unpin,
    mut waiting: mpsc::UnboundedReceiver<Waiting>,
    mut receiving: Receiving,
    permits: Arc<Semaphore>,
    ending: Ending,
) {
    let why = loop {
        let step = match next_event(&mut stream, &mut waiting).await {
            Event::Waiting(request) => read_response(&mut stream, request, &mut receiving).await,
            Event::Dropped => Err(ReadError::Dropped),
            Event::Idle(Ok(0)) => Err(ReadError::ClosedByBroker),
            // A request is queued in `waiting` before it is sent, so these bytes answer none.
            Event::Idle(Ok(_)) if waiting.is_empty() => Err(ReadError::Unsolicited),
            Event::Idle(Ok(_)) => Ok(()),
            Event::Idle(Err(error)) => Err(ReadError::Io(error)),
        };
        if let Err(why) = step {
            break why;
        }
    };
    let _ = ending.set(why.to_string());
    permits.close();
}

/// An event that wakes the reading task.
enum Event {
    /// A response is due.
    Waiting(Waiting),
    /// The last clone of the connection is gone.
    Dropped,
    /// No response is due, and the stream has this many bytes; 0 means that it has ended.
    Idle(std::io::Result<usize>),
}

/// Waits until a response is due. Meanwhile it watches the stream, so that a close by the broker is
/// known before the next request is sent.
async fn next_event(
    stream: &mut (impl AsyncBufRead + Unpin),
    waiting: &mut mpsc::UnboundedReceiver<Waiting>,
) -> Event {
    let is_idle = waiting.is_empty();
    tokio::select! {
        biased;
        request = waiting.recv() => request.map_or(Event::Dropped, Event::Waiting),
        peeked = stream.fill_buf(), if is_idle => Event::Idle(peeked.map(<[u8]>::len)),
    }
}

async fn read_response(
    stream: &mut (impl AsyncRead + Unpin),
    mut waiting: Waiting,
    receiving: &mut Receiving,
) -> Result<(), ReadError> {
    let (mut frame, share) = match receiving {
        Receiving::Apart(budget) => read_frame(stream, budget.as_ref()).await?,
        Receiving::Ahead(buffer) => tokio::select! {
            biased;
            frame = buffer.frame(stream, waiting.bytes_max) => (frame?, None),
            () = waiting.reply.closed() => return Err(ReadError::Cancelled),
        },
    };
    let correlation_id = frame.get_i32();
    if correlation_id != waiting.correlation_id {
        let expected = waiting.correlation_id;
        return Err(ReadError::WrongCorrelationId { received: correlation_id, expected });
    }
    // Sending fails only if the caller has cancelled the request.
    let _ = waiting.reply.send(frame);
    if share.is_some() {
        // Hold the share of the budget until the caller has run and has counted or dropped the
        // frame. Otherwise all connections with a complete response in their sockets would take the
        // share in turn.
        tokio::task::yield_now().await;
    }
    Ok(())
}

async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
    budget: Option<&ReceiveBudget>,
) -> Result<(BytesMut, Option<OwnedSemaphorePermit>), ReadError> {
    let mut prefix = [0; SIZE_BYTES];
    stream.read_exact(&mut prefix).await.map_err(read_failure)?;
    let size = response_size(prefix, FRAME_BYTES_MAX)?;
    let share = match budget {
        Some(budget) => budget.take(size).await,
        None => None,
    };
    let mut frame = BytesMut::with_capacity(size);
    while frame.len() < size {
        let left = size - frame.len();
        let read = stream.read_buf(&mut (&mut frame).limit(left)).await.map_err(read_failure)?;
        if read == 0 {
            return Err(ReadError::Truncated);
        }
    }
    Ok((frame, share))
}

pub(super) fn response_size(prefix: [u8; SIZE_BYTES], bytes_max: i32) -> Result<usize, ReadError> {
    for (first_bytes, text) in OTHER_PROTOCOLS {
        if prefix.starts_with(first_bytes) {
            return Err(ReadError::OtherProtocol(text));
        }
    }
    frame_size(prefix, bytes_max).map_err(ReadError::FrameSize)
}

pub(super) fn read_failure(error: std::io::Error) -> ReadError {
    match error.kind() {
        std::io::ErrorKind::UnexpectedEof => ReadError::ClosedByBroker,
        _ => ReadError::Io(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_common_version_is_taken() {
        let theirs = [(0, 0, 13), (1, 4, 11), (3, 14, 20), (2, 1, 99), (999, 0, 1)];
        let common = common_versions(theirs.into_iter());
        assert_eq!(common, HashMap::from([(0, 12), (1, 11), (2, 11)]));
    }

    #[test]
    fn answers_have_a_limit() {
        let read = |bytes: &'static [u8]| {
            let runtime = tokio::runtime::Builder::new_current_thread().build().expect("plain");
            let frame = runtime.block_on(async { read_frame(&mut &bytes[..], None).await });
            frame.map_err(|error| error.to_string())
        };
        assert_eq!(read(&[0, 0, 0, 8, 1, 2, 3, 4, 5, 6, 7, 8]).expect("whole").0.len(), 8);
        assert!(read(&[0x7f, 0xff, 0xff, 0xff]).expect_err("too large").contains("allowed"));
        assert!(read(&[0xff, 0xff, 0xff, 0xff]).expect_err("negative").contains("-1 bytes"));
        assert!(read(&[0, 0, 0, 8, 1]).expect_err("cut").contains("middle"));
    }
}
