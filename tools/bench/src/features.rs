//! Compares Covey's feature store with Redis and Feast on the same machine in one run.
//!
//! The same 50 numeric features per entity are stored in three Covey nodes, Redis and Feast. A request reads 1 or 100 entities
//! and is timed until the client has the values. Runs alternate between the systems, so that a slowdown of the machine affects
//! all of them. A prediction, which reads and scores windows, is compared with reading precomputed values from Redis. Finally, a
//! training set join is compared with polars and DuckDB. Systems that are not installed are skipped.

mod feast;
mod growth;
mod join;
mod load;
mod redis;
pub(crate) mod release;
pub(crate) mod single_reads;
mod store;
mod transformations;
mod values;
mod writes;

use std::path::Path;

use anyhow::{Context, Result, ensure};
use comfy_table::Table;

use super::serving::feast::FeastServer;
use feast::FeastClient;
use load::{Cell, Session};
use redis::Redis;
use store::Store;

/// Runs per scenario.
const ROUNDS: usize = 3;
/// Enough clients to saturate a server.
const SATURATING_CLIENTS: usize = 16;
/// Entities per batch request.
const BATCH_ENTITIES: usize = 100;

/// A system and the kind of request sent to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Workload {
    /// Reads stored features from Covey.
    Covey,
    /// Requests predictions with window features from Covey.
    Predict,
    /// Reads Redis hash fields.
    Redis,
    /// Reads one packed Redis value per entity.
    RedisPacked,
    /// Feast's server.
    Feast,
}

impl Workload {
    const fn name(self) -> &'static str {
        match self {
            Self::Covey => "covey",
            Self::Predict => "covey_predict",
            Self::Redis => "redis",
            Self::RedisPacked => "redis_packed",
            Self::Feast => "feast",
        }
    }
}

/// One result row: a workload, request size and client count.
struct Scenario {
    workload: Workload,
    entities: usize,
    clients: usize,
    cell: Cell,
}

/// The running systems.
struct Systems {
    store: Store,
    redis: Option<Redis>,
    feast: Option<FeastServer>,
}

/// Runs the benchmark and returns the results by name.
pub(super) async fn measure() -> Result<Vec<(String, f64)>> {
    let directory = tempfile::tempdir()?;
    let systems = Systems::start(directory.path()).await?;
    let measured = measure_systems(&systems, directory.path()).await;
    systems.stop().await?;
    let mut results = measured?;
    results.extend(join::measure(directory.path()).await.context("joining")?);
    results.push(transformations::measure()?);
    Ok(results)
}

async fn measure_systems(systems: &Systems, root: &Path) -> Result<Vec<(String, f64)>> {
    let mut scenarios = systems.scenarios();
    for _ in 0..ROUNDS {
        for scenario in &mut scenarios {
            let mut sessions = Vec::new();
            for _ in 0..scenario.clients {
                sessions.push(systems.connect(scenario.workload).await?);
            }
            let processes = systems.processes(scenario.workload)?;
            let measured = scenario
                .cell
                .measure(sessions, scenario.entities, &processes)
                .await;
            measured.with_context(|| format!("querying {}", scenario.workload.name()))?;
        }
    }
    println!("{}", table(&scenarios));
    let mut results = summarize(&scenarios);
    results.extend(writes::measure(&systems.store, root).await?);
    results.extend(
        growth::measure(&systems.store, root)
            .await
            .context("measuring growth")?,
    );
    Ok(results)
}

impl Systems {
    async fn start(root: &Path) -> Result<Self> {
        Ok(Self {
            store: Store::start(root).await?,
            redis: Redis::start(root, redis::Sync::Never).await?,
            feast: feast::start(root).await?,
        })
    }

    async fn stop(self) -> Result<()> {
        if let Some(redis) = self.redis {
            redis.stop().await?;
        }
        if let Some(feast) = self.feast {
            feast.stop().await?;
        }
        self.store.stop().await
    }

    async fn connect(&self, workload: Workload) -> Result<Session> {
        let redis = self.redis.as_ref().context("Redis is not running");
        Ok(match workload {
            Workload::Covey => Session::Covey(self.store.reader()?),
            Workload::Predict => Session::Predict(self.store.predictor()?),
            Workload::Redis => Session::Redis(redis?.connect().await?),
            Workload::RedisPacked => Session::RedisPacked(redis?.connect().await?),
            Workload::Feast => {
                let feast = self.feast.as_ref().context("the Feast server is not running")?;
                Session::Feast(FeastClient::connect(feast).await?)
            }
        })
    }

    /// The processes whose CPU time is counted.
    fn processes(&self, workload: Workload) -> Result<Vec<u32>> {
        Ok(match workload {
            Workload::Covey | Workload::Predict => self.store.process_ids(),
            Workload::Redis | Workload::RedisPacked => {
                vec![self.redis.as_ref().context("Redis is not running")?.id()?]
            }
            Workload::Feast => self
                .feast
                .as_ref()
                .context("the Feast server is not running")?
                .process_ids()?,
        })
    }

