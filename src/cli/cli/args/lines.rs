//! Tests of whole command lines: valid lines, the errors for wrong lines, and other spellings.

use super::tests::parsed;

#[test]
fn commands_of_the_manual() {
    for line in [
        "topic create t --partitions 3 --config retention.ms=-1 --config cleanup.policy=",
        "topic create a b --replication-factor 1 --if-not-exists --json",
        "topic list --bootstrap box:1 --internal",
        "topic ls -b box:1,box:2",
        "topic describe t u",
        "topic delete t --if-exists",
        "topic add-partitions t --total 4",
        "topic alter t --set a=b --unset c",
        "topic trim t --before 15m --partition 1",
        "produce t --partition 0 --key-separator , --acks 0 --batch-bytes 1000 -",
        "produce t -K : -H a=b -z zstd lines.txt",
        "consume t --partition 0 --from @5 --count 3 --follow --format %o:%s",
        "consume t --from 2026-11-30T14:00 --until now --with key,offset",
        "consume t -g workers -F --json --assignor cooperative-sticky --instance one --lag",
        "consume t u -g workers --protocol consumer --assignor uniform",
        "consume t --isolation read-committed",
        "offsets",
        "offsets t --at 15m --at @0 --partition 1",
        "config describe topic/t --all",
        "config set broker/1 log.retention.ms=1000 --dry-run",
        "config unset brokers log.retention.ms",
        "cluster describe --color never",
        "cluster features",
        "cluster image data --json",
        "cluster api-versions --broker 1",
        "cluster log-dirs --partitions --json",
        "group list --state empty",
        "group describe",
        "group describe g h --json",
        "group members g",
        "group reset g --to-earliest",
        "group reset g --topic t:0,2-4 --shift-by -5 --execute",
        "group reset g --all-topics --to-time 2026-11-30 --dry-run",
        "group reset g --by-duration PT1H --csv",
        "group reset g --from-file plan.csv --execute",
        "group delete g h",
        "group delete-offsets g --topic t",
        "bench produce t -n 10 --size 1 --rate 5 --linger-ms 1 --codec lz4 --acks 1",
        "bench consume t --duration 10s --json",
        "completions zsh",
        "man pages",
        "doctor --dir /tmp",
        "recover /srv/data --shards 2 --engine uring --config c.toml --set node.id=2",
    ] {
        parsed(line).unwrap_or_else(|error| panic!("{line}: {error}"));
    }
}

