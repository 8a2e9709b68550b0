//! The one module of the harness that holds `unsafe`: rings that own all memory their operations
//! point at, mapped files, tracepoint counters, and the placement of kernel workers.

pub mod cpu;

pub mod mapping;

pub mod priority;

pub mod write_ring;

use std::fs::File;
use std::io::{self, Read};
use std::mem;
use std::os::fd::{AsRawFd, FromRawFd, RawFd};
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use io_uring::squeue::Flags;
use io_uring::{IoUring, cqueue, opcode, squeue, types};
use memmap2::Mmap;
use uringlog::disk::Aligned;

use mapping::Mapping;

/// The most operations in a chain of linked ring entries. The writes to a log, its index and its
/// time index fit, with a sync.
pub const CHAIN_OPS_MAX: usize = 8;
/// The most buffers in one gathered write, which is the kernel's limit.
const WRITE_PARTS_MAX: usize = 1024;

/// One operation. It owns what the kernel reads from or writes to, and names files by descriptor:
/// a descriptor that was closed too early makes the operation fail, never touch memory.
pub enum Op {
    /// A gathered write at a position in bytes.
    Write { file: RawFd, parts: Vec<Bytes>, at: u64 },
    /// A write of whole blocks, as `O_DIRECT` needs it.
    WriteBlocks { file: RawFd, buffer: Aligned, at: u64 },
    /// `fdatasync`.
    Sync { file: RawFd },
    /// `recv` into the whole buffer.
    Receive { socket: RawFd, buffer: Vec<u8> },
    /// `send` of `buffer[..len]`.
    Send { socket: RawFd, buffer: Vec<u8>, len: usize },
    /// A send without a copy where the network allows it (`SEND_ZC`). It finishes when the kernel
    /// has released the buffer.
    SendZeroCopy { socket: RawFd, buffer: Vec<u8>, len: usize },
    /// `send` of `len` bytes of a mapped file.
    SendMapped { socket: RawFd, file: Arc<Mapping>, at: u64, len: u32 },
    /// Moves bytes between a file and a pipe or a pipe and a socket; the position is a file's.
    Splice { from: RawFd, at: Option<u64>, to: RawFd, len: u32 },
    /// Completes when the socket takes bytes again, or failed.
    PollWritable { socket: RawFd },
    /// Completes when the socket has bytes, or a connection to accept.
    PollReadable { socket: RawFd },
}

/// A completed chain: its operations with their buffers, and a result for each operation (a byte
/// count or a negative errno).
pub struct Finished {
    pub tag: u64,
    pub ops: Vec<Op>,
    pub results: Vec<i32>,
}

/// Owns the memory of one chain while the kernel may access it.
struct Slot {
    tag: u64,
    ops: Vec<Op>,
    vectors: Vec<Vec<libc::iovec>>,
    results: Vec<i32>,
    /// The number of operations that have not completed yet.
    pending: usize,
}

/// A raw ring for one thread. Every chain lives in a slot until its last completion.
pub struct Ring {
    ring: IoUring,
    slots: Vec<Option<Slot>>,
    free: Vec<usize>,
    unsubmitted: usize,
    /// Calls of `io_uring_enter` made through this type.
    pub enters: u64,
}

impl Ring {
    /// A ring with `SINGLE_ISSUER | COOP_TASKRUN`, the flags of the ring engine.
    pub fn new(entries: u32) -> io::Result<Self> {
        let ring = IoUring::builder()
            .setup_single_issuer()
            .setup_coop_taskrun()
            .setup_cqsize(entries.saturating_mul(4))
            .build(entries)?;
        Ok(Self { ring, slots: Vec::new(), free: Vec::new(), unsubmitted: 0, enters: 0 })
    }

    /// Chains that the kernel may still touch, queued ones included.
    #[cfg(test)]
    fn in_flight(&self) -> usize {
        self.slots.len() - self.free.len()
    }

