//! Buffers and files for direct writes.

use std::fs::File;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::Path;

use uringlog::disk::Aligned;

use crate::failure::{DoingTo, ExperimentError};
use crate::sys::{Finished, Op};

/// A growing buffer that begins on a block boundary.
pub struct Blocks {
    pub memory: Aligned,
    pub filled: usize,
}

impl Blocks {
    pub fn new(capacity: usize) -> Blocks {
        Blocks { memory: Aligned::new(capacity), filled: 0 }
    }

    /// Checks that a chain has written all its bytes, and takes its buffer back, empty.
    pub fn reclaim(chain: Finished) -> Result<Blocks, ExperimentError> {
        let mut memory = None;
        for (op, result) in chain.ops.into_iter().zip(chain.results) {
            let expected: usize = match op {
                Op::WriteBlocks { buffer, .. } => memory.insert(buffer).length(),
                Op::Write { parts, .. } => parts.iter().map(|part| part.len()).sum(),
                _ => 0,
            };
            let source = match usize::try_from(result) {
                Ok(written) if written == expected => continue,
                Ok(_) => io::Error::other("a short write"),
                Err(_) => io::Error::from_raw_os_error(-result),
            };
            return Err(ExperimentError::Io { doing: "write the floor's files", source });
        }
        Ok(Blocks { memory: memory.expect("every chain has a direct write"), filled: 0 })
    }

    pub fn bytes(&mut self) -> &[u8] {
        &self.memory.memory_mut()[..self.filled]
    }

    pub fn push(&mut self, bytes: &[u8]) {
        let start = self.filled;
        let end = self.filled + bytes.len();
        if self.memory.capacity() < end {
            let mut larger = Aligned::new(2 * end);
            larger.memory_mut()[..start].copy_from_slice(self.bytes());
            self.memory = larger;
        }
        self.memory.memory_mut()[start..end].copy_from_slice(bytes);
        self.filled = end;
    }
}

/// Opens an existing file with `flags`, and with `O_DIRECT` unless its file system refuses that.
pub fn open_direct(path: &Path, flags: i32) -> Result<File, ExperimentError> {
    let open = |flags: i32| File::options().write(true).custom_flags(flags).open(path);
    match open(flags | libc::O_DIRECT) {
        Err(error) if error.kind() == io::ErrorKind::InvalidInput => open(flags),
        opened => opened,
    }
    .doing_to("open", path)
}
