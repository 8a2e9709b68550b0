//! The progress bar of a tool that reads many bytes.

use indicatif::{ProgressBar, ProgressStyle};

/// Nothing is drawn where standard error is no terminal.
pub fn bar(verb: &'static str, bytes: u64) -> ProgressBar {
    let form = "{prefix} {bar:30} {bytes} of {total_bytes}, {bytes_per_sec}, {eta} left";
    let style = ProgressStyle::with_template(form).expect("the template is valid");
    ProgressBar::new(bytes).with_style(style).with_prefix(verb)
}
