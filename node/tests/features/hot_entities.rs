//! Window aggregates of a hot entity.

use crate::features::definitions::{float, integer, push, winds};
use crate::features::{column, read, start_with_catalog};

#[tokio::test]
async fn repeated_reads_include_both_on_time_and_late_rows() {
    let (_nodes, mut features) = start_with_catalog().await;
    for (count, (hours, wind, mean)) in (1..).zip([(-1, 2.0, 2.0), (0, 4.0, 3.0), (-2, 9.0, 5.0)]) {
        features
            .push(push("weather", winds(&[("JFK", hours, wind)])))
            .await
            .unwrap();
        for _ in 0..2 {
            let reply = read(&mut features, &["JFK", "JFK"], &[0]).await;
            assert_eq!(
                column(&reply, "weather__wind_mean_3h"),
                [float(mean), float(mean)]
            );
            assert_eq!(column(&reply, "weather__wind_count_3h")[0], integer(count));
        }
    }
}
