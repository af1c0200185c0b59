//! Progress on the terminal: one line for each phase of the demo, with a progress bar for the long ones.

use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

/// The redraw interval of a bar, so that the elapsed time advances without steps.
const TICK_INTERVAL: Duration = Duration::from_millis(200);

/// Prints lines above the progress bar of a phase.
#[derive(Clone)]
pub(super) struct ProgressPrinter(ProgressBar);

impl ProgressPrinter {
    /// Prints a line that stays on the screen.
    pub(super) fn println(&self, line: &str) {
        self.0.suspend(|| println!("  {line}"));
    }
}

pub(super) struct DemoPhase {
    bar: ProgressBar,
    name: String,
    started: Instant,
}

impl DemoPhase {
    /// Starts a phase with this number of steps, or 0 if unknown.
    pub(super) fn begin(name: &str, steps: u64) -> Self {
        let (bar, template) = match steps {
            0 => (ProgressBar::new_spinner(), "{spinner} {msg}"),
            steps => (
                ProgressBar::new(steps),
                "{msg:30} {bar:40} {percent:>3} %  {elapsed}, {eta} to go",
            ),
        };
        bar.set_style(
            ProgressStyle::with_template(template).unwrap_or_else(|_| ProgressStyle::default_bar()),
        );
        bar.set_message(name.to_owned());
        bar.enable_steady_tick(TICK_INTERVAL);
        Self {
            bar,
            name: name.to_owned(),
            started: Instant::now(),
        }
    }

    /// Advances the progress bar by one step.
    pub(super) fn step(&self) {
        self.bar.inc(1);
    }

    /// Prints a line that stays on the screen while the phase continues.
    pub(super) fn println(&self, line: &str) {
        self.printer().println(line);
    }

    /// A handle for printing lines from other tasks during the phase.
    pub(super) fn printer(&self) -> ProgressPrinter {
        ProgressPrinter(self.bar.clone())
    }

    /// Ends the phase and prints its result.
    pub(super) fn end(self, result: &str) {
        self.bar.finish_and_clear();
        println!(
            "{:32} {result} ({:.1} s)",
            self.name,
            self.started.elapsed().as_secs_f64()
        );
    }
}
