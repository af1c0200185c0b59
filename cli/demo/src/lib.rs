//! `covey demo`: replays real flights through a cluster of real processes, and writes a report.
//!
//! The demo uses the public API like any other client. The numbers in its report are its own counts, not the cluster's metrics.

pub mod args;
mod artifacts;
mod chaos;
mod chart;
mod cluster;
pub mod command;
mod delay_report;
pub mod example;
mod failover;
mod fixture;
mod fleet;
pub mod flights;
mod frame;
mod heatmap;
mod html;
mod imported;
mod period;
mod processes;
mod progress;
mod recount;
mod replay;
mod report;
mod rows;
mod sample;
mod scenario;
mod security;
mod skew;
mod summary;
mod tally;
mod timeline;
mod training;
mod verdict;

use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context, Result, bail};

pub use cluster::{DemoCluster, wait_until_settled};
pub use fixture::{FlightsFixture, Vectors};
pub use fleet::Fleet;
use period::Period;
pub use processes::{NodeProcess, free_port};
use scenario::DemoScenario;
pub use security::Security;

#[derive(Debug, Clone)]
pub struct DemoOptions {
    /// Whether to leave the cluster running at the end.
    pub keep: bool,
    /// Whether to replay the full year.
    pub full: bool,
    /// Whether to replay only a fixed sample of the flights. `full` takes precedence.
    pub sample: bool,
    /// The directory for the nodes' data and for the report.
    pub dir: PathBuf,
    /// The directory with the definitions and the `data` and `models` subdirectories. Defaults to the flights example.
    pub definitions: Option<PathBuf>,
}

/// Runs the demo to completion.
pub async fn run(options: DemoOptions) -> Result<()> {
    let started = Instant::now();
    let root = prepare(&options.dir)?;
    let definitions = match options.definitions {
        Some(named) => named,
        None => example::locate_or_extract(&root)?,
    };
    let period = match (options.full, options.sample) {
        (true, _) => Period::Full,
        (false, true) => Period::Sample,
        (false, false) => Period::Short,
    };
    for note in summary::notes(period) {
        println!("{note}");
    }
    let year = scenario::read(&definitions, period).await?;
    let mut story = DemoScenario::begin(&root, &definitions, period).await?;
    let outcome = story.run(&year).await;
    match outcome {
        Ok(report) => {
            report.write(&root)?;
            report.print(started.elapsed());
            let json = root.join("report.json");
            let html = root.join("report.html");
            println!("\nReport: {} and {}", json.display(), html.display());
            if options.keep {
                story.leave_running();
            } else {
                story.stop().await?;
            }
            verdict::check(&report)
        }
        Err(error) => {
            if let Err(stop_error) = story.stop().await {
                eprintln!("cannot stop the nodes cleanly: {stop_error:#}");
            }
            let logs = root.display();
            Err(error.context(format!("the demo did not complete (logs are in {logs})")))
        }
    }
}

/// Creates the directory, or empties it if an earlier demo created it. Rejects any other non-empty directory.
fn prepare(dir: &Path) -> Result<PathBuf> {
    const MARKER_FILE: &str = ".covey-demo";
    if dir.exists() {
        let empty = std::fs::read_dir(dir)?.next().is_none();
        if !empty && !dir.join(MARKER_FILE).exists() {
            bail!(
                "{} is not empty and was not created by an earlier demo; choose another directory with --dir",
                dir.display()
            );
        }
        std::fs::remove_dir_all(dir)?;
    }
    std::fs::create_dir_all(dir).with_context(|| format!("cannot create {}", dir.display()))?;
    std::fs::write(
        dir.join(MARKER_FILE),
        "made by covey demo; removed by the next one\n",
    )?;
    Ok(dir.canonicalize()?)
}
