//! Online reads and writes of two binaries, each as one node with the same data. Rounds alternate between them.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use covey_client::{TableBuilder, Transport};
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_state::time_span::{DAY, HOUR};

use super::load::{Cell, Session};
use super::store::{self, Reader};
use super::values::{self, ENTITIES};
use super::{BATCH_ENTITIES, ROUNDS, SATURATING_CLIENTS};
use crate::single_node::{SingleNode, now_micros, push};

/// The name of the view with windows, and of its service.
const VIEW: &str = "payments";
const DEFINITIONS: &str = "---
kind: FeatureView
name: payments
entity: measured
columns: [{name: amount, type: float64}]
aggregates:
  - {column: amount, function: count, window: 1h}
  - {column: amount, function: sum, window: 1d}
  - {column: amount, function: mean, window: 30d}
---
kind: FeatureService
name: payments
views: [{view: payments}]
";
/// Every entity has one payment on each of this many days.
const DAYS: i64 = 30;
/// Rows per push of that history.
const PUSH_ROWS: usize = 2_000;
/// As-of reads cycle through this many past hours, so that they cannot reuse cached sums.
const PAST_HOURS: u64 = 97;
/// Entities per request, and clients.
const LOADS: [(usize, usize); 3] = [(1, 1), (BATCH_ENTITIES, 1), (1, SATURATING_CLIENTS)];
/// `None` reads 50 stored features. Writes come last, because the faster binary stores more rows.
const WORKLOADS: [(&str, Option<Operation>); 4] = [
    ("columns", None),
    ("windows", Some(Operation::Read)),
    ("as_of", Some(Operation::ReadAsOf)),
    ("write", Some(Operation::Write)),
];

/// A request to the view with windows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Operation {
    Read,
    ReadAsOf,
    Write,
}

/// Returns both binaries' latency and throughput per workload, and ratios that exceed 1 where `binary` is slower.
pub(crate) async fn measure(binary: &Path, baseline: &Path, directory: &Path) -> Result<Vec<(String, f64)>> {
    let now = now_micros()?;
    let nodes = [
        start(binary, &directory.join("current"), now).await?,
        start(baseline, &directory.join("baseline"), now).await?,
    ];
    let mut results = Vec::new();
    let mut worst = 0.0_f64;
    for (workload, operation) in WORKLOADS {
        for (entities, clients) in LOADS {
            let name = format!("release_{workload}_{entities}_c{clients}");
            let measured = measure_both(&nodes, operation, entities, clients).await;
            let [ours, theirs] = measured.with_context(|| format!("measuring {name}"))?;
            let median = ours.latency(0.5) / theirs.latency(0.5);
            let time = theirs.per_second() / ours.per_second();
            worst = worst.max(median).max(time);
            results.push((format!("{name}_p50_ratio"), median));
            results.push((format!("{name}_time_ratio"), time));
            for (system, cell) in [("current", ours), ("baseline", theirs)] {
                results.extend([
                    (format!("{name}_{system}_p50_ms"), cell.latency(0.5)),
                    (format!("{name}_{system}_p99_ms"), cell.latency(0.99)),
                    (format!("{name}_{system}_per_second"), cell.per_second()),
                    (format!("{name}_{system}_cpu_ms"), cell.cpu_ms()),
                ]);
            }
        }
    }
    for node in nodes {
        node.stop().await?;
    }
    results.insert(0, ("release_worst_ratio".to_owned(), worst));
    Ok(results)
}

async fn start(binary: &Path, directory: &Path, now: i64) -> Result<SingleNode> {
    let node = SingleNode::start(binary, directory, &(store::definition() + DEFINITIONS)).await?;
    let mut client = node.connect().await?.features();
    store::fill(&mut client).await?;
    let entities: Vec<u64> = (0..ENTITIES).collect();
    for age in (0..DAYS).rev() {
        for batch in entities.chunks(PUSH_ROWS) {
            push(&mut client, VIEW, payments(batch, now - age * DAY)).await?;
        }
    }
    Ok(node)
}

async fn measure_both(
    nodes: &[SingleNode; 2],
    operation: Option<Operation>,
    entities: usize,
    clients: usize,
) -> Result<[Cell; 2]> {
    let mut cells = [Cell::default(), Cell::default()];
    for _ in 0..ROUNDS {
        for (node, cell) in nodes.iter().zip(&mut cells) {
            let mut sessions = Vec::new();
            for _ in 0..clients {
                let client = node.connect().await?.features();
                sessions.push(match operation {
                    None => Session::Covey(Reader::Unary(client)),
                    Some(operation) => Session::Payments(PaymentsClient { client, operation }),
                });
            }
            cell.measure(sessions, entities, &node.process_ids()).await?;
        }
    }
    Ok(cells)
}

fn ids(entities: &[u64]) -> TableBuilder {
    TableBuilder::default().integers("id", entities.iter().map(|entity| i64::try_from(*entity).ok()))
}

/// One payment per entity.
fn payments(entities: &[u64], time: i64) -> v1::Table {
    let amount = |entity: &u64| Some((entity.wrapping_mul(time.unsigned_abs()) % 9_973) as f64 / 100.0);
    ids(entities)
        .numbers("amount", entities.iter().map(amount))
        .times("event_time", entities.iter().map(|_| time))
        .build()
}

/// A client of the view with windows.
pub(super) struct PaymentsClient {
    client: FeaturesClient<Transport>,
    operation: Operation,
}

impl PaymentsClient {
    /// Reads or writes `count` entities.
    pub(super) async fn send(&mut self, request: u64, count: usize) -> Result<()> {
        let entities: Vec<u64> = values::entities(request, count).collect();
        let now = now_micros()?;
        let as_of_micros = match self.operation {
            Operation::Write => return push(&mut self.client, VIEW, payments(&entities, now)).await,
            Operation::Read => Vec::new(),
            Operation::ReadAsOf => vec![now - i64::try_from(request % PAST_HOURS)? * HOUR],
        };
        let read = v1::GetOnlineFeaturesRequest {
            service: VIEW.to_owned(),
            entities: Some(ids(&entities).build()),
            as_of_micros,
            packed: true,
            ..v1::GetOnlineFeaturesRequest::default()
        };
        let features = self.client.get_online_features(read).await?.into_inner().packed;
        ensure!(
            !features.is_empty() && features.iter().all(|feature| feature.statuses.is_empty()),
            "a read of {VIEW} has missing values"
        );
        Ok(())
    }
}
