//! The order of the folders of `log`.
//!
//! Every folder adds methods and fields to `PartitionLog`, which any other folder can reach without
//! an import. So this check also knows the folder that each method and each field belongs to.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::LazyLock;

use regex::Regex;

use super::{
    foreign_methods, has_word, line_at, module_of, product_code, root_re_exports, rust_files,
    upward_uses,
};

pub const PLACE: &str = "src/engine/log/";
const ROOT: &str = "crate::log::";
/// The file with the struct `PartitionLog`. It uses every folder, and every folder uses it.
const ASSEMBLY: &str = "partition";
/// The files and folders of `log`, lowest first. Each may use those before it, and nothing after.
const MODULES: &[&str] = &[
    ASSEMBLY,
    "config",
    "error",
    "spec",
    "state",
    "producers",
    "segments",
    "replication",
    "appends",
    "cleanup",
    "reads",
    "plans",
    "recovery",
    "manager",
];

static LOG_IMPL: LazyLock<Regex> = LazyLock::new(|| pattern(r"(?ms)^impl PartitionLog \{$.*?^\}"));
static FUNCTION: LazyLock<Regex> = LazyLock::new(|| pattern(r"\bfn (\w+)"));
/// A field, or a method with its opening parenthesis, of something that may be a log.
static MEMBER_USE: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"(\bself|log|\blog(?:_mut)?\(\w*\))\s*\.(\w+\(?)"));
/// The rank in [`MODULES`] of each field of `PartitionLog`, and of each method as `name(`.
static MEMBER_RANKS: LazyLock<BTreeMap<String, usize>> = LazyLock::new(member_ranks);

/// The violations of the order in the file with the path `inside` of `log`.
pub fn violations(inside: &str, text: &str) -> Vec<(usize, String)> {
    let upwards = "super::".repeat(inside.trim_end_matches("/mod.rs").split('/').count());
    let code = product_code(text).replace(&upwards, ROOT);
    if module_of(inside) == ASSEMBLY {
        let functions = FUNCTION.find_iter(&code).filter(|found| found.as_str() != "fn assemble");
        let what = "every folder could call this: the struct's file only assembles";
        return functions.map(|found| (line_at(&code, found.start()), what.to_owned())).collect();
    }
    let mut found = upward_uses(ROOT, MODULES, inside, &code);
    found.extend(root_re_exports(&code));
    found.extend(foreign_methods(ROOT, inside, &code.replace("impl PartitionLog {", "")));
    found.extend(upward_members(inside, &code));
    found
}

/// Uses of a method or a field of `PartitionLog` that belongs to a later folder.
fn upward_members(inside: &str, code: &str) -> Vec<(usize, String)> {
    let Some(rank) = rank_of(inside) else { return Vec::new() };
    let log_impls = Vec::from_iter(LOG_IMPL.find_iter(code).map(|block| block.range()));
    let mut found = Vec::new();
    for member in MEMBER_USE.captures_iter(code) {
        let at = member.get_match().start();
        let is_log = &member[1] != "self" || log_impls.iter().any(|block| block.contains(&at));
        if is_log
            && let Some(&owner) = MEMBER_RANKS.get(&member[2])
            && rank < owner
        {
            let what =
                format!("`{}` may not use this member of `{}`", MODULES[rank], MODULES[owner]);
            found.push((line_at(code, at), format!("{what}: {}", &member[2])));
        }
    }
    found
}

fn member_ranks() -> BTreeMap<String, usize> {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join(PLACE);
    let mut ranks = BTreeMap::new();
    for path in rust_files(&folder) {
        let inside = path.strip_prefix(&folder).expect("it was found there");
        let Some(rank) = rank_of(&inside.to_string_lossy()) else { continue };
        let code = product_code(&fs::read_to_string(&path).expect("sources are readable"));
        for block in LOG_IMPL.find_iter(&code) {
            let methods = FUNCTION.captures_iter(block.as_str());
            ranks.extend(methods.map(|method| (format!("{}(", &method[1]), rank)));
        }
        if MODULES[rank] == ASSEMBLY {
            ranks.extend(field_ranks(&code));
        }
    }
    ranks
}

/// A field belongs to the folder that its type is imported from.
fn field_ranks(assembly: &str) -> Vec<(String, usize)> {
    let imports = pattern(r"use super::(\w+)::([^;]*);");
    let mut ranks = Vec::new();
    for field in pattern(r"(?m)^    pub\(super\) (\w+): .*?(\w+)>*,$").captures_iter(assembly) {
        let import = imports.captures_iter(assembly).find(|import| has_word(&import[2], &field[2]));
        if let Some(rank) = import.and_then(|import| rank_of(&import[1])) {
            ranks.push((field[1].to_owned(), rank));
        }
    }
    ranks
}

fn rank_of(path: &str) -> Option<usize> {
    MODULES.iter().position(|module| *module == module_of(path))
}

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}
