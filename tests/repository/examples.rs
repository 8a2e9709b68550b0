//! What is shown of the library compiles in a crate that depends on nothing else.

use std::fs;
use std::path::Path;

/// Cargo builds examples with all our dependencies, and with the lines that `cargo doc` hides.
#[test]
fn examples_hide_no_line_and_need_no_other_crate() {
    let top = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &Path| fs::read_to_string(top.join(path)).expect("sources are text");
    let root = read(Path::new("src/lib.rs"));
    let mut texts: Vec<_> = root.split("```").skip(1).step_by(2).map(str::to_owned).collect();
    let files = fs::read_dir(top.join("examples")).expect("it is there");
    let paths = files.map(|file| file.expect("readable").path());
    // A folder is a package, which names its own dependencies.
    texts.extend(paths.filter(|path| path.is_file()).map(|path| read(&path)));
    let lock = read(Path::new("Cargo.lock")).replace('-', "_");
    for text in texts {
        assert!(!text.contains("//! # "), "a hidden line in {text}");
        let words = text.split(|letter: char| !letter.is_alphanumeric() && !"_:".contains(letter));
        for (first, _) in words.filter_map(|word| word.split_once("::")) {
            let is_crate = lock.contains(&format!("name = {first:?}"));
            assert!(!is_crate || first == "uringlog", "an example needs the crate {first}");
        }
    }
}
