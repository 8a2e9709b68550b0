//! Sends ranges of files to sockets without a copy: file -> pipe -> socket.
//!
//! A *transfer* sends one range. It proceeds in *hops*, each a linked pair of splices: the *fill*
//! moves bytes from the file into a pipe, and the *drain* moves them on to the socket.
//!
//! The socket must be non-blocking, or a slow reader would occupy a kernel worker. A splice into a
//! full socket then ends at once, short or with `EAGAIN`, and the transfer waits for the socket
//! with `POLL_ADD`. The caller keeps the socket open until the transfer is over. A transfer whose
//! peer stalls for ever ends when the caller shuts the socket down.
//!
//! The ring passes each splice to a kernel worker, which only pays if the splice waits for the
//! device. So the ring's own thread makes the system calls if the whole range is in memory, and
//! also if the kernel can start no worker.
//!
//! # Sharing the pipes
//!
//! At most `pipes_max` pipes are open. A transfer holds one while its hop is in flight, and passes
//! it on after the hop if another transfer needs one. A transfer that waits for its socket keeps
//! its pipe only as long as no other needs it. Otherwise the pipe is closed with the bytes in it,
//! at the price of creating a new pipe. No data is lost, because the pipe holds references to the
//! file's pages and published bytes never change: the transfer resumes at the first byte that the
//! socket hasn't taken. So stalled readers, however many, hold no pipe that a live reader needs.
//!
//! In an unoptimised build on a busy machine of two cores, 1 MiB reached a live reader in a median
//! of 0.53 ms alone, and of 0.51 ms beside 200 stalled readers. The p99 was 3.0 and 4.0 ms with 16
//! pipes, and 6.5 ms with 4 pipes. The kernel used 7 workers in all.

mod by_syscall;

use std::collections::VecDeque;
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::{Duration, Instant};

use io_uring::squeue::{Entry, Flags};
use io_uring::{opcode, types};
use rustix::fs::OFlags;
use rustix::io::Errno;

use crate::disk::errors::{self, TRANSIENT_RETRIES_MAX};
use crate::disk::{DiskError, FileId};
use crate::ring::disk::RingDisk;
use crate::ring::files::FileSlot;
use crate::ring::pipes::{Pipe, Pipes};
use crate::ring::slots::Ticket;
use crate::units::{ByteCount, Position};

/// The most transfers that can be in flight at a time, including those that wait.
pub const TRANSFERS_MAX: usize = 65_536;

/// After the kernel has had no worker for a splice, none is asked for during this time, because
/// each refusal takes several milliseconds.
const WORKERLESS_TIME: Duration = Duration::from_secs(1);

/// The offset that a splice takes for a pipe or a socket, neither of which has positions.
const NO_OFFSET: i64 = -1;

/// The file that a transfer reads.
#[derive(Clone, Debug)]
pub enum SpliceFile<File = FileId> {
    /// A file in this ring's table.
    Own(File),
    /// A file of another disk; see [`RingDisk::lend`].
    Lent(Arc<OwnedFd>),
}

impl From<FileId> for SpliceFile {
    fn from(file: FileId) -> SpliceFile {
        SpliceFile::Own(file)
    }
}

/// The bytes that a transfer sends.
pub(crate) struct SpliceRange {
    pub file: SpliceFile,
    pub at: Position,
    pub length: ByteCount,
    /// The time until which the range counts as in memory, if a test has found it there.
    pub in_memory_until: Option<Instant>,
}

/// The outcome of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SendFinished {
    /// The token that was given to [`RingDisk::send_slice`].
    pub token: u64,
    /// `Ok` means that the socket has taken all bytes. After a failure it may have taken some of
    /// them, so the connection must be closed.
    pub result: Result<(), SendError>,
}

/// The reason why a transfer ended early.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
pub enum SendError {
    /// The peer is gone, or the socket failed.
    #[error("the socket takes no more (errno {0})")]
    Socket(i32),
    /// The file could not be read.
    #[error("the file can't be read: {0}")]
    File(DiskError),
    /// The file ends before the range does.
    #[error("the file ends before the range does")]
    FileEnded,
    /// No pipe could be created.
    #[error("no pipe can be made (errno {0}); raise the nofile limit")]
    NoPipe(i32),
    /// The socket is in blocking mode.
    #[error("the socket is in blocking mode; set O_NONBLOCK when it is accepted")]
    Blocking,
    /// [`TRANSFERS_MAX`] transfers are in flight already.
    #[error("more than {TRANSFERS_MAX} transfers are in flight")]
    TooMany,
    /// The ring was dropped.
    #[error("given up")]
    GivenUp,
}