    /// Queues one chain of linked operations. When the queue is full, it is submitted first.
    pub fn push(&mut self, tag: u64, mut ops: Vec<Op>) -> io::Result<()> {
        assert!(!ops.is_empty());
        assert!(ops.len() <= CHAIN_OPS_MAX);
        if self.unsubmitted + ops.len() > usize_of(self.ring.params().sq_entries()) {
            self.submit()?;
        }
        let vectors: Vec<_> = ops.iter().map(vectors_of).collect();
        let index = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            self.slots.len() - 1
        });
        let last = ops.len() - 1;
        let entries: Vec<squeue::Entry> = ops
            .iter_mut()
            .zip(&vectors)
            .enumerate()
            .map(|(member, (op, vector))| {
                let link = if member < last { Flags::IO_LINK } else { Flags::empty() };
                entry_of(op, vector).flags(link).user_data(user_data(index, member))
            })
            .collect();
        self.unsubmitted += entries.len();
        let results = vec![0; ops.len()];
        let pending = ops.len();
        // The slot takes the operations before the kernel can see the entries; the buffers that
        // the entries point at are heap blocks, which a move of their owner leaves in place.
        self.slots[index] = Some(Slot { tag, ops, vectors, results, pending });
        // SAFETY: `slots[index]` owns every buffer and vector these entries point at, until the
        // chain's last completion; `Drop` leaks what is still in flight.
        unsafe { self.ring.submission().push_multiple(&entries) }.map_err(io::Error::other)
    }

    /// Hands all queued chains to the kernel in one call.
    pub fn submit(&mut self) -> io::Result<()> {
        if self.unsubmitted > 0 {
            self.submit_and_wait(0)?;
        }
        Ok(())
    }

    /// Hands all queued chains over and waits for `want` completions.
    pub fn submit_and_wait(&mut self, want: usize) -> io::Result<()> {
        loop {
            self.enters += 1;
            match self.ring.submit_and_wait(want) {
                Ok(_) => break,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.unsubmitted = 0;
        Ok(())
    }

    /// Collects the chains whose last member has completed.
    pub fn reap(&mut self, finished: &mut Vec<Finished>) {
        for completion in self.ring.completion() {
            let (index, member) = split(completion.user_data());
            let slot = self.slots[index].as_mut().expect("a completion belongs to a chain");
            // A send without a copy completes twice: with its result, and when its buffer is free.
            if !cqueue::notif(completion.flags()) {
                slot.results[member] = completion.result();
            }
            if cqueue::more(completion.flags()) {
                continue;
            }
            slot.pending -= 1;
            if slot.pending == 0 {
                let slot = self.slots[index].take().expect("the slot was just used");
                self.free.push(index);
                drop(slot.vectors);
                finished.push(Finished { tag: slot.tag, ops: slot.ops, results: slot.results });
            }
        }
    }
}

impl Drop for Ring {
    fn drop(&mut self) {
        // The kernel cancels what is in flight some time after the descriptor is closed, so the
        // buffers of unfinished chains are leaked rather than freed.
        for slot in self.slots.drain(..).flatten() {
            mem::forget(slot);
        }
    }
}

/// Encodes a slot's index and an operation's place in its chain. [`split`] decodes them.
fn user_data(index: usize, member: usize) -> u64 {
    u64::try_from(index * CHAIN_OPS_MAX + member).expect("usize is 64 bits")
}

fn split(user_data: u64) -> (usize, usize) {
    let number = usize::try_from(user_data).expect("usize is 64 bits");
    (number / CHAIN_OPS_MAX, number % CHAIN_OPS_MAX)
}

fn usize_of(number: u32) -> usize {
    usize::try_from(number).expect("usize is 64 bits")
}

fn u32_of(number: usize) -> u32 {
    u32::try_from(number).expect("an operation moves less than 4 GiB")
}

fn vectors_of(op: &Op) -> Vec<libc::iovec> {
    let Op::Write { parts, .. } = op else { return Vec::new() };
    assert!(parts.len() <= WRITE_PARTS_MAX);
    let vector = |part: &Bytes| libc::iovec {
        iov_base: part.as_ptr().cast_mut().cast(),
        iov_len: part.len(),
    };
    parts.iter().map(vector).collect()
}

fn entry_of(op: &mut Op, vector: &[libc::iovec]) -> squeue::Entry {
    match op {
        Op::Write { file, at, .. } => {
            opcode::Writev::new(types::Fd(*file), vector.as_ptr(), u32_of(vector.len()))
                .offset(*at)
                .build()
        }
        Op::WriteBlocks { file, buffer, at } => {
            opcode::Write::new(types::Fd(*file), buffer.bytes().as_ptr(), u32_of(buffer.length()))
                .offset(*at)
                .build()
        }
        Op::Sync { file } => {
            opcode::Fsync::new(types::Fd(*file)).flags(types::FsyncFlags::DATASYNC).build()
        }
        Op::Receive { socket, buffer } => {
            opcode::Recv::new(types::Fd(*socket), buffer.as_mut_ptr(), u32_of(buffer.len())).build()
        }
        Op::Send { socket, buffer, len } => {
            let part = &buffer[..*len];
            opcode::Send::new(types::Fd(*socket), part.as_ptr(), u32_of(part.len())).build()
        }
        Op::SendZeroCopy { socket, buffer, len } => {
            let part = &buffer[..*len];
            opcode::SendZc::new(types::Fd(*socket), part.as_ptr(), u32_of(part.len())).build()
        }
        Op::SendMapped { socket, file, at, len } => {
            opcode::Send::new(types::Fd(*socket), file.pointer(*at, *len), *len).build()
        }
        Op::Splice { from, at, to, len } => {
            let at = at.map_or(-1, |at| i64::try_from(at).expect("a file is below 8 EiB"));
            opcode::Splice::new(types::Fd(*from), at, types::Fd(*to), -1, *len).build()
        }
        Op::PollReadable { socket } => {
            opcode::PollAdd::new(types::Fd(*socket), libc::POLLIN.unsigned_abs().into()).build()
        }
        Op::PollWritable { socket } => {
            opcode::PollAdd::new(types::Fd(*socket), libc::POLLOUT.unsigned_abs().into()).build()
        }
    }
}

/// Maps a file that nobody writes to or shortens any more, for reading.
pub fn map(file: &File) -> io::Result<Mmap> {
    // SAFETY: callers map indexes of sealed segments in folders of their own cell, which nothing
    // changes while the mapping lives; the mapping owns its pages until it is dropped.
    unsafe { Mmap::map(file) }
}

/// Starts writing a range of a file out and waits until the device has it (`sync_file_range` with
/// all three flags): neither metadata nor the device's own cache is made durable.
pub fn write_range_out(file: &File, at: i64, bytes: i64) -> io::Result<()> {
    let flags = libc::SYNC_FILE_RANGE_WAIT_BEFORE
        | libc::SYNC_FILE_RANGE_WRITE
        | libc::SYNC_FILE_RANGE_WAIT_AFTER;
    // SAFETY: the call takes numbers only; the descriptor is that of an open file.
    let outcome = unsafe { libc::sync_file_range(file.as_raw_fd(), at, bytes, flags) };
    if outcome == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Counts how often one thread passes a kernel tracepoint.
pub struct TraceCount(File);

/// The first 64 bytes of the kernel's `perf_event_attr`, its oldest version.
#[repr(C)]
#[derive(Default)]
struct PerfAttributes {
    kind: u32,
    size: u32,
    config: u64,
    sample_period: u64,
    sample_type: u64,
    read_format: u64,
    flags: u64,
    wakeup_events: u32,
    breakpoint_type: u32,
    config1: u64,
}

impl TraceCount {
    /// Counts `event` (for example `raw_syscalls/sys_enter`) in `thread` and in the threads that it
    /// starts from now on. Returns `None` without tracefs or without the right to it.
    pub fn open_with_children(event: &str, thread: i32) -> Option<Self> {
        /// The bit `inherit` of `perf_event_attr`.
        const INHERIT: u64 = 1 << 1;
        /// `PERF_TYPE_TRACEPOINT` and `PERF_FLAG_FD_CLOEXEC` of the kernel's `perf_event.h`.
        const TRACEPOINT: u32 = 2;
        const CLOSE_ON_EXEC: libc::c_ulong = 8;
        let path = Path::new("/sys/kernel/tracing/events").join(event).join("id");
        let config = std::fs::read_to_string(path).ok()?.trim().parse().ok()?;
        let attributes = PerfAttributes {
            kind: TRACEPOINT,
            size: u32_of(size_of::<PerfAttributes>()),
            config,
            flags: INHERIT,
            ..PerfAttributes::default()
        };
        let pointer: *const PerfAttributes = &raw const attributes;
        // SAFETY: the kernel reads `size` bytes of `attributes`, a local that outlives the call.
        let number = unsafe {
            libc::syscall(libc::SYS_perf_event_open, pointer, thread, -1, -1, CLOSE_ON_EXEC)
        };
        let descriptor = RawFd::try_from(number).ok().filter(|number| *number >= 0)?;
        // SAFETY: the call returned a new descriptor that nothing else owns.
        Some(Self(unsafe { File::from_raw_fd(descriptor) }))
    }

    /// The count so far.
    pub fn read(&self) -> Option<u64> {
        let mut bytes = [0; size_of::<u64>()];
        (&self.0).read_exact(&mut bytes).ok()?;
        Some(u64::from_ne_bytes(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(ops: Vec<Op>) -> Finished {
        let mut ring = Ring::new(8).expect("a ring");
        let want = ops.len();
        ring.push(7, ops).expect("room for a chain");
        ring.submit_and_wait(want).expect("completions");
        let mut finished = Vec::new();
        ring.reap(&mut finished);
        assert_eq!(ring.in_flight(), 0);
        finished.pop().expect("the chain has ended")
    }

    #[test]
    fn a_chain_writes_in_order_and_stops_at_the_first_failure() {
        if crate::refusal::lacks_io_uring() {
            return;
        }
        let file = tempfile::tempfile().expect("a temporary file");
        let whole = file.as_raw_fd();
        let refused = -1;
        let write = |file, at| Op::Write { file, parts: vec!["ab".into(), "c".into()], at };
        let done = outcome(vec![write(whole, 0), write(refused, 0), write(whole, 3)]);
        assert_eq!((done.tag, done.ops.len()), (7, 3));
        assert_eq!(done.results, [3, -libc::EBADF, -libc::ECANCELED]);
        assert_eq!(file.metadata().expect("its length").len(), 3);
        let done = outcome(vec![write(whole, 3), Op::Sync { file: whole }]);
        assert_eq!(done.results, [3, 0]);
    }
}
