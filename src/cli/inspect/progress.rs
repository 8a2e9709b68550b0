//! The progress bar of a tool that reads many bytes.

use indicatif::{ProgressBar, ProgressStyle};

/// Creates a bar that is labelled with `verb` and is full after `bytes`. The bar is drawn only if
/// standard error is a terminal.
pub fn bar(verb: &'static str, bytes: u64) -> ProgressBar {
    let template = "{prefix} {bar:30} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
    let style = ProgressStyle::with_template(template).expect("the template is valid");
    ProgressBar::new(bytes).with_style(style).with_prefix(verb)
}
