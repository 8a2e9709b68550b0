//! Named connections: which address and credentials a command uses, and the files that hold them.

use std::fs;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::Path;
use std::process::Command;

use crate::serving::{PROGRAM, Said, Serving, said};

const PASSWORD: &str = r#"s3cret\"'${env:X}#"#;
const FILE: &str = "uringlog/profiles/p.toml";

/// Runs a line without HOME. Words that begin with `URINGLOG_` are variables.
fn run(home: &Path, line: &str) -> Said {
    let (variables, words): (Vec<_>, Vec<_>) =
        line.split(' ').partition(|word| word.starts_with("URINGLOG_"));
    let mut command = Command::new(PROGRAM);
    command.args(words).current_dir(home).env_clear().env("XDG_CONFIG_HOME", home);
    command.envs(variables.iter().filter_map(|pair| pair.split_once('=')));
    said(command, b"")
}

#[test]
fn credentials_go_only_where_they_are_meant_to() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let home = directory.path().to_owned();
    let settings = "listeners=SASL_PLAINTEXT://127.0.0.1:0\nsasl.enabled.mechanisms=SCRAM-SHA-512\n\
                    uringlog.first.user=ada\nuringlog.first.password.file=password\n";
    fs::write(home.join("settings"), settings).expect("written");
    fs::write(home.join("password"), PASSWORD).expect("written");
    let mut serve = Command::new(PROGRAM);
    serve.args(["serve", "--dir", "data", "--config", "settings"]).current_dir(&home);
    let server = Serving::spawn(serve, directory);
    // Profiles don't resolve names, so OTHER counts as another address of the same server.
    let other = server.address.replace("127.0.0.1", "localhost");
    let say =
        |line: &str| run(&home, &line.replace("OWN", &server.address).replace("OTHER", &other));
    say("profile create p -b OWN --user ada --password-file password --use").fine();
    for line in [
        "topic create t",
        "produce t",
        "consume t",
        "cluster",
        "user list -b OWN",
        "--profile p topic list -b OTHER",
        "URINGLOG_BOOTSTRAP=OTHER URINGLOG_COMMAND_CONFIG=absent topic list --profile p",
        "profile show",
        "profile show p --json",
        "profile list --json",
    ] {
        assert!(!say(line).fine().contains("s3cret"), "{line}");
    }
    say("profile create bare -b OWN").fine();
    for (line, part) in [
        ("topic list -b OTHER", "profile p was not used"),
        ("URINGLOG_PROFILE=p URINGLOG_BOOTSTRAP=OTHER topic list", "profile p was not used"),
        ("URINGLOG_PROFILE= topic list -b OWN", "SASL"),
        ("URINGLOG_SASL_PASSWORD=wrong topic list", "used profile p"),
        ("topic list --profile p --command-config /dev/null", "but not its TLS and SASL"),
        ("URINGLOG_LISTENERS=PLAINTEXT://127.0.0.1:1 health", "127.0.0.1:1"),
        ("URINGLOG_SASL_PASSWORD=wrong topic list", "--force and:\n    --user NAME"),
        ("topic list --profile absent", "XDG_CONFIG_HOME"),
        ("topic list --profile bare", "--user NAME"),
        ("topic list --profile P", "did you mean p?"),
        ("profile create p -b OWN", "--force"),
        ("profile create q -b OWN --tls-ca absent.pem", "/absent.pem"),
    ] {
        let error = say(line).failed();
        assert!(error.contains(part), "{line}: {error}");
    }
    assert!(!say("topic list --command-config absent").failed().contains("used profile"));
    say("profile delete bare").fine();
    assert!(say("profile delete p").fine().contains("no default profile"));
    assert_eq!(say("profile list --json").fine(), "[]\n");
}

#[test]
fn suggested_commands_repeat_the_typed_connection() {
    let server = Serving::start();
    let directory = tempfile::tempdir().expect("a directory");
    let home = directory.path();
    let own = |text: &str| text.replace("OWN", &server.address);
    fs::write(home.join("a;b"), "").expect("written");
    fs::write(home.join("old.csv"), "id,time\n1,2001-01-01T00:00:00Z\n").expect("written");
    server.fine("topic create t");
    run(home, &own("profile create p -b OWN")).fine();
    for (line, part) in [
        ("produce t old.csv --time-field time --profile p", "retention.ms=-1 --profile p\n"),
        ("topic describe u -b OWN --profile=", "`uringlog topic list -b OWN --profile ''`"),
        ("group describe u -b OWN --command-config a;b", "list -b OWN --command-config 'a;b'`"),
        ("URINGLOG_PROFILE=p topic describe u", "`uringlog topic list`"),
    ] {
        let error = run(home, &own(line)).err;
        assert!(error.contains(&own(part)), "{line}: {error}");
    }
}

#[test]
fn a_dry_run_of_produce_uses_no_profile() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let home = directory.path();
    fs::write(home.join("a.csv"), "id,name\n1,ada\n").expect("written");
    run(home, "produce t a.csv --input-format csv --dry-run --profile absent").fine();
    run(home, "profile create p -b localhost:1 --use").fine();
    let error = run(home, "produce t absent.csv --input-format csv --dry-run").failed();
    assert!(!error.contains("profile"), "{error}");
}

#[test]
fn the_file_is_private_and_can_be_linked_and_edited() {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let home = directory.path();
    let target = directory.path().join("target");
    fs::create_dir_all(home.join("uringlog/profiles")).expect("created");
    symlink("../../target", home.join(FILE)).expect("linked");
    fs::write(home.join("client"), "bootstrap.servers=box\nacks=1\n").expect("written");
    run(home, "profile create p --command-config client").fine();
    assert_eq!(
        fs::read_to_string(&target).expect("read"),
        "\"bootstrap.servers\" = \"box:9092\"\n"
    );
    assert_eq!(fs::metadata(&target).expect("it exists").permissions().mode() & 0o777, 0o600);
    for (text, part) in [
        ("\u{feff}# mine\r\n\r\nBootstrap.Servers = ['a', 'b:1']\r\n", "= a:9092,b:1\n"),
        ("bootstrap.servers = 'a'\nsasl.pasword = 's3cret'", "sasl.pasword = (hidden)"),
        ("bootstrap.servers = 'a'\nsasl.password = s3cret", "p.toml:2: "),
        ("\nsecurity.protocl = 'SSL'", "did you mean security.protocol?"),
        ("\nsecurity.protocol = 'TLS'", "p.toml:2: set security.protocol"),
        ("user = 'ada'", "sasl.username"),
        ("password = 's3cret'", "sasl.password"),
        ("", "add a line bootstrap.servers"),
    ] {
        fs::write(&target, text).expect("written");
        let Said { out, err, .. } = run(home, "profile show p");
        let both = out + &err;
        assert!(both.contains(part) && !both.contains("s3cret"), "{text}: {both}");
    }
}
