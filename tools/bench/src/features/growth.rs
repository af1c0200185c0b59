//! The cost per window value with ten times the rows per entity, entities, windows per view, or views.
//!
//! Each shape has its own views in one cluster, and a request reads all of their windows for 100 entities. It is measured with
//! and without the window sums cached in memory (`docs/internals/design/online-reads.md`).

use std::path::Path;

use anyhow::{Context, Result, ensure};
use covey_client::{TableBuilder, Transport};
use covey_demo::command;
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::value::Kind;
use covey_state::time_span::{DAY, HOUR, format_time_span};

use super::load::{Cell, Session};
use super::store::Store;
use super::{BATCH_ENTITIES, ROUNDS};
use crate::process;

/// The read timestamp in microseconds: 2024-02-01 10:07, which is not a tile boundary.
const READ_AT: i64 = 1_706_782_020_000_000;
const LONGEST_WINDOW: i64 = 7 * DAY;
/// An entity's rows are spread evenly over this period before the reads. An hour later, the longest window still covers them.
const SPREAD: i64 = LONGEST_WINDOW - HOUR;
/// Rows per push.
const PUSH_ROWS: usize = 10_000;

/// The dimensions of a data set.
#[derive(Debug, Clone, Copy)]
struct Shape {
    name: &'static str,
    /// Per entity and view.
    rows: u32,
    entities: u32,
    /// Per view.
    windows: u32,
    views: u32,
}

const SMALL: Shape = Shape {
    name: "small",
    rows: 20,
    entities: 1_000,
    windows: 3,
    views: 1,
};

#[rustfmt::skip]
const SHAPES: [Shape; 5] = [
    SMALL,
    Shape { name: "rows", rows: 10 * SMALL.rows, ..SMALL },
    Shape { name: "entities", entities: 10 * SMALL.entities, ..SMALL },
    Shape { name: "windows", windows: 10 * SMALL.windows, ..SMALL },
    Shape { name: "views", views: 10 * SMALL.views, ..SMALL },
];

/// Whether a read can reuse the sums cached by the previous one.
#[derive(Debug, Clone, Copy)]
enum CacheMode {
    /// All reads use the same timestamp.
    Hot,
    /// Consecutive reads of an entity are an hour apart, so each merges all tiles.
    Cold,
}

/// Fills and measures each shape. Returns the median microseconds per value, its ratio to the small shape, and the largest memory
/// increase of any node while serving, in MiB.
pub(super) async fn measure(store: &Store, root: &Path) -> Result<Vec<(String, f64)>> {
    let definitions = root.join("growth.yaml");
    let entity = "kind: Entity\nname: grown\njoin_keys: [{name: id, type: int64}]\n".to_owned();
    std::fs::write(&definitions, entity + &SHAPES.map(Shape::definitions).concat())?;
    command::apply(&store.endpoint()?, &definitions).await?;
    for shape in SHAPES {
        shape.fill(store).await?;
    }
    let mut results = read(store, CacheMode::Hot).await?;
    results.extend(read(store, CacheMode::Cold).await?);
    Ok(results)
}

async fn read(store: &Store, cache_mode: CacheMode) -> Result<Vec<(String, f64)>> {
    let processes = store.process_ids();
    let mut measured = SHAPES.map(|shape| (shape, Cell::default(), 0.0_f64));
    for _ in 0..ROUNDS {
        for (shape, cell, max_increase) in &mut measured {
            processes.iter().copied().try_for_each(process::reset_peak)?;
            let before = peaks(&processes)?;
            let reader = Session::Windows(WindowReader(store.features()?, *shape, cache_mode));
            cell.measure(vec![reader], BATCH_ENTITIES, &processes).await?;
            let increases = peaks(&processes)?.into_iter().zip(before);
            *max_increase = increases
                .map(|(after, before)| after - before)
                .fold(*max_increase, f64::max);
        }
    }
    let micros = |shape: &Shape, cell: &Cell| {
        cell.latency(0.5) * 1e3 / f64::from(shape.windows * shape.views) / BATCH_ENTITIES as f64
    };
    let small = micros(&SMALL, &measured[0].1);
    let results = measured.iter().flat_map(|(shape, cell, max_increase)| {
        let name = match cache_mode {
            CacheMode::Hot => shape.name.to_owned(),
            CacheMode::Cold => format!("cold_{}", shape.name),
        };
        let micros = micros(shape, cell);
        [
            (format!("growth_{name}_value_us"), micros),
            (format!("growth_{name}_times_small"), micros / small),
            (format!("growth_{name}_memory_rise_mib"), *max_increase),
        ]
    });
    Ok(results.collect())
}

