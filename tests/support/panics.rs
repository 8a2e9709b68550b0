//! Fails the test program if a server or a store in its process panics. Both contain their panics,
//! so a test that only drops them would not notice.

use std::io::Write;
use std::sync::Once;

/// From now on, a panic on a thread of a server or a store ends the process.
pub fn forbid() {
    static INSTALLATION: Once = Once::new();
    INSTALLATION.call_once(|| {
        let previous_hook = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            // A test's thread has the test's path as its name, and its helpers have no name.
            let thread = std::thread::current();
            let is_product = |name: &&str| !name.contains("::") && *name != "main";
            let Some(name) = thread.name().filter(is_product) else { return previous_hook(panic) };
            // libtest captures `eprintln!`, but not this.
            let _ = writeln!(std::io::stderr(), "thread '{name}' {panic}");
            std::process::exit(101);
        }));
    });
}
