//! The examples at the end of each command's help and man page.

/// An example appears in the help of the command that it runs. A subcommand's first example also
/// appears in the help of its parent.
const EXAMPLES: &[&str] = &[
    "uringlog serve --dir /var/lib/uringlog/data",
    "uringlog serve --listen 0.0.0.0:9092 --advertise kafka.example.org:9092",
    "uringlog serve --config uringlog.toml --http 9644",
    "uringlog serve --join c1:9093,c2:9093 --node-id 4 --listen k4:9092",
    "uringlog recover /var/lib/uringlog/data",
    "uringlog backup /var/lib/uringlog/data /mnt/backup/uringlog",
    "uringlog backup data backup --rate 50MB --json",
    "uringlog backup data s3://backups/edge-1 --keep 7",
    "uringlog restore s3://backups/edge-1 --list",
    "uringlog restore s3://backups/edge-1 data",
    "uringlog restore /mnt/backup/uringlog /var/lib/uringlog/data",
    "uringlog remote claim /var/lib/uringlog/data",
    "uringlog remote take-over /var/lib/uringlog/data",
    "uringlog remote take-over data --topic flights",
    "uringlog remote download /var/lib/uringlog/data",
    "uringlog remote download data --topic flights --config uringlog.toml",
    "uringlog remote repair /var/lib/uringlog/data",
    "uringlog remote repair data --topic flights --accept-loss",
    "uringlog topic create flights --partitions 3",
    "uringlog topic create users --config cleanup.policy=compact",
    "uringlog topic list",
    "uringlog topic describe flights",
    "uringlog topic delete flights --dry-run",
    "uringlog topic add-partitions flights --total 6",
    "uringlog topic alter flights -c retention.ms=7d -c retention.bytes=10GiB",
    "uringlog topic trim flights --before 2d --dry-run",
    "uringlog group list",
    "uringlog group describe departures",
    "uringlog group members departures",
    "uringlog group reset departures --to-earliest",
    "uringlog group reset departures --topic flights --to-time 2h --execute",
    "uringlog group reset workers --share -t flights --to-earliest --execute",
    "uringlog group delete departures",
    "uringlog group delete-offsets departures --topic flights",
    "uringlog transaction list",
    "uringlog transaction list --all --json",
    "uringlog transaction describe billing-1",
    "uringlog transaction abort billing-1",
    "uringlog transaction abort --topic flights --partition 0 --start-offset 42",
    "uringlog forward status",
    "uringlog forward drain --timeout 1h",
    "uringlog forward skip flights --partition 0 --offset 42 --dry-run",
    "echo hello | uringlog produce flights",
    r"uringlog produce flights -K '\t' flights.tsv  # key, tab, value",
    "echo ada: | uringlog produce users -K : -Z  # a tombstone for ada",
    "uringlog produce pictures --whole a.png b.png  # two records",
    "uringlog produce events events.csv --key-field id --time-field time",
    "tail -F app.log | uringlog produce logs --wait forever --skip-invalid",
    "uringlog consume flights",
    "uringlog consume flights --from -5  # the last five records",
    "uringlog consume flights --from 15m --follow --with key,offset",
    "uringlog consume flights --group departures --json",
    "uringlog consume flights --share workers --follow --exec ./handle-job",
    "uringlog offsets flights --at 1h",
    "uringlog config describe topic/flights --all",
    "uringlog config set topic/flights retention.ms=-1  # keep for ever",
    "uringlog config set group/workers share.auto.offset.reset=earliest",
    "uringlog config unset topic/flights retention.ms",
    "uringlog config check /etc/kafka/server.properties",
    "uringlog acl list",
    "uringlog acl list --topic flights --pattern match  # all that apply to it",
    "uringlog acl add --allow-principal User:ada --producer --topic flights",
    "uringlog acl add --allow-principal User:bob --consumer -t flights -g board",
    "uringlog acl add --deny-principal User:bob --topic hr. --pattern prefixed",
    "uringlog acl remove --allow-principal User:ada --producer --topic flights",
    "uringlog acl remove --principal User:bob --dry-run",
    "uringlog cluster status --all",
    "uringlog cluster health",
    "uringlog cluster health --safe-to-restart 2 --wait 10m",
    "uringlog cluster describe",
    "uringlog cluster features",
    "uringlog cluster api-versions",
    "uringlog cluster log-dirs --partitions",
    "uringlog cluster image /var/lib/kafka/data",
    "uringlog cluster reassign --replicas 3 --min-isr 2",
    "uringlog cluster reassign --without 2 --dry-run",
    "uringlog cluster reassign --topic flights --to 3,4,5 --throttle 50MB",
    "uringlog cluster reassign --cancel",
    "uringlog cluster rebalance --dry-run",
    "uringlog cluster rebalance --throttle 50MB --yes",
    "uringlog cluster elect",
    "uringlog cluster elect --unclean --topic flights --partition 0 --dry-run",
    "uringlog cluster unregister 2",
    "uringlog cluster found /var/lib/uringlog/data",
    "uringlog cluster seed cluster-founding.checkpoint /var/lib/kafka/metadata",
    "uringlog cluster leave /var/lib/uringlog/data --dry-run",
    "uringlog cluster accept /var/lib/uringlog/data --dry-run",
    "uringlog user add ada --password-file ada.txt",
    "uringlog user list --command-config admin.properties",
    "uringlog user delete ada",
    "uringlog quota list",
    "uringlog quota set --user ada producer_byte_rate=10MB",
    "uringlog quota set --default-client-id consumer_byte_rate=50MB",
    "uringlog quota set --ip 192.0.2.7 connection_creation_rate=20",
    "uringlog quota delete --user ada",
    "uringlog health --bootstrap localhost:9092 --timeout 2s",
    "uringlog top",
    "uringlog top --http localhost:9644 --sort size --once",
    "uringlog bench produce flights --duration 10s --size 100",
    "uringlog bench consume flights",
    "uringlog profile create prod -b k1,k2 --tls-ca ca.pem --user ada --use",
    "uringlog profile create test -b test:9092 --command-config client.properties",
    "uringlog profile use prod",
    "uringlog profile list",
    "uringlog profile show prod",
    "uringlog profile delete test",
    "uringlog completions bash > /etc/bash_completion.d/uringlog",
    "uringlog man /usr/local/share/man/man1",
    "uringlog doctor --dir /var/lib/uringlog/data",
    "uringlog dump data/flights-0/00000000000000000000.log",
    "uringlog verify /var/lib/kafka/data",
    "uringlog verify /var/lib/uringlog/data --remote",
    "uringlog explain data/flights-0",
    "uringlog repair /var/lib/kafka/data --to /srv/repaired",
    "uringlog decode-flat records.bin",
];

