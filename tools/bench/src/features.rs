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
mod numbers;
mod redis;
mod store;
mod transformations;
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
const TURNS: usize = 3;
/// Enough clients to saturate a server.
const BUSY: usize = 16;
/// Entities per batch request.
const MANY: usize = 100;

/// A system and the kind of request sent to it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Asked {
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

impl Asked {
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
struct Line {
    asked: Asked,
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
    let folder = tempfile::tempdir()?;
    let systems = Systems::start(folder.path()).await?;
    let measured = all(&systems, folder.path()).await;
    systems.stop().await?;
    let mut figures = measured?;
    figures.extend(join::measure(folder.path()).await.context("joining")?);
    figures.push(transformations::measure()?);
    Ok(figures)
}

async fn all(systems: &Systems, root: &Path) -> Result<Vec<(String, f64)>> {
    let mut lines = systems.lines();
    for _ in 0..TURNS {
        for line in &mut lines {
            let mut sessions = Vec::new();
            for _ in 0..line.clients {
                sessions.push(systems.connect(line.asked).await?);
            }
            let processes = systems.processes(line.asked)?;
            let measured = line.cell.measure(sessions, line.entities, &processes).await;
            measured.with_context(|| format!("querying {}", line.asked.name()))?;
        }
    }
    println!("{}", table(&lines));
    let mut figures = figures(&lines);
    figures.extend(writes::measure(&systems.store, root).await?);
    figures.extend(growth::measure(&systems.store, root).await.context("measuring growth")?);
    Ok(figures)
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

    async fn connect(&self, asked: Asked) -> Result<Session> {
        let redis = self.redis.as_ref().context("Redis is not running");
        Ok(match asked {
            Asked::Covey => Session::Covey(self.store.reader()?),
            Asked::Predict => Session::Predict(self.store.predictor()?),
            Asked::Redis => Session::Redis(redis?.connect().await?),
            Asked::RedisPacked => Session::RedisPacked(redis?.connect().await?),
            Asked::Feast => {
                let feast = self.feast.as_ref().context("the Feast server is not running")?;
                Session::Feast(FeastClient::connect(feast).await?)
            }
        })
    }

    /// The processes whose CPU time is counted.
    fn processes(&self, asked: Asked) -> Result<Vec<u32>> {
        Ok(match asked {
            Asked::Covey | Asked::Predict => self.store.process_ids(),
            Asked::Redis | Asked::RedisPacked => {
                vec![self.redis.as_ref().context("Redis is not running")?.id()?]
            }
            Asked::Feast => self
                .feast
                .as_ref()
                .context("the Feast server is not running")?
                .process_ids()?,
        })
    }

    fn lines(&self) -> Vec<Line> {
        let mut asked = vec![Asked::Covey, Asked::Predict];
        if self.redis.is_some() {
            asked.extend([Asked::Redis, Asked::RedisPacked]);
        }
        if self.feast.is_some() {
            asked.push(Asked::Feast);
        }
        let cells = [(1, 1), (MANY, 1), (1, BUSY), (MANY, BUSY)];
        let lines = cells.iter().flat_map(|(entities, clients)| {
            asked.iter().map(|asked| Line {
                asked: *asked,
                entities: *entities,
                clients: *clients,
                cell: Cell::default(),
            })
        });
        lines.collect()
    }
}

/// The ratios (the other system's time or cost divided by Covey's), followed by each scenario's measurements.
fn figures(lines: &[Line]) -> Vec<(String, f64)> {
    let of = |asked, entities, clients| {
        let mut lines = lines.iter();
        let line = lines.find(|line| (line.asked, line.entities, line.clients) == (asked, entities, clients));
        line.map(|line| &line.cell)
    };
    let ratio = |one: Option<f64>, other: Option<f64>| Some(one? / other?);
    let p99 = |asked, entities| of(asked, entities, 1).map(|cell| cell.latency(0.99));
    let cost = |asked| of(asked, MANY, 1).map(Cell::cpu_ms);
    let rate = |asked, entities| of(asked, entities, BUSY).map(Cell::per_second);
    let ratios = [
        (
            "redis_1x50_p99_ratio",
            ratio(p99(Asked::Redis, 1), p99(Asked::Covey, 1)),
        ),
        (
            "redis_100x50_p99_ratio",
            ratio(p99(Asked::Redis, MANY), p99(Asked::Covey, MANY)),
        ),
        (
            "redis_100x50_cpu_ratio",
            ratio(cost(Asked::Redis), cost(Asked::Covey)),
        ),
        (
            "redis_predict_100_p99_ratio",
            ratio(p99(Asked::Redis, MANY), p99(Asked::Predict, MANY)),
        ),
        (
            "redis_packed_100x50_p99_ratio",
            ratio(p99(Asked::RedisPacked, MANY), p99(Asked::Covey, MANY)),
        ),
        (
            "feast_throughput_ratio",
            ratio(rate(Asked::Covey, MANY), rate(Asked::Feast, MANY)),
        ),
        (
            "feast_1x50_throughput_ratio",
            ratio(rate(Asked::Covey, 1), rate(Asked::Feast, 1)),
        ),
    ];
    let ratios = ratios
        .into_iter()
        .filter_map(|(name, ratio)| Some((name.to_owned(), ratio?)));
    let measured = lines.iter().flat_map(|line| {
        let name = format!("{}_{}x50_c{}", line.asked.name(), line.entities, line.clients);
        [
            (format!("{name}_per_second"), line.cell.per_second()),
            (format!("{name}_p50_ms"), line.cell.latency(0.5)),
            (format!("{name}_p99_ms"), line.cell.latency(0.99)),
            (format!("{name}_cpu_ms"), line.cell.cpu_ms()),
        ]
    });
    ratios.chain(measured).collect()
}

fn table(lines: &[Line]) -> Table {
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
    for line in lines {
        table.add_row([
            line.asked.name().to_owned(),
            line.entities.to_string(),
            line.clients.to_string(),
            format!("{:.0}", line.cell.per_second()),
            format!("{:.3}", line.cell.latency(0.5)),
            format!("{:.3}", line.cell.latency(0.99)),
            format!("{:.3}", line.cell.cpu_ms()),
        ]);
    }
    table
}

/// Verifies that a response has the stored values, so that all systems do the same work.
fn check(system: &str, entity: u64, found: &[f64]) -> Result<()> {
    let stored = numbers::of(entity);
    ensure!(
        found == stored,
        "{system} returned {found:?} for entity {entity}, expected {stored:?}"
    );
    Ok(())
}
