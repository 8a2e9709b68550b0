//! How many bytes a second does the device write and read without a server?
//!
//! The figures are `write_limit` and `read_limit`, for each `turn`. The files are written once
//! beforehand, so that the file system allocates nothing during a turn.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use memmap2::MmapMut;

use crate::cell::{Context, Experiment};
use crate::failure::{Doing, ExperimentError};
use crate::measure::{f64_of, usize_of};
use crate::parameters::{Parameter, Scaled, number, scaled};
use crate::record::{Recorder, unit};

/// See the module.
pub const EXPERIMENT: Experiment = Experiment {
    name: "device-limit",
    question: "How many bytes a second does the device write and read without a server?",
    parameters: PARAMETERS,
    engines: &[],
    modes: &[],
    file_systems: true,
    seconds: Scaled { quick: 1, normal: 22, full: 160 },
    run,
};

const PARAMETERS: &[Parameter] = &[
    number("file_mib", scaled(1, 48, 256), 1..=100_000, "MiB", "of each of the eight files"),
    number("turns", scaled(1, 5, 15), 1..=1000, "", "of writing and of reading"),
    number("turn_ms", scaled(100, 2000, 5000), 10..=600_000, "ms", "of each"),
];

/// Each file has a thread with one request in flight.
const FILES: usize = 8;
const REQUEST_BYTES: u64 = 1 << 20;

#[derive(Clone, Copy)]
enum Operation {
    Write,
    Read,
}

/// A file that is open for direct I/O, and an aligned buffer for one request.
struct DirectFile {
    file: File,
    buffer: MmapMut,
    length: u64,
}

fn run(context: &Context, recorder: &mut Recorder) -> Result<(), ExperimentError> {
    let file_mib = context.parameters.number("file_mib");
    let mut files = Vec::new();
    for number in 0..FILES {
        let mut file = match DirectFile::create(&context.folder.join(number.to_string())) {
            Err(error) if error.kind() == io::ErrorKind::InvalidInput => {
                recorder.note("A file system that refuses direct I/O has no measured limit.");
                return Ok(());
            }
            created => created.doing("create a file for direct I/O")?,
        };
        file.fill(context, file_mib << 20)?;
        files.push(file);
    }

    for turn in 0..context.parameters.number("turns") {
        recorder.vary("turn", turn);
        let write_rate = measure(context, &mut files, Operation::Write)?;
        recorder.figure("write_limit", write_rate, unit::BYTES_PER_SECOND.told());
        let read_rate = measure(context, &mut files, Operation::Read)?;
        recorder.figure("read_limit", read_rate, unit::BYTES_PER_SECOND.told());
    }
    recorder.note(&format!(
        "For the device's limit, {FILES} threads each overwrite or read a file of {file_mib} MiB \
         with direct I/O, 1 MiB at a time. The time of the writes includes a final sync."
    ));
    Ok(())
}

/// Returns the bytes a second of all files together, in one turn.
fn measure(
    context: &Context,
    files: &mut [DirectFile],
    operation: Operation,
) -> Result<f64, ExperimentError> {
    let started = Instant::now();
    let until = started + Duration::from_millis(context.parameters.number("turn_ms"));
    let bytes: Result<u64, ExperimentError> = std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for file in files {
            threads.push(scope.spawn(move || file.repeat(context, operation, until)));
        }
        threads.into_iter().map(|thread| thread.join().expect("it returns its errors")).sum()
    });
    Ok(f64_of(bytes?) / started.elapsed().as_secs_f64())
}

impl DirectFile {
    fn create(path: &Path) -> io::Result<DirectFile> {
        let mut options = File::options();
        options.read(true).write(true).create_new(true).custom_flags(libc::O_DIRECT);
        let file = options.open(path)?;
        // A device may compress regular bytes, or skip zeros.
        let mut buffer = MmapMut::map_anon(usize_of(REQUEST_BYTES))?;
        File::open("/dev/urandom")?.read_exact(&mut buffer)?;
        Ok(DirectFile { file, buffer, length: 0 })
    }

    fn fill(&mut self, context: &Context, length: u64) -> Result<(), ExperimentError> {
        while self.length < length {
            context.check()?;
            self.file.write_all_at(&self.buffer, self.length).doing("fill a file")?;
            self.length += REQUEST_BYTES;
        }
        self.file.sync_all().doing("sync a file")
    }

    /// Goes through the file again and again, and returns the bytes that it has moved.
    fn repeat(
        &mut self,
        context: &Context,
        operation: Operation,
        until: Instant,
    ) -> Result<u64, ExperimentError> {
        let mut bytes = 0;
        while bytes == 0 || Instant::now() < until {
            context.check()?;
            let position = bytes % self.length;
            let outcome = match operation {
                Operation::Write => self.file.write_all_at(&self.buffer, position),
                Operation::Read => self.file.read_exact_at(&mut self.buffer, position),
            };
            outcome.doing("use a file with direct I/O")?;
            bytes += REQUEST_BYTES;
        }
        if let Operation::Write = operation {
            self.file.sync_data().doing("sync a file")?;
        }
        Ok(bytes)
    }
}
