//! Progress displays on standard error, for long operations; hidden if standard error is not a terminal.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle};

/// Interval between two frames of a spinner.
const TICK: Duration = Duration::from_millis(120);

/// A progress bar with a known number of steps.
pub fn bar(total: u64, message: &str) -> ProgressBar {
    let bar = ProgressBar::new(total);
    bar.set_style(style("{msg} [{bar:30}] {human_pos}/{human_len} {per_sec:0} {eta}").progress_chars("=> "));
    set_message(&bar, message);
    bar
}

/// A counter for an unknown number of steps.
pub fn counter(message: &str) -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    bar.set_style(style("{spinner} {msg} {human_pos} {per_sec:0} {elapsed}"));
    set_message(&bar, message);
    bar.enable_steady_tick(TICK);
    bar
}

/// A spinner for work that cannot be counted.
pub fn spinner(message: &str) -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    bar.set_style(style("{spinner} {msg} {elapsed}"));
    set_message(&bar, message);
    bar.enable_steady_tick(TICK);
    bar
}

/// Replaces the message of a progress display, escaping its control characters.
pub fn set_message(bar: &ProgressBar, message: &str) {
    bar.set_message(crate::escape::inline(message).into_owned());
}

/// Turns a spinner into a progress bar as soon as the total is known.
pub fn set_progress(spinner: &ProgressBar, done: u64, total: u64) {
    spinner.set_style(style("{spinner} [{bar:30}] {msg} {elapsed}").progress_chars("=> "));
    spinner.set_length(total);
    spinner.set_position(done.min(total));
}

fn style(template: &str) -> ProgressStyle {
    ProgressStyle::with_template(template).expect("the templates of this file are valid")
}