fn peaks(processes: &[u32]) -> Result<Vec<f64>> {
    processes
        .iter()
        .map(|id| Ok(process::read_usage(*id)?.peak_mib))
        .collect()
}

impl Shape {
    fn view_names(self) -> impl Iterator<Item = String> {
        (0..self.views).map(move |view| format!("growth_{}_{view}", self.name))
    }

    /// The view and service definitions. The first window is the longest, and counts all rows.
    fn definitions(self) -> String {
        let hours = (0..self.windows)
            .map(|window| LONGEST_WINDOW / HOUR * i64::from(self.windows - window) / i64::from(self.windows));
        let windows = yaml_list(
            hours
                .clone()
                .map(|hours| format!("{{column: x, function: count, window: {hours}h}}")),
        );
        let features = yaml_list(hours.map(|hours| format!("x_count_{}", format_time_span(hours * HOUR))));
        let views = self.view_names().map(|view| {
            format!("---\nkind: FeatureView\nname: {view}\nentity: grown\ncolumns: [{{name: x, type: float64}}]\naggregates: {windows}\n")
        });
        let selected = yaml_list(
            self.view_names()
                .map(|view| format!("{{view: {view}, features: {features}}}")),
        );
        let service = format!(
            "---\nkind: FeatureService\nname: growth_{}\nviews: {selected}\n",
            self.name
        );
        views.chain([service]).collect()
    }

    async fn fill(self, store: &Store) -> Result<()> {
        let spacing = SPREAD / i64::from(self.rows);
        let entity_rows = |row: u32| {
            let at = move |entity: u32| {
                READ_AT - SPREAD + i64::from(row) * spacing + i64::from(entity) * 7_919_000 % spacing
            };
            (0..self.entities).map(move |entity| (i64::from(entity), at(entity)))
        };
        let rows: Vec<(i64, i64)> = (0..self.rows).flat_map(entity_rows).collect();
        for view in self.view_names() {
            for (number, rows) in (0..).zip(rows.chunks(PUSH_ROWS)) {
                let table = TableBuilder::default()
                    .integers("id", rows.iter().map(|(entity, _)| Some(*entity)))
                    .numbers("x", rows.iter().map(|_| Some(1.5)))
                    .times("event_time", rows.iter().map(|(_, at)| *at));
                store.push(&view, table.build(), number).await?;
            }
        }
        Ok(())
    }
}

/// Formats a YAML list.
fn yaml_list(items: impl Iterator<Item = String>) -> String {
    format!("[{}]", items.collect::<Vec<_>>().join(", "))
}

/// A client that reads the windows of a shape.
pub(super) struct WindowReader(FeaturesClient<Transport>, Shape, CacheMode);

impl WindowReader {
    /// Reads `count` entities and checks that the longest window counts all of their rows.
    pub(super) async fn read_windows(&mut self, request: u64, count: usize) -> Result<()> {
        let Self(client, shape, cache_mode) = self;
        let first = request * count as u64;
        // Each round reads every entity once.
        let round = i64::try_from(first / u64::from(shape.entities))?;
        let at = match cache_mode {
            CacheMode::Hot => READ_AT,
            CacheMode::Cold => READ_AT + round % 2 * HOUR,
        };
        let numbers = (first..).take(count);
        let ids = numbers.map(|number| i64::try_from(number * 7_919 % u64::from(shape.entities)).ok());
        let request = v1::GetOnlineFeaturesRequest {
            service: format!("growth_{}", shape.name),
            entities: Some(TableBuilder::default().integers("id", ids).build()),
            as_of_micros: vec![at],
            packed: true,
            ..v1::GetOnlineFeaturesRequest::default()
        };
        let reply = client.get_online_features(request).await?.into_inner();
        let longest = reply
            .packed
            .into_iter()
            .next()
            .and_then(|feature| feature.list?.kind);
        let counts = longest.context("the response has no window")?;
        let expected = vec![i64::from(shape.rows); count];
        ensure!(
            matches!(&counts, Kind::Int64List(list) if list.values == expected),
            "window counts are {counts:?}, expected {}",
            shape.rows
        );
        Ok(())
    }
}
