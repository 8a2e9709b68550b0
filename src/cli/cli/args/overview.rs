//! The list of commands in `uringlog --help`. Clap has only one heading for all subcommands, so
//! the groups are written into the help's template. Man pages and completions don't use it.

const GROUPS: &[(&str, &[&str])] = &[
    ("Run a server", &["serve", "doctor", "config", "cluster", "forward"]),
    ("Topics and records", &["topic", "produce", "consume", "group", "offsets", "transaction"]),
    ("Monitoring", &["health", "top", "bench"]),
    ("Access control", &["user", "acl", "quota"]),
    ("Backup and repair", &["backup", "restore", "recover", "verify", "repair", "remote"]),
    ("Inspect files", &["explain", "dump", "decode-flat"]),
    ("Set up the command line", &["profile", "completions", "man"]),
];

/// Returns the program's definition with a help text that groups the commands.
pub(super) fn grouped(program: clap::Command) -> clap::Command {
    let styles = program.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (title, names) in GROUPS {
        template += &format!("\n{header}{title}:{header:#}\n");
        for name in *names {
            let about = program.find_subcommand(name).and_then(clap::Command::get_about);
            let about = about.expect("the groups name documented commands");
            template += &format!("  {literal}{name:<11}{literal:#}  {about}\n");
        }
    }
    template += "\nRun 'uringlog help COMMAND' for a command's options and examples.\n";
    template += &format!("\n{header}Options:{header:#}\n{{options}}{{after-help}}");
    program.help_template(template)
}

#[cfg(test)]
mod tests {
    use crate::cli::Version;
    use crate::cli::args::CommandLine;

    #[test]
    fn every_command_is_listed_once_and_fits_a_terminal() {
        let program = CommandLine::definition(Version::default());
        let help = program.clone().render_help().to_string();
        for name in program.get_subcommands().map(clap::Command::get_name) {
            assert_eq!(help.matches(&format!("\n  {name} ")).count(), 1, "{name}: {help}");
        }
        assert!(help.lines().all(|line| line.len() <= 80), "{help}");
    }
}
