//! Read latency of a busy entity, compared with entities that have a thousandth of its events.
//!
//! Reads are as of now, alternate between the two kinds of entity, and have their counts checked.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use covey_client::{TableBuilder, Transport};
use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_proto::v1::value::Kind;
use covey_state::time_span::{DAY, MINUTE, SECOND, format_time_span};

use crate::percentile;
use crate::single_node::{SingleNode, now_micros, push};

/// Events of the busy entity, and of each quiet one.
const HOT_EVENTS: i64 = 300_000;
const QUIET_EVENTS: i64 = 300;
/// Quiet entities take turns, so that the measurement's own writes add few events to each.
const QUIET_ENTITIES: usize = 10;
/// The events are spread evenly over this period before the reads: 100 per second for the busy entity.
const SPREAD: i64 = 50 * MINUTE;
/// Rows per push.
const PUSH_ROWS: usize = 5_000;
/// Reads per kind of entity and case.
const READS: usize = 300;

/// A window in microseconds, with the name of its view and service.
#[derive(Debug, Clone, Copy)]
struct Window {
    name: &'static str,
    length: i64,
    step: i64,
}

#[rustfmt::skip]
const WINDOWS: [Window; 2] = [
    Window { name: "long", length: 30 * DAY, step: DAY },
    Window { name: "short", length: 10 * MINUTE, step: SECOND },
];

/// What precedes a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Case {
    Repeated,
    AfterWrite,
}

/// Returns the median latencies and their ratio for each window and case, and the worst ratio.
pub(super) async fn measure(binary: &Path, directory: &Path) -> Result<Vec<(String, f64)>> {
    let entity = "kind: Entity\nname: merchant\njoin_keys: [{name: id, type: int64}]\n".to_owned();
    let definitions = entity + &WINDOWS.map(Window::definitions).concat();
    let node = SingleNode::start(binary, directory, &definitions).await?;
    let mut results = Vec::new();
    let mut worst = 0.0_f64;
    for window in WINDOWS {
        let mut view = View::fill(node.connect().await?.features(), window).await?;
        for (case, label) in [(Case::Repeated, "repeated"), (Case::AfterWrite, "after_write")] {
            let [hot, quiet] = view.median_latencies(case).await?;
            let name = format!("hot_key_{}_{label}", window.name);
            worst = worst.max(hot / quiet);
            results.extend([
                (format!("{name}_ratio"), hot / quiet),
                (format!("{name}_hot_ms"), hot),
                (format!("{name}_quiet_ms"), quiet),
            ]);
        }
    }
    node.stop().await?;
    results.insert(0, ("hot_key_ratio".to_owned(), worst));
    Ok(results)
}

impl Window {
    fn definitions(self) -> String {
        let name = self.name;
        let length = format_time_span(self.length);
        let step = format_time_span(self.step);
        let aggregate = |function: &str| {
            format!(
                "  - {{column: amount, function: {function}, window: {length}, step: {step}, name: amount_{function}}}\n"
            )
        };
        let aggregates = ["count", "sum", "max"].map(aggregate).concat();
        format!(
            "---\nkind: FeatureView\nname: {name}\nentity: merchant\ncolumns: [{{name: amount, type: float64}}]\n\
             aggregates:\n{aggregates}---\nkind: FeatureService\nname: {name}\n\
             views: [{{view: {name}, features: [amount_count, amount_sum, amount_max]}}]\n"
        )
    }
}

/// A view and the events pushed to it.
struct View {
    client: FeaturesClient<Transport>,
    window: Window,
    /// Each entity's event times in order. The first entity is the busy one.
    events: Vec<Vec<i64>>,
}

impl View {
    async fn fill(client: FeaturesClient<Transport>, window: Window) -> Result<Self> {
        let mut view = Self {
            client,
            window,
            events: vec![Vec::new(); 1 + QUIET_ENTITIES],
        };
        let start = now_micros()? - SPREAD;
        for entity in 0..=QUIET_ENTITIES {
            let count = if entity == 0 { HOT_EVENTS } else { QUIET_EVENTS };
            let times: Vec<i64> = (0..count).map(|event| start + SPREAD / count * event).collect();
            for batch in times.chunks(PUSH_ROWS) {
                view.write(entity, batch).await?;
            }
        }
        Ok(view)
    }

    /// The median latencies of the busy and the quiet entities, in milliseconds.
    async fn median_latencies(&mut self, case: Case) -> Result<[f64; 2]> {
        let mut latencies = [Vec::new(), Vec::new()];
        for read in 0..READS {
            for (entity, samples) in [0, 1 + read % QUIET_ENTITIES].into_iter().zip(&mut latencies) {
                if case == Case::AfterWrite {
                    self.write(entity, &[now_micros()?]).await?;
                }
                samples.push(self.read(entity).await?);
            }
        }
        Ok(latencies.map(|mut samples| {
            samples.sort_by(f64::total_cmp);
            percentile(&samples, 0.5)
        }))
    }

    async fn write(&mut self, entity: usize, times: &[i64]) -> Result<()> {
        let id = i64::try_from(entity)?;
        let rows = TableBuilder::default()
            .integers("id", times.iter().map(|_| Some(id)))
            .numbers(
                "amount",
                times.iter().map(|time| Some((time % 9_973) as f64 / 100.0)),
            )
            .times("event_time", times.iter().copied());
        self.events[entity].extend_from_slice(times);
        push(&mut self.client, self.window.name, rows.build()).await
    }

    /// Returns the latency in milliseconds.
    async fn read(&mut self, entity: usize) -> Result<f64> {
        let entities = TableBuilder::default().integers("id", [Some(i64::try_from(entity)?)]);
        let request = v1::GetOnlineFeaturesRequest {
            service: self.window.name.to_owned(),
            entities: Some(entities.build()),
            ..v1::GetOnlineFeaturesRequest::default()
        };
        let sent_at = now_micros()?;
        let sent = Instant::now();
        let reply = self.client.get_online_features(request).await?.into_inner();
        let latency = sent.elapsed().as_secs_f64() * 1e3;
        let features = reply.features.context("the response has no features")?;
        let value = features.columns.first().and_then(|column| column.values.first());
        let Some(Kind::Int64Value(count)) = value.and_then(|value| value.kind.as_ref()) else {
            anyhow::bail!("the count of entity {entity} is {value:?}");
        };
        let expected = self.count(entity, now_micros()?)..=self.count(entity, sent_at);
        ensure!(
            expected.contains(&usize::try_from(*count)?),
            "the count of entity {entity} is {count}, expected {expected:?}"
        );
        Ok(latency)
    }

    /// The number of an entity's events in the window as of a time after all of them.
    fn count(&self, entity: usize, at: i64) -> usize {
        let start = (at - self.window.length) / self.window.step * self.window.step;
        let times = &self.events[entity];
        times.len() - times.partition_point(|time| *time < start)
    }
}