#[test]
fn what_is_wrong_is_said() {
    for (line, part) in [
        ("topic create a/b", "Topic name is invalid"),
        ("topic create t --partitions 0", "0 is not in 1"),
        ("topic create t --config x", "not NAME=VALUE"),
        ("topic alter t", "--config"),
        ("topic trim t", "--before"),
        ("topic list --bootstrap SSL://box:1", "is not HOST:PORT"),
        ("topic list --bootstrap 99999", "is no port"),
        ("topic --delete --list --topic t", "unexpected argument"),
        ("produce t --property parse.key=true", "--key-separator"),
        ("produce t -K \\n", "a newline ends the record"),
        ("consume t --from-beginning --from latest", "cannot be used with"),
        ("config describe --entity-type topics", "topic/NAME"),
        ("topic alter t --colour", "unexpected argument"),
        ("topic delete --force", "unexpected argument"),
        ("topic list --bootstrap box:1,:2", "is not HOST:PORT"),
        ("serve --shards 0", "0 is not in 1..=256"),
        ("serve --engine fast", "auto, uring, plain-file"),
        ("serve --http :9644", "write 9644 for this host only"),
        ("version", env!("CARGO_PKG_VERSION")),
        ("stop", "SIGTERM"),
        ("cluster -b", "a value is required"),
        ("profile create ../p -b box", "letters, digits"),
        ("recover", "<DIR>"),
        ("produce t --acks 2", "all, 1, 0"),
        ("produce t --partition -1", "-1"),
        ("produce t --codec brotli", "none, gzip, snappy, lz4, zstd"),
        ("consume t --from never", "earliest"),
        ("consume t --until earliest", "no place to stop"),
        ("consume t --group g --partition 1", "cannot be used with"),
        ("consume t --assignor range", "--group"),
        ("consume t --share g --group g", "cannot be used with"),
        ("consume t --share g --instance i", "cannot be used with"),
        ("consume t --lag", "--group"),
        ("consume t --json --format %s", "cannot be used with"),
        ("consume t --with colour", "timestamp, topic, partition, offset, key, headers, all"),
        ("offsets t --at yesterday", "is no time"),
        ("offsets --partition 1", "<TOPICS>"),
        ("config describe t", "topic/NAME, group/NAME, broker/ID, loggers/ID or brokers"),
        ("config set topic/t", "<NAME=VALUE>"),
        ("group reset g", "--to-earliest"),
        ("group reset g --to-earliest --to-latest", "cannot be used with"),
        ("group reset g --to-time tomorrow", "is no time"),
        ("group reset g --by-duration 1y", "is no span"),
        ("group reset g --to-offset -1", "-1"),
        ("group reset g --to-earliest --execute --dry-run", "cannot be used with"),
        ("group reset g --from-file f --topic t", "cannot be used with"),
        ("group reset g --to-earliest --topic t:x", "is no partition"),
        ("group delete-offsets g", "--topic"),
        ("bench produce t --linger-ms 1", "--rate"),
        ("bench produce t --duration soon", "is no span"),
        ("completions cmd", "bash, elvish, fish, powershell, zsh"),
    ] {
        let error = parsed(line).expect_err(line);
        assert!(error.contains(part), "{line}: {error}");
        assert!(!error.contains("as a value"), "{line}: {error}");
    }
}

#[test]
fn other_spellings_mean_the_same() {
    for (theirs, ours) in [
        ("produce --bootstrap-server box --topic t", "produce t -b box:9092"),
        ("produce a.txt -t t --broker-list PLAINTEXT://b:1", "produce t a.txt -b b:1"),
        ("start --http 9644 --listen 1", "serve --http 127.0.0.1:9644 --listen 127.0.0.1:1"),
        ("top --http 9644", "top --http 127.0.0.1:9644"),
        ("topic -b box produce t", "produce t -b box"),
        ("topic consume t --num 1", "consume t -n 1"),
        ("topic create t -r 3 -p 2", "topic create t --replication-factor 3 --partitions 2"),
        ("topic create produce", "topic create -- produce"),
        ("cluster -b health --json health", "cluster health -b health --json"),
        ("--profile=p -bbox group list", "group list --profile p -b box"),
        ("-b box topics --list", "topic list -b box"),
        ("context select p", "profile use p"),
        ("health -b 9093,[::1]", "health -b 127.0.0.1:9093,[::1]:9092"),
        ("consume --topic=t -o beginning --max-messages 1", "consume t -n 1"),
        ("consume -t t -t u -o end -G g", "consume t u --from latest -g g"),
        ("consume t --isolation-level read_committed", "consume t --isolation read-committed"),
        ("topics -b b:1 --create --topic t --set a=b", "topic create t -b b:1 --config a=b"),
        ("topic alter --topic t --config a=b", "topic alter t --set a=b"),
        ("config describe --topic t", "config describe topic/t"),
        ("config set --config a=b --broker 1", "config set broker/1 a=b"),
        ("consumer-groups --describe --members --group g", "group members g"),
        ("groups --reset-offsets -g g -t t --to-latest", "group reset g --topic t --to-latest"),
    ] {
        assert_eq!(parsed(theirs), Ok(parsed(ours).expect(ours)), "{theirs}");
    }
    parsed("consume --topic t --from-beginning -e").expect("both are the default");
    assert_ne!(parsed("consume -- -t u").expect("two topics"), parsed("consume u").expect("one"));
}