#[derive(Debug)]
struct Transfer {
    token: u64,
    socket: RawFd,
    /// The file as the caller has named it.
    file: SpliceFile,
    source: SpliceFile<FileSlot>,
    filler: Filler,
    /// The position in the file of the next byte that goes into a pipe.
    at: u64,
    /// The bytes of the range that have not gone into a pipe yet.
    bytes_in_file: u64,
    bytes_in_pipe: u64,
    pipe: Option<Pipe>,
    /// The number of completions that are still to come.
    pending: usize,
    /// The result of the fill, from its completion until [`Transfer::apply_results`].
    fill_result: Option<i32>,
    /// The result of the drain, from its completion until [`Transfer::apply_results`].
    drain_result: Option<i32>,
    waits_for_socket: bool,
    /// The number of transient failures since the socket last took bytes.
    retries: u32,
}

/// The thread that moves a transfer's bytes from the file into pipes.
#[derive(Clone, Copy, Debug)]
enum Filler {
    /// The range has yet to be tested.
    Undecided,
    /// The range was found in memory, so the ring's own thread does it until this time.
    OwnThread { until: Instant },
    /// A part of the range may be only on the device, so a kernel worker does it.
    Worker,
}

/// The next action of a transfer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Action {
    /// Splice the bytes that are still in the pipe to the socket.
    Drain,
    /// Fill the empty pipe from the file, and drain it.
    Hop,
    /// Wait until the socket has room.
    WaitForSocket,
    /// End the transfer with this result.
    End(Result<(), SendError>),
}

impl Transfer {
    /// Whether the kernel has canceled the fill. It does so only if it can start no worker.
    fn has_lacked_worker(&self) -> bool {
        self.fill_result == Some(-Errno::CANCELED.raw_os_error())
    }

    /// Accounts for the splices that have completed, and decides on the next action.
    fn apply_results(&mut self) -> Action {
        let fill_result = self.fill_result.take();
        let drain_result = self.drain_result.take();

        if let Some(result) = fill_result {
            match u64::try_from(result) {
                Ok(0) => return Action::End(Err(SendError::FileEnded)),
                Ok(bytes) => {
                    self.at += bytes;
                    self.bytes_in_file -= bytes;
                    self.bytes_in_pipe += bytes;
                }
                Err(_) => return self.after_fill_failure(-result),
            }
        }

        let Some(result) = drain_result else { return self.next_action() };
        match u64::try_from(result) {
            Ok(0) => Action::End(Err(SendError::Socket(Errno::IO.raw_os_error()))),
            Ok(bytes) => {
                self.bytes_in_pipe -= bytes;
                self.retries = 0;
                if self.bytes_in_pipe == 0 { self.next_action() } else { Action::WaitForSocket }
            }
            Err(_) => self.after_drain_failure(-result),
        }
    }

    /// Returns the next action, provided that the socket has room.
    fn next_action(&self) -> Action {
        if 0 < self.bytes_in_pipe {
            Action::Drain
        } else if 0 < self.bytes_in_file {
            Action::Hop
        } else {
            Action::End(Ok(()))
        }
    }

    fn after_fill_failure(&mut self, errno: i32) -> Action {
        // The kernel could start no worker for the fill.
        if errno == Errno::CANCELED.raw_os_error() {
            return self.next_action();
        }
        let error = errors::classify(errno);
        if matches!(error, DiskError::Transient(_)) {
            self.retries += 1;
            if self.retries <= TRANSIENT_RETRIES_MAX {
                return self.next_action();
            }
        }
        Action::End(Err(SendError::File(error)))
    }