    fn scenarios(&self) -> Vec<Scenario> {
        let mut workload = vec![Workload::Covey, Workload::Predict];
        if self.redis.is_some() {
            workload.extend([Workload::Redis, Workload::RedisPacked]);
        }
        if self.feast.is_some() {
            workload.push(Workload::Feast);
        }
        let cells = [
            (1, 1),
            (BATCH_ENTITIES, 1),
            (1, SATURATING_CLIENTS),
            (BATCH_ENTITIES, SATURATING_CLIENTS),
        ];
        let scenarios = cells.iter().flat_map(|(entities, clients)| {
            workload.iter().map(|workload| Scenario {
                workload: *workload,
                entities: *entities,
                clients: *clients,
                cell: Cell::default(),
            })
        });
        scenarios.collect()
    }
}

/// The ratios (the other system's time or cost divided by Covey's), followed by each scenario's measurements.
fn summarize(scenarios: &[Scenario]) -> Vec<(String, f64)> {
    let find_cell = |workload, entities, clients| {
        let mut scenarios = scenarios.iter();
        let scenario = scenarios.find(|scenario| {
            (scenario.workload, scenario.entities, scenario.clients) == (workload, entities, clients)
        });
        scenario.map(|scenario| &scenario.cell)
    };
    let ratio = |one: Option<f64>, other: Option<f64>| Some(one? / other?);
    let p99 = |workload, entities| find_cell(workload, entities, 1).map(|cell| cell.latency(0.99));
    let cost = |workload| find_cell(workload, BATCH_ENTITIES, 1).map(Cell::cpu_ms);
    let rate = |workload, entities| find_cell(workload, entities, SATURATING_CLIENTS).map(Cell::per_second);
    let ratios = [
        (
            "redis_1x50_p99_ratio",
            ratio(p99(Workload::Redis, 1), p99(Workload::Covey, 1)),
        ),
        (
            "redis_100x50_p99_ratio",
            ratio(
                p99(Workload::Redis, BATCH_ENTITIES),
                p99(Workload::Covey, BATCH_ENTITIES),
            ),
        ),
        (
            "redis_100x50_cpu_ratio",
            ratio(cost(Workload::Redis), cost(Workload::Covey)),
        ),
        (
            "redis_predict_100_p99_ratio",
            ratio(
                p99(Workload::Redis, BATCH_ENTITIES),
                p99(Workload::Predict, BATCH_ENTITIES),
            ),
        ),
        (
            "redis_packed_100x50_p99_ratio",
            ratio(
                p99(Workload::RedisPacked, BATCH_ENTITIES),
                p99(Workload::Covey, BATCH_ENTITIES),
            ),
        ),
        (
            "feast_throughput_ratio",
            ratio(
                rate(Workload::Covey, BATCH_ENTITIES),
                rate(Workload::Feast, BATCH_ENTITIES),
            ),
        ),
        (
            "feast_1x50_throughput_ratio",
            ratio(rate(Workload::Covey, 1), rate(Workload::Feast, 1)),
        ),
    ];
    let ratios = ratios
        .into_iter()
        .filter_map(|(name, ratio)| Some((name.to_owned(), ratio?)));
    let measured = scenarios.iter().flat_map(|scenario| {
        let workload = scenario.workload.name();
        let name = format!("{workload}_{}x50_c{}", scenario.entities, scenario.clients);
        [
            (format!("{name}_per_second"), scenario.cell.per_second()),
            (format!("{name}_p50_ms"), scenario.cell.latency(0.5)),
            (format!("{name}_p99_ms"), scenario.cell.latency(0.99)),
            (format!("{name}_cpu_ms"), scenario.cell.cpu_ms()),
        ]
    });
    ratios.chain(measured).collect()
}

fn table(scenarios: &[Scenario]) -> Table {
    let mut table = Table::new();
    table.load_preset(comfy_table::presets::UTF8_FULL_CONDENSED);
    table.set_header([
        "system",
        "entities",
        "clients",
        "per second",
        "p50 ms",
        "p99 ms",
        "server CPU ms",
    ]);
    for scenario in scenarios {
        table.add_row([
            scenario.workload.name().to_owned(),
            scenario.entities.to_string(),
            scenario.clients.to_string(),
            format!("{:.0}", scenario.cell.per_second()),
            format!("{:.3}", scenario.cell.latency(0.5)),
            format!("{:.3}", scenario.cell.latency(0.99)),
            format!("{:.3}", scenario.cell.cpu_ms()),
        ]);
    }
    table
}

/// Verifies that a response has the stored values, so that all systems do the same work.
fn check(system: &str, entity: u64, found: &[f64]) -> Result<()> {
    let stored = values::entity_values(entity);
    ensure!(
        found == stored,
        "{system} returned {found:?} for entity {entity}, expected {stored:?}"
    );
    Ok(())
}
