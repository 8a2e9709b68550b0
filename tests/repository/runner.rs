//! `scripts/test` with stages that the tests supply: what it counts, and what it leaves behind.

use std::fs;
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};
use tempfile::TempDir;

use crate::pages::{read, top};
use crate::skip::skip;

/// Makes every stage pass at once, and keeps the script from building or installing anything.
const IDLE_STAGES: &str = r#"
    for name in $(compgen -A function stage_); do eval "$name() { :; }"; done
    need_test_tools() { :; }
    target_dir() { echo "$top/target"; }
"#;

/// Runs a test that skips under libtest, which captures its output and counts it as passed.
const RUST_STAGE: &str =
    r#"stage_unit() { SKIP_REQUESTED=1 "$PROGRAM" --exact runner::a_skip_is_no_pass; }"#;

/// A copy of the scripts in which `definitions` replace the stages.
pub struct Runner(pub TempDir);

impl Runner {
    pub fn new(definitions: &str, allowed_skips: &str) -> Runner {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let mut shell = Command::new("sh");
        shell
            .args(["-c", r#"cp -a "$0" . && mkdir -p tests/data target"#])
            .arg(top().join("scripts"));
        assert!(shell.current_dir(&folder).status().expect("sh runs").success());
        let script = read(top().join("scripts/test"));
        let (functions, rest) = script.split_once("\nfilter=() run=").expect("the arguments");
        let script = format!("{functions}\n{IDLE_STAGES}\n{definitions}\nfilter=() run={rest}");
        // A child writes the script: a file that this process has had open could be busy.
        let mut shell = Command::new("sh");
        shell.args(["-c", r#"printf %s "$0" >scripts/test"#, &script]);
        assert!(shell.current_dir(&folder).status().expect("sh runs").success());
        let list = folder.path().join("tests/data/allowed-skips.txt");
        fs::write(list, allowed_skips).expect("it is ours");
        Runner(folder)
    }

    pub fn command(&self, arguments: &[&str]) -> Command {
        // In the background of a script the runner would inherit an ignored SIGINT.
        let mut command = Command::new("env");
        command.arg("--default-signal=INT").arg(self.0.path().join("scripts/test"));
        command.args(arguments).env("TMPDIR", self.0.path().join("target")).env_remove("CI");
        command.env("PROGRAM", std::env::current_exe().expect("this program"));
        command.env("PYTHONPATH", top().join("tests"));
        command
    }

    /// Asserts the run's last line and the status that follows from it, and returns its output.
    pub fn ends_with(&self, arguments: &[&str], ending: &str) -> String {
        let output = self.command(arguments).output().expect("it runs");
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(text.ends_with(&format!("{ending}\n")), "{text}\n{output:?}");
        assert_eq!(output.status.success(), ending.contains(" 0 failed"), "{text}");
        text
    }
}

#[test]
fn a_skip_is_no_pass() {
    // The stage runs this test again, as the one that skips.
    if std::env::var_os("SKIP_REQUESTED").is_some() {
        skip("one engine is missing");
        skip("so is the other");
        return;
    }
    let others = r#"
        stage_cuts() { skip power-cuts "no root"; }
        stage_bucket() {
            python3 -Bc 'from system.support import skips; skips.report("a::b", "no\nstore")'
            echo "2 passed, 0 failed, 1 skipped"
        }"#;
    let runner = Runner::new(&format!("{RUST_STAGE}{others}"), "");
    runner.ends_with(&["format"], "\n1 passed, 0 failed");
    runner.ends_with(&["unit"], "\n0 passed, 0 failed, 1 skipped");
    let stages = ["format", "unit", "cuts", "bucket"];
    let text = runner.ends_with(&stages, "\n3 passed, 0 failed, 3 skipped");
    let (_, summary) = text.split_once("\nskipped, whole or in part:\n").expect("a list");
    for line in [
        "unit: repository::runner::a_skip_is_no_pass: one engine is missing\n",
        "cuts: power-cuts: no root\n",
        "bucket: a::b: no store\n",
        "2 passed   0 failed   1 skipped\n",
    ] {
        assert!(summary.contains(line), "{line} is not in {summary}");
    }
}

#[test]
fn a_full_run_fails_for_a_skip_that_is_not_listed_with_its_reason() {
    let stage = r#"stage_cuts() { skip power-cuts "no root"; }"#;
    let listed = Runner::new(stage, "power-cuts: no root\n");
    listed.ends_with(&["full"], " passed, 0 failed, 1 skipped");
    let unlisted = Runner::new(stage, "power-cuts: no FUSE\n");
    let text = unlisted.ends_with(&["full"], " passed, 1 failed");
    assert!(text.contains("allowed-skips.txt lacks power-cuts: no root"), "{text}");
}

/// Starts a stage whose server is an orphan in a session of its own. The server runs `prelude`, the
/// stage goes on with `sequel`, and `interrupt` gets the runner's id.
fn assert_server_ends(prelude: &str, sequel: &str, interrupt: impl FnOnce(Pid)) {
    let stage = format!(
        r#"stage_unit() {{
            echo "server $(setsid -f sh -c '{prelude}; echo $$; exec sleep 600 >&- 2>&-')"
            {sequel}
        }}"#
    );
    let runner = Runner::new(&stage, "");
    let mut command = runner.command(&["unit"]);
    let mut run = command.process_group(0).stdout(Stdio::piped()).spawn().expect("it runs");
    let output = BufReader::new(run.stdout.take().expect("it is piped"));
    let mut lines = output.lines().map_while(Result::ok);
    let server = lines.find_map(|line| line.strip_prefix("server ")?.parse::<u32>().ok());
    let server = Path::new("/proc").join(server.expect("the server has started").to_string());
    interrupt(Pid::from_child(&run));
    let deadline = Instant::now() + Duration::from_secs(120);
    while server.exists() {
        assert!(Instant::now() < deadline, "{} is left behind", server.display());
        std::thread::sleep(Duration::from_millis(20));
    }
    assert!(!run.wait().expect("it ends").success());
}

#[test]
fn a_failed_run_ends_even_a_server_that_ignores_sigterm_and_no_other_process() {
    let mut bystander = Command::new("cat").stdin(Stdio::piped()).spawn().expect("it runs");
    assert_server_ends(r#"trap "" TERM"#, "false", |_| ());
    assert!(bystander.wait().expect("it ends with its input").success());
}

#[test]
fn an_interrupted_run_leaves_no_server() {
    for signal in [Signal::INT, Signal::TERM, Signal::KILL] {
        for send in [kill_process, kill_process_group] {
            assert_server_ends(":", "sleep 600", |run| send(run, signal).expect("it runs"));
        }
    }
}