    fn after_drain_failure(&mut self, errno: i32) -> Action {
        let errno = Errno::from_raw_os_error(errors::without_restart_code(errno));
        let failure = Action::End(Err(SendError::Socket(errno.raw_os_error())));
        match errno {
            Errno::AGAIN => Action::WaitForSocket,
            // The fill was short, so the kernel never ran the drain that was linked to it.
            Errno::CANCELED => Action::Drain,
            Errno::INTR | Errno::NOMEM => {
                self.retries += 1;
                if self.retries <= TRANSIENT_RETRIES_MAX { Action::Drain } else { failure }
            }
            _ => failure,
        }
    }

    /// Forgets the bytes in the pipe, so that they are taken from the file once more.
    fn rewind(&mut self) {
        self.at -= self.bytes_in_pipe;
        self.bytes_in_file += self.bytes_in_pipe;
        self.bytes_in_pipe = 0;
    }

    fn pipe(&self) -> &Pipe {
        self.pipe.as_ref().expect("a hop has a pipe")
    }

    fn hop_bytes(&self) -> u64 {
        self.bytes_in_file.min(self.pipe().hop_bytes_max(self.at))
    }

    /// Makes the linked fill and drain for the next bytes of the file.
    fn hop_entries(&self, index: usize) -> [Entry; 2] {
        let pipe = self.pipe();
        let bytes = self.hop_bytes();
        let length = u32::try_from(bytes).expect("a pipe holds at most 1 MiB");
        let at = i64::try_from(self.at).expect("files are shorter than 2^63 bytes");

        let write_end = types::Fd(pipe.write.as_raw_fd());
        let fill = match &self.source {
            SpliceFile::Own(slot) => {
                opcode::Splice::new(types::Fixed(*slot), at, write_end, NO_OFFSET, length)
            }
            SpliceFile::Lent(file) => {
                opcode::Splice::new(types::Fd(file.as_raw_fd()), at, write_end, NO_OFFSET, length)
            }
        };
        let fill_ticket = Ticket::Fill { transfer: index };
        let fill = fill.build().flags(Flags::IO_LINK).user_data(fill_ticket.encode());

        let more_follows = bytes < self.bytes_in_file;
        [fill, self.splice_to_socket(index, length, more_follows)]
    }

    fn splice_to_socket(&self, index: usize, length: u32, more_follows: bool) -> Entry {
        let read_end = types::Fd(self.pipe().read.as_raw_fd());
        let flags = if more_follows { libc::SPLICE_F_MORE } else { 0 };
        opcode::Splice::new(read_end, NO_OFFSET, types::Fd(self.socket), NO_OFFSET, length)
            .flags(flags)
            .build()
            .user_data(Ticket::Drain { transfer: index }.encode())
    }

    /// Makes the poll that completes when the socket has room.
    fn poll_entry(&self, index: usize) -> Entry {
        let events = u32::try_from(libc::POLLOUT).expect("a small constant");
        opcode::PollAdd::new(types::Fd(self.socket), events)
            .build()
            .user_data(Ticket::Writable { transfer: index }.encode())
    }
}

/// All transfers of a ring. A transfer is identified by its index in `table`.
#[derive(Debug)]
pub(crate) struct Transfers {
    table: Vec<Option<Transfer>>,
    /// The indexes of the empty places in `table`.
    free: Vec<usize>,
    /// The transfers whose next entries are to be pushed.
    ready: VecDeque<usize>,
    /// The transfers that wait for a pipe, oldest first.
    waiting_for_pipe: VecDeque<usize>,
    /// The transfers that hold a pipe while they wait for their socket. This queue is short,
    /// because the number of pipes bounds it.
    stalled_with_pipe: VecDeque<usize>,
    finished: VecDeque<SendFinished>,
    pipes: Pipes,
    /// Until this time, splices are system calls.
    workerless_until: Option<Instant>,
    /// The number of `splice(2)` calls so far.
    inline_splices: u64,
}

/// The outcome of a transfer's request for a pipe.
enum PipeRequest {
    /// The transfer has a pipe.
    Granted,
    /// The transfer waits until another transfer releases a pipe.
    Queued,
}

impl Transfers {
    pub(crate) fn new(pipes_max: usize) -> Transfers {
        Transfers {
            table: Vec::new(),
            free: Vec::new(),
            ready: VecDeque::new(),
            waiting_for_pipe: VecDeque::new(),
            stalled_with_pipe: VecDeque::new(),
            finished: VecDeque::new(),
            pipes: Pipes::new(pipes_max),
            workerless_until: None,
            inline_splices: 0,
        }
    }

