//! `uringlog acl`.

use crate::serving::Serving;

/// These fields of each ACL that a command prints.
fn fields(server: &Serving, line: &str, keys: [&str; 2]) -> Vec<String> {
    let acls = server.json(line);
    let acls = acls.as_array().expect("a list").iter();
    acls.map(|acl| keys.map(|key| acl[key].as_str().expect("text")).join(" ")).collect()
}

#[test]
fn remove_undoes_add_in_kafkas_spelling_too() {
    let server = Serving::with_authorizer();
    let listed = || fields(&server, "acls --list --force", ["name", "operation"]).join(", ");
    for (options, expected) in [
        ("--consumer -t t -g g", "t READ, t DESCRIBE, g READ"),
        (
            "--producer --idempotent -t t --transactional-id x --resource-pattern-type PREFIXED",
            "t WRITE, t CREATE, t DESCRIBE, kafka-cluster IDEMPOTENT_WRITE, x WRITE, x DESCRIBE",
        ),
        ("--operation DescribeConfigs,alter-configs -t *", "* DESCRIBE_CONFIGS, * ALTER_CONFIGS"),
        ("--cluster --allow-host ::1", "kafka-cluster ALL"),
        ("--cluster kafka-cluster --operation Alter", "kafka-cluster ALTER"),
        ("--cluster=prod -t t --operation Describe", "t DESCRIBE, kafka-cluster DESCRIBE"),
    ] {
        let run = |action| server.say(&format!("acl {action} --allow-principal User:a {options}"));
        let planned = run("add --dry-run").fine();
        assert!(run("remove").failed().contains("no ACL has"));
        assert_eq!(run("--add --force").fine(), planned);
        assert_eq!(run("remove --dry-run").fine(), planned);
        assert_eq!(listed(), expected);
        assert_eq!(run("--remove --force").fine(), planned);
        run("remove --if-exists").fine();
        assert_eq!(listed(), "");
    }
}

#[test]
fn names_stay_text_and_everybodys_acls_go_only_by_force() {
    let server = Serving::with_authorizer();
    let shown = server.fine("acl add --deny-principal User:\x1b[2J --deny-host ::1 -g a -g b");
    assert!(!shown.contains('\x1b'), "{shown}");
    server.say("acl remove -g a").failed();
    server.say("acl remove --force").failed();
    server.fine("acl remove -g a --force");
    assert_eq!(fields(&server, "acl list", ["name", "host"]), ["b 0:0:0:0:0:0:0:1"]);
    assert_eq!(fields(&server, "acl list --principal User:b", ["name", "host"]), [""; 0]);
}

#[test]
fn what_would_never_match_is_refused_with_the_remedy() {
    let server = Serving::start();
    for (options, remedy) in [
        ("alice -t t", "User:NAME"),
        ("user:alice -t t", "User:NAME"),
        ("User:a,User:b -t t", "User:NAME"),
        ("User:a", "name a resource"),
        ("User:a -t app-*", "--pattern prefixed"),
        ("User:a -t t --pattern match", "literal or prefixed"),
        ("User:a -t t --allow-host 10.0.0.0/8", "one IP address"),
        ("User:a -t t --deny-host 10.0.0.1", "--deny-principal"),
        ("User:a -t t --consumer -g g --deny-host 10.0.0.1", "--deny-host"),
        ("User:a -g g --operation write", "only READ"),
        ("User:a -t t --consumer", "--group"),
        ("User:a -t t", "authorizer.class.name"),
    ] {
        let said = server.say(&format!("acl add --allow-principal {options}"));
        assert!(said.code != Some(0) && said.err.contains(remedy), "{options}: {said:?}");
    }
}
