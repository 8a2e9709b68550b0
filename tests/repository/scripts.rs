//! Scripts that CI does not run.

use std::process::Command;

use crate::pages::top;

#[test]
fn every_test_program_that_a_script_names_exists() {
    let search = ["-rhoIE", "--", r#"--test("?, "| )[a-z_]+"#, "scripts", "tests/clients", "docs"];
    let found = Command::new("grep").args(search).current_dir(top()).output().expect("grep");
    let found = String::from_utf8(found.stdout).expect("text");
    let names: Vec<_> = found.lines().filter_map(|it| it.rsplit([' ', '"']).next()).collect();
    assert!(names.contains(&"log"), "the search finds nothing");
    for name in names {
        assert!(top().join("tests").join(name).join("main.rs").exists(), "--test {name}");
    }
}