    fn is_workerless(&mut self) -> bool {
        self.workerless_until.take_if(|until| *until <= Instant::now());
        self.workerless_until.is_some()
    }

    pub(crate) fn has_finished(&self) -> bool {
        !self.finished.is_empty()
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.table.len() - self.free.len()
    }

    fn insert(&mut self, transfer: Transfer) -> usize {
        if let Some(index) = self.free.pop() {
            self.table[index] = Some(transfer);
            return index;
        }
        self.table.push(Some(transfer));
        self.table.len() - 1
    }

    fn get(&mut self, index: usize) -> &mut Transfer {
        self.table[index].as_mut().expect("only transfers under way are named")
    }

    /// Takes a transfer's pipe away, and wakes the transfer that has waited longest for one. An
    /// empty pipe goes back to the pool, and a pipe with bytes in it is closed.
    fn release_pipe(&mut self, index: usize) {
        let transfer = self.get(index);
        let Some(pipe) = transfer.pipe.take() else { return };
        if transfer.bytes_in_pipe == 0 {
            self.pipes.put_back(pipe);
        } else {
            transfer.rewind();
            self.pipes.discard(pipe);
        }
        if let Some(waiter) = self.waiting_for_pipe.pop_front() {
            self.ready.push_back(waiter);
        }
    }

    /// Gets a pipe for a transfer, if need be by taking pipes away from stalled transfers.
    ///
    /// # Errors
    /// No pipe is open, and none can be created.
    fn request_pipe(&mut self, index: usize) -> Result<PipeRequest, SendError> {
        if self.get(index).pipe.is_some() {
            return Ok(PipeRequest::Granted);
        }
        loop {
            let pipe = self.pipes.take().map_err(|errno| {
                // No transfer has a pipe to pass on, so the next waiter must try for itself.
                self.ready.extend(self.waiting_for_pipe.pop_front());
                SendError::NoPipe(errno.raw_os_error())
            })?;
            if let Some(pipe) = pipe {
                self.get(index).pipe = Some(pipe);
                return Ok(PipeRequest::Granted);
            }

            let Some(stalled) = self.stalled_with_pipe.pop_front() else {
                // All pipes belong to active transfers, one of which will pass its pipe on.
                self.waiting_for_pipe.push_back(index);
                return Ok(PipeRequest::Queued);
            };
            assert!(self.get(stalled).waits_for_socket, "no hop of a parked transfer is under way");
            self.release_pipe(stalled);
        }
    }
}

impl RingDisk {
    /// Starts to send `length` bytes of a file, from position `at`, to a non-blocking socket. The
    /// range must exist and never change.
    ///
    /// The next [`crate::disk::Disk::enter`] submits the transfer, and [`RingDisk::reap_send`]
    /// returns its outcome. The caller must keep the socket open until then. Otherwise the bytes
    /// would go to whatever is opened next with the same descriptor number.
    pub fn send_slice(
        &mut self,
        file: impl Into<SpliceFile>,
        at: Position,
        length: ByteCount,
        socket: BorrowedFd<'_>,
        token: u64,
    ) {
        let source = SpliceRange { file: file.into(), at, length, in_memory_until: None };
        self.send_range(source, socket, token);
    }

    /// Like [`RingDisk::send_slice`], for a caller that may have tested the range already.
    pub(crate) fn send_range(&mut self, range: SpliceRange, socket: BorrowedFd<'_>, token: u64) {
        let SpliceRange { file, at, length, in_memory_until } = range;
        if let Err(error) = self.check_can_send(socket) {
            self.report_send(token, Err(error));
            return;
        }
        let source = match self.pin_source(file.clone()) {
            Ok(source) => source,
            Err(error) => {
                self.report_send(token, Err(error));
                return;
            }
        };

        let index = self.transfers.insert(Transfer {
            token,
            socket: socket.as_raw_fd(),
            file,
            source,
            filler: in_memory_until.map_or(Filler::Undecided, |until| Filler::OwnThread { until }),
            at: at.0,
            bytes_in_file: length.0,
            bytes_in_pipe: 0,
            pipe: None,
            pending: 0,
            fill_result: None,
            drain_result: None,
            waits_for_socket: false,
            retries: 0,
        });
        self.transfers.ready.push_back(index);
    }

