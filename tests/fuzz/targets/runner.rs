//! Runs the cases of a target and notices panics on any thread, hangs and growth of the heap.
//!
//! A case follows from its seed alone and has many executions, each of one input.

use std::backtrace::Backtrace;
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::panic::{self, AssertUnwindSafe};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use super::dice::Dice;
use crate::counting;
use crate::size::sized;

/// Counted in ticks, so that a suspended process does not seem to hang.
const HANG_SECONDS: u32 = 90;
const FAILURES_MAX: usize = 100;
/// Heap for each byte of input: the largest decoded element against its fewest bytes.
const HEAP_PER_BYTE: u64 = 64;
/// Heap of a parser beside that. The test harness's own threads count too.
pub const PARSER_HEAP: u64 = 256 << 10;
/// Executions on mutants of one valid input.
const MUTANTS: usize = 200;

static EXECUTIONS: AtomicU64 = AtomicU64::new(0);
/// Where and why threads have panicked during this case.
static PANICS: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());
static CURRENT: Mutex<Current> = Mutex::new(Current { target: "", seed: 0, input: Vec::new() });

pub struct Target {
    /// That of its test.
    pub name: &'static str,
    /// Executions of a test run at the large size. The small size takes a third.
    pub slice: u64,
    /// Executions at `FUZZ_PERCENT=100`.
    pub long: u64,
    /// By how much one execution may grow the heap, beside [`HEAP_PER_BYTE`].
    pub heap: u64,
}

pub struct Case {
    pub dice: Dice,
    heap: u64,
    accepted: u64,
}

struct Current {
    target: &'static str,
    seed: u64,
    input: Vec<u8>,
}

impl Target {
    /// The caller is [`counting::alone`].
    pub fn run(&self, play: impl FnMut(&mut Case)) {
        let number = |name| std::env::var(name).ok().map(|text| text.parse::<u64>().expect(name));
        let slice = self.slice.div_ceil(sized(3, 1));
        let goal = number("FUZZ_PERCENT").map_or(slice, |percent| self.long * percent / 100);
        let began = cpu_seconds();
        let (accepted, findings) = self.search(number("FUZZ_SEED").unwrap_or(1), goal, play);
        let name = self.name;
        let count = EXECUTIONS.load(Ordering::Relaxed);
        let share = 100 * accepted / count.max(1);
        let seconds = cpu_seconds() - began;
        println!("\n{name:<20} {count:>10} executions {share:>3} % accepted {seconds:>7.1} s");
        assert!(findings.is_empty(), "{} findings, printed above", findings.len());
        let is_short = goal < self.slice && goal != slice;
        assert!(0 < share || is_short, "the inputs don't get past the first checks");
    }

    /// How many inputs were accepted, and one finding for each place that failed.
    fn search(&self, seed: u64, goal: u64, mut play: impl FnMut(&mut Case)) -> (u64, Vec<String>) {
        let mut case = Case { dice: Dice(0), heap: self.heap, accepted: 0 };
        let mut findings = BTreeMap::new();
        let mut failures = 0;
        let (running, ended) = mpsc::channel();
        let watchdog = std::thread::spawn(move || watch(&ended));
        let hook = panic::take_hook();
        panic::set_hook(Box::new(|info| lock(&PANICS).push((callers(), info.to_string()))));
        counting::ALARM.get_or_init(|| || give_up("the heap grows by gigabytes"));
        EXECUTIONS.store(0, Ordering::Relaxed);
        for seed in seed.. {
            *lock(&CURRENT) = Current { target: self.name, seed, input: Vec::new() };
            case.dice = Dice(Dice(seed).roll());
            // The hook has noted it.
            let _ = panic::catch_unwind(AssertUnwindSafe(|| play(&mut case)));
            if let Some((place, why)) = lock(&PANICS).drain(..).next() {
                findings.entry(place).or_insert_with_key(|place| {
                    let finding = finding(&format!("{why}\n{place}"));
                    // At once: a long run may be interrupted.
                    println!("\n{finding}");
                    finding
                });
                failures += 1;
            }
            if goal <= EXECUTIONS.load(Ordering::Relaxed) || failures == FAILURES_MAX {
                break;
            }
        }
        panic::set_hook(hook);
        drop(running);
        watchdog.join().expect("it only waits");
        (case.accepted, findings.into_values().collect())
    }
}

