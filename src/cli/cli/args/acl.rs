//! `uringlog acl`, with the options of `kafka-acls`.

use clap::{ArgGroup, Args, Subcommand};

use super::clients::Server;
use crate::format::acl::{CLUSTER_NAME, Operation, PatternFilter, PatternType};

/// `uringlog acl`.
#[derive(Clone, PartialEq, Debug, Subcommand)]
pub enum Acl {
    /// List ACLs: all, or those of some resources or principals.
    List {
        /// Only those of this principal, such as User:alice. May be repeated.
        #[arg(long, value_parser = parse_principal)]
        principal: Vec<String>,
        /// Has no effect; kafka-acls takes it with every action.
        #[arg(long, hide = true)]
        force: bool,
        /// The server.
        #[command(flatten)]
        server: Server,
        /// The resources whose ACLs are listed.
        #[command(flatten)]
        resources: Resources,
    },
    /// Allow or deny operations on resources; all in one step.
    #[command(alias = "create", mut_group("who", |group| group.required(true)))]
    Add(Change),
    /// Remove the ACLs that match the options, or all ACLs of principals or resources.
    #[command(alias = "delete")]
    Remove {
        /// All ACLs of this principal, on the given resources or on any. May be repeated.
        #[arg(long, value_parser = parse_principal, conflicts_with_all =
              ["who", "allow_host", "deny_host", "operation", "role", "idempotent"])]
        principal: Vec<String>,
        /// Don't fail if no ACL matches.
        #[arg(long)]
        if_exists: bool,
        /// Which ones.
        #[command(flatten)]
        change: Change,
    },
}

/// ACLs to be added or removed.
#[derive(Clone, PartialEq, Debug, Args)]
#[command(group = ArgGroup::new("who").multiple(true))]
#[command(group = ArgGroup::new("role").multiple(true).requires_all(["allow_principal", "topic"]))]
pub struct Change {
    /// Who is allowed: User:NAME, or User:* for all. May be repeated.
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal, group = "who")]
    pub allow_principal: Vec<String>,
    /// Who is denied, whatever else is allowed. May be repeated.
    #[arg(long, value_name = "PRINCIPAL", value_parser = parse_principal, group = "who")]
    pub deny_principal: Vec<String>,
    /// Allow from this IP address only. May be repeated.
    #[arg(long, value_name = "ADDRESS", requires = "allow_principal")]
    pub allow_host: Vec<String>,
    /// Deny from this IP address only. May be repeated.
    #[arg(long, value_name = "ADDRESS", requires = "deny_principal", conflicts_with = "role")]
    pub deny_host: Vec<String>,
    /// read, write, create, delete, alter, describe, describe-configs, alter-configs,
    /// cluster-action, idempotent-write. May be repeated [default: all].
    #[arg(long, value_parser = parse_operation, value_delimiter = ',', requires = "who")]
    pub operation: Vec<Operation>,
    /// Write, describe and create the topics; write and describe the transactional ids.
    #[arg(long, group = "role", conflicts_with_all = ["operation", "deny_principal"])]
    pub producer: bool,
    /// Read and describe the topics; read the groups.
    #[arg(long, group = "role", conflicts_with_all = ["operation", "deny_principal"])]
    #[arg(requires = "group")]
    pub consumer: bool,
    /// With --producer: idempotent-write on the cluster, which Kafka before 2.8 needs.
    #[arg(long, requires = "producer")]
    pub idempotent: bool,
    /// Let remove delete the resources' ACLs for all principals if no principal is given.
    #[arg(long)]
    pub force: bool,
    /// Show the ACLs and change nothing.
    #[arg(long)]
    pub dry_run: bool,
    /// The server.
    #[command(flatten)]
    pub server: Server,
    /// On what.
    #[command(flatten)]
    pub resources: Resources,
}

/// What ACLs are about.
#[derive(Clone, PartialEq, Debug, Args)]
#[command(next_help_heading = "Resources (may be repeated; the name * is all of a type)")]
pub struct Resources {
    /// A topic.
    #[arg(long, short, value_name = "NAME")]
    pub topic: Vec<String>,
    /// A consumer group.
    #[arg(long, short, value_name = "NAME")]
    pub group: Vec<String>,
    /// A transactional id.
    #[arg(long, value_name = "NAME")]
    pub transactional_id: Vec<String>,
    /// The cluster. A name is ignored, as by kafka-acls.
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = CLUSTER_NAME)]
    pub cluster: Vec<String>,
    /// A delegation token (of Kafka).
    #[arg(long, value_name = "NAME")]
    pub delegation_token: Vec<String>,
    /// The owner of delegation tokens (of Kafka).
    #[arg(long, value_name = "NAME")]
    pub user_principal: Vec<String>,
    /// Pattern type of the names: literal or prefixed. For list and remove, "any" selects both
    /// types, and "match" selects all ACLs that apply to the name.
    #[arg(long, alias = "resource-pattern-type", value_parser = parse_pattern)]
    #[arg(default_value = "literal")]
    pub pattern: PatternFilter,
}

fn parse_principal(text: &str) -> Result<String, String> {
    if !text.contains(':') {
        return Err("a principal has a type: write User:NAME".to_owned());
    }
    Ok(text.trim().to_owned())
}

/// Accepts `describe-configs`, `DescribeConfigs` and `DESCRIBE_CONFIGS` alike.
fn parse_operation(text: &str) -> Result<Operation, String> {
    let normalize = |word: &str| word.trim().replace(['-', '_'], "").to_ascii_lowercase();
    let operations = Operation::VALUES.iter().copied();
    for operation in operations.clone() {
        if normalize(operation.name()) == normalize(text) {
            return Ok(operation);
        }
    }
    let names: Vec<_> = operations.map(Operation::name).collect();
    Err(format!("choose one of {}", names.join(", ")))
}

fn parse_pattern(text: &str) -> Result<PatternFilter, String> {
    match text.to_ascii_lowercase().as_str() {
        "literal" => Ok(PatternFilter::Only(PatternType::Literal)),
        "prefixed" => Ok(PatternFilter::Only(PatternType::Prefixed)),
        "any" => Ok(PatternFilter::Any),
        "match" => Ok(PatternFilter::Match),
        _ => Err("choose literal, prefixed, any or match".to_owned()),
    }
}
