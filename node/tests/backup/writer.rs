//! A client that writes rows sequentially, each for a different entity, so that they spread over all groups.

use std::sync::Arc;

use covey_proto::v1;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::nodes::{Node, until};
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::features::definitions::{NOON, integer, push, table, text, winds};

/// Writes until a row is rejected or the writer is dropped.
pub(crate) struct Writer {
    /// When each row was acknowledged, in microseconds.
    acknowledged: Arc<Mutex<Vec<i64>>>,
    task: JoinHandle<()>,
}

fn name(number: usize) -> String {
    format!("W{number}")
}

/// Returns the push request for row `number`, with a fixed producer and sequence number.
pub(crate) fn row(number: usize) -> v1::PushRequest {
    v1::PushRequest {
        producer: "writer".to_owned(),
        sequence: number as u64 + 1,
        ..push("weather", winds(&[(&name(number), 0, 1.5)]))
    }
}

impl Writer {
    pub(crate) fn start(node: &Node) -> Self {
        let acknowledged = Arc::<Mutex<Vec<i64>>>::default();
        let mut features = FeaturesClient::new(node.channel());
        let ack_times = Arc::clone(&acknowledged);
        let task = tokio::spawn(async move {
            for number in 0.. {
                match features.push(row(number)).await {
                    Ok(_) => ack_times.lock().push(jiff::Timestamp::now().as_microsecond()),
                    Err(_) => return,
                }
            }
        });
        Self { acknowledged, task }
    }

    /// Returns the number of rows acknowledged before `micros`.
    pub(crate) fn acknowledged_before(&self, micros: i64) -> usize {
        self.acknowledged.lock().partition_point(|at| *at < micros)
    }

    /// Waits for twenty more rows.
    pub(crate) async fn wait_for_progress(&self) {
        let target = self.acknowledged_before(i64::MAX) + 20;
        until("more rows are written", || async {
            (self.acknowledged_before(i64::MAX) >= target).then_some(())
        })
        .await;
    }

    /// Waits until a row is rejected, and returns the number of acknowledged rows.
    pub(crate) async fn wait_for_rejection(&self) -> usize {
        until("a row is rejected", || async {
            self.task
                .is_finished()
                .then(|| self.acknowledged_before(i64::MAX))
        })
        .await
    }

    /// Counts this writer's rows in a cluster, and asserts that they form a prefix without gaps.
    pub(crate) async fn stored_rows(&self, node: &Node) -> usize {
        let numbers: Vec<usize> = (0..self.acknowledged_before(i64::MAX) + 2).collect();
        let mut present = Vec::new();
        for numbers in numbers.chunks(1_000) {
            let origins = numbers.iter().map(|number| text(&name(*number))).collect();
            let linearizable = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
            let request = v1::GetOnlineFeaturesRequest {
                service: "delays".to_owned(),
                entities: Some(table([
                    ("origin", origins),
                    ("hour", vec![integer(12); numbers.len()]),
                ])),
                as_of_micros: vec![NOON + 1],
                consistency: Some(v1::Consistency {
                    kind: Some(linearizable),
                }),
                packed: false,
                extended_statuses: true,
                max_input_lag_micros: None,
            };
            let read = || async {
                FeaturesClient::new(node.channel())
                    .get_online_features(request.clone())
                    .await
                    .ok()
            };
            let columns = until("the rows can be read", read)
                .await
                .into_inner()
                .features
                .unwrap()
                .columns;
            let wind = columns
                .iter()
                .find(|column| column.name == "weather__wind")
                .unwrap();
            present.extend(wind.values.iter().map(|value| value.kind.is_some()));
        }
        let found = present.iter().take_while(|is_present| **is_present).count();
        assert!(
            !present[found..].contains(&true),
            "row {found} is missing, but a later row is present"
        );
        found
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.task.abort();
    }
}