/// The commands whose first examples appear in the program's own help.
const FIRST_STEPS: &[&str] = &["serve", "topic", "produce", "consume"];

/// Adds the examples to a command and to all of its subcommands. `parent_path` has the words that
/// lead to the command, each followed by a space. It is empty for the program itself.
pub(super) fn add_to(command: clap::Command, parent_path: &str) -> clap::Command {
    let path = format!("{parent_path}{} ", command.get_name());
    let lines: Vec<&str> = if command.has_subcommands() {
        let subcommands: Vec<&str> =
            command.get_subcommands().map(clap::Command::get_name).collect();
        let featured = if parent_path.is_empty() { FIRST_STEPS } else { &subcommands };
        let first_example = |name: &&str| examples_of(&format!("{path}{name} ")).next();
        featured.iter().filter_map(first_example).collect()
    } else {
        examples_of(&path).collect()
    };
    let command = command.after_help(format!("Examples:\n  {}", lines.join("\n  ")));
    command.mut_subcommands(|subcommand| add_to(subcommand, &path))
}

fn examples_of(path: &str) -> impl Iterator<Item = &'static str> {
    // A path ends in a space, which an example without arguments lacks.
    EXAMPLES.iter().copied().filter(move |line| format!("{line} ").contains(path))
}

#[cfg(test)]
mod tests {
    use super::super::CommandLine;
    use super::super::tests::parsed;
    use super::*;
    use crate::cli::Version;

    #[test]
    fn every_example_is_taken_and_fits_a_terminal() {
        for example in EXAMPLES {
            let (_, line) = example.split_once("uringlog ").expect(example);
            let line = line.split(['#', '>']).next().expect("a first piece").replace('\'', "");
            parsed(&line).unwrap_or_else(|error| panic!("{example}: {error}"));
            assert!(example.len() <= 78, "{example}");
        }
    }

    #[test]
    fn every_command_has_one() {
        let mut commands = vec![CommandLine::definition(Version::default())];
        while let Some(command) = commands.pop() {
            let text = command.get_after_help().expect("it was added").to_string();
            assert!(text.contains(command.get_name()), "{} has no example", command.get_name());
            commands.extend(command.get_subcommands().cloned());
        }
    }
}