    /// Looks a file of this ring up in the table and pins its slot, so that no other file gets the
    /// slot during the transfer.
    fn pin_source(&mut self, source: SpliceFile) -> Result<SpliceFile<FileSlot>, SendError> {
        match source {
            SpliceFile::Own(file) => {
                let slot = self.files.slot_of(file).ok_or(SendError::File(errors::not_open()))?;
                self.files.pin(slot);
                Ok(SpliceFile::Own(slot))
            }
            SpliceFile::Lent(file) => Ok(SpliceFile::Lent(file)),
        }
    }

    fn check_can_send(&self, socket: BorrowedFd<'_>) -> Result<(), SendError> {
        if TRANSFERS_MAX <= self.transfers.in_flight() {
            return Err(SendError::TooMany);
        }
        let flags = rustix::fs::fcntl_getfl(socket)
            .map_err(|errno| SendError::Socket(errno.raw_os_error()))?;
        if flags.contains(OFlags::NONBLOCK) { Ok(()) } else { Err(SendError::Blocking) }
    }

    /// Queues an outcome for [`RingDisk::reap_send`].
    fn report_send(&mut self, token: u64, result: Result<(), SendError>) {
        self.transfers.finished.push_back(SendFinished { token, result });
    }

    /// Returns the outcome of a finished transfer. Transfers finish in any order.
    ///
    /// Whenever the ring's descriptor was readable, call this method until it returns `None`, as
    /// with [`crate::disk::Disk::reap`].
    pub fn reap_send(&mut self) -> Option<SendFinished> {
        self.handle_completions();
        self.push_continuing();
        self.push_sends();
        self.submit_pushed();
        self.transfers.finished.pop_front()
    }

    /// The number of transfers that have not finished.
    pub fn sends_in_flight(&self) -> usize {
        self.transfers.in_flight()
    }

    /// Whether there is a pipe that is large enough to make a splice worthwhile. Once the user has
    /// exceeded `fs.pipe-user-pages-soft`, new pipes have two pages, and a copy is ten times as
    /// fast.
    pub fn has_large_pipe(&mut self) -> bool {
        self.transfers.pipes.has_large()
    }

    /// The number of open pipes, including the idle ones.
    pub fn pipes_open(&self) -> usize {
        self.transfers.pipes.open_count()
    }

    /// Pushes the next entries of all transfers that are ready.
    pub(crate) fn push_sends(&mut self) {
        while let Some(index) = self.transfers.ready.pop_front() {
            if let Err(error) = self.splice_next(index) {
                self.end_transfer(index, Err(error));
            }
            // No event would come for the plans whose completions the splices have collected.
            self.push_continuing();
        }
    }

    /// Makes or starts a transfer's next splices. The call may collect completions.
    fn splice_next(&mut self, index: usize) -> Result<(), SendError> {
        if self.transfers.get(index).next_action() == Action::Hop {
            if let PipeRequest::Queued = self.transfers.request_pipe(index)? {
                return Ok(());
            }
            if !self.try_fill_by_syscall(index)? {
                let entries = self.transfers.get(index).hop_entries(index);
                self.counters.splices += 2;
                self.counters.linked_sqes += 1;
                self.push_transfer_entries(index, &entries);
                return Ok(());
            }
        }
        self.drain_by_syscall(index);
        Ok(())
    }

    fn advance_transfer(&mut self, index: usize, action: Action) {
        match action {
            Action::End(result) => self.end_transfer(index, result),
            Action::WaitForSocket => self.wait_for_socket(index),
            // The system calls may need a descriptor, which a completion's handler cannot wait for.
            Action::Drain | Action::Hop => self.transfers.ready.push_back(index),
        }
    }

    /// Polls a transfer's socket. The transfer keeps its pipe only if no other waits for one.
    fn wait_for_socket(&mut self, index: usize) {
        let transfer = self.transfers.get(index);
        transfer.waits_for_socket = true;
        let entry = transfer.poll_entry(index);
        self.push_transfer_entries(index, &[entry]);

        if !self.transfers.waiting_for_pipe.is_empty() {
            self.transfers.release_pipe(index);
        } else if self.transfers.get(index).pipe.is_some() {
            self.transfers.stalled_with_pipe.push_back(index);
        }
    }