impl Case {
    /// `read` says whether the input was accepted.
    pub fn execute(&mut self, input: &[u8], read: impl FnOnce(&mut Dice) -> bool) {
        input.clone_into(&mut lock(&CURRENT).input);
        EXECUTIONS.fetch_add(1, Ordering::Relaxed);
        let (is_accepted, grown) = counting::growth(|| read(&mut self.dice));
        assert!(!has_panicked(), "another thread has panicked");
        let limit = self.heap + HEAP_PER_BYTE * input.len() as u64;
        assert!(grown <= limit, "the heap grew by {grown} bytes, the limit is {limit}");
        self.accepted += u64::from(is_accepted);
    }

    /// Executions on changed copies of a valid input.
    pub fn mutants(
        &mut self,
        valid: &[u8],
        change: impl Fn(&mut Dice, &mut Vec<u8>),
        mut read: impl FnMut(&[u8]) -> bool,
    ) {
        let mut input = Vec::new();
        for _ in 0..MUTANTS {
            valid.clone_into(&mut input);
            change(&mut self.dice, &mut input);
            self.execute(&input, |_| read(&input));
        }
    }
}

pub fn has_panicked() -> bool {
    !lock(&PANICS).is_empty()
}

fn watch(ended: &mpsc::Receiver<()>) {
    let mut seen = 0;
    let mut seconds = 0;
    while ended.recv_timeout(Duration::from_secs(1)) == Err(RecvTimeoutError::Timeout) {
        let count = EXECUTIONS.load(Ordering::Relaxed);
        seconds = if count == seen { seconds + 1 } else { 0 };
        seen = count;
        if seconds == HANG_SECONDS {
            give_up(&format!("no end after {seconds} s; panics: {:?}", lock(&PANICS)));
        }
    }
}

fn give_up(why: &str) {
    // Not `eprintln!`: what the harness has captured is lost with the process.
    let _ = writeln!(io::stderr(), "{}", finding(&format!("{why}\n{}", callers())));
    std::process::exit(1);
}

fn finding(why: &str) -> String {
    let Current { target, seed, input } = &*lock(&CURRENT);
    let input = input.escape_ascii();
    format!("{why}\ninput: b\"{input}\"\nagain: FUZZ_SEED={seed} scripts/dev/fuzz 0 {target}")
}

/// The innermost lines of this repository on the stack.
fn callers() -> String {
    let trace = Backtrace::force_capture().to_string();
    let ours = trace.lines().filter(|line| line.contains("at ./") && !line.contains(file!()));
    Vec::from_iter(ours.take(4)).join("\n")
}

fn cpu_seconds() -> f64 {
    let time = rustix::time::clock_gettime(rustix::time::ClockId::ProcessCPUTime);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[test]
fn planted_faults_are_reported_with_seed_and_input() {
    use std::hint::black_box;
    let _alone = counting::alone();
    type Fault = fn() -> bool;
    let faults: [(&str, Fault); 3] = [
        ("elsewhere", || std::thread::spawn(|| panic!("elsewhere")).join().is_ok()),
        ("overflow", || black_box(i32::MAX) + 1 == 0),
        ("the heap grew", || black_box(vec![vec![0_u8; 1_000]; 1_000]).is_empty()),
    ];
    let target = Target { name: "planted", slice: 1, long: 1, heap: PARSER_HEAP };
    for (word, fault) in faults {
        let (_, findings) = target.search(7, 1, |case| case.execute(b"a\xff", |_| fault()));
        for part in [word, r"a\xff", "FUZZ_SEED=7 "] {
            assert!(findings.concat().contains(part), "{part} in {findings:?}");
        }
    }
}