    fn push_transfer_entries(&mut self, index: usize, entries: &[Entry]) {
        self.transfers.get(index).pending = entries.len();
        self.push(entries);
    }

    /// Handles the completion of one of a transfer's entries.
    pub(crate) fn complete_send(&mut self, ticket: Ticket, result: i32) {
        match ticket {
            Ticket::Fill { transfer: index } => {
                self.transfers.get(index).fill_result = Some(result);
                self.complete_splice(index);
            }
            Ticket::Drain { transfer: index } => {
                self.transfers.get(index).drain_result = Some(result);
                self.complete_splice(index);
            }
            Ticket::Writable { transfer: index } => self.complete_poll(index, result),
            _ => unreachable!("only tickets of transfers come here"),
        }
    }

    /// Advances the transfer if this was the last of its splices in the kernel.
    fn complete_splice(&mut self, index: usize) {
        let transfer = self.transfers.get(index);
        transfer.pending -= 1;
        if transfer.pending != 0 {
            return;
        }

        let has_lacked_worker = transfer.has_lacked_worker();
        let action = transfer.apply_results();
        if has_lacked_worker {
            crate::threads::note_limit();
            self.transfers.workerless_until = Some(Instant::now() + WORKERLESS_TIME);
        }
        self.continue_transfer(index, action);
    }

    /// Takes the action that follows a transfer's splices.
    fn continue_transfer(&mut self, index: usize, action: Action) {
        if self.is_shutting_down {
            self.end_transfer(index, Err(SendError::GivenUp));
        } else if action == Action::Hop && !self.transfers.waiting_for_pipe.is_empty() {
            // The transfer passes its pipe on, and queues after those that have waited longer.
            self.transfers.release_pipe(index);
            self.transfers.waiting_for_pipe.push_back(index);
        } else {
            self.advance_transfer(index, action);
        }
    }

    fn complete_poll(&mut self, index: usize, result: i32) {
        self.transfers.stalled_with_pipe.retain(|stalled| *stalled != index);
        let transfer = self.transfers.get(index);
        transfer.pending -= 1;
        transfer.waits_for_socket = false;
        if self.is_shutting_down {
            self.end_transfer(index, Err(SendError::GivenUp));
            return;
        }

        let action = if 0 <= result {
            // If the poll has reported an error of the socket, the next splice returns that error.
            transfer.next_action()
        } else if -result == Errno::CANCELED.raw_os_error() {
            Action::End(Err(SendError::GivenUp))
        } else {
            Action::End(Err(SendError::Socket(-result)))
        };
        self.advance_transfer(index, action);
    }

    fn end_transfer(&mut self, index: usize, result: Result<(), SendError>) {
        self.transfers.release_pipe(index);
        let transfer = self.transfers.table[index].take().expect("it was under way");
        assert_eq!(transfer.pending, 0, "the kernel still works on this transfer");
        self.transfers.free.push(index);
        if let SpliceFile::Own(slot) = transfer.source {
            self.files.unpin(slot);
        }
        self.report_send(transfer.token, result);
    }

    /// Abandons all transfers when the ring is dropped. Polls are canceled, but the caller must
    /// still wait for the splices that are in the kernel.
    pub(crate) fn give_up_sends(&mut self) {
        self.transfers.ready.clear();
        self.transfers.waiting_for_pipe.clear();
        for index in 0..self.transfers.table.len() {
            let Some(transfer) = &self.transfers.table[index] else { continue };
            if transfer.waits_for_socket {
                let poll_ticket = Ticket::Writable { transfer: index };
                let cancel = opcode::AsyncCancel::new(poll_ticket.encode()).build();
                self.push(&[cancel.user_data(Ticket::Cancel.encode())]);
            }
        }
    }

    /// Whether any transfer has an entry in the kernel.
    pub(crate) fn has_sends_in_kernel(&self) -> bool {
        self.transfers.table.iter().flatten().any(|transfer| 0 < transfer.pending)
    }
}
