//! Network latency between nodes, as between regions. Clients have no latency to the node that they use.

use std::time::Duration;

use anyhow::Result;
use rand::Rng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::Effect;
use super::members::{SPARE_NODE, TRANSIENT_NODE};
use crate::fault::Step;
use crate::fleet::{Fleet, LinkDelay};
use crate::history::{Recorder, WriteLatencies};
use crate::waiting::pause;

/// The latency in one direction, in milliseconds; the two directions may differ.
const ONE_WAY_MS: std::ops::RangeInclusive<u64> = 40..=120;
/// The smallest number of acknowledged writes that allows a conclusion.
const SAMPLES_MIN: usize = 5;

/// Delays packets between nodes for a while. The fault took effect if the fastest write during it took at least the shortest
/// round trip, and the fastest write before it did not. No write can be faster than a round trip, because it must be durable on
/// two nodes.
pub(super) async fn inject(
    fleet: &Fleet,
    recorder: &Recorder,
    step: &Step,
    rng: &mut Xoshiro256PlusPlus,
) -> Result<Effect> {
    // Includes the nodes that join and leave during the run.
    let numbers: Vec<usize> = (1..=fleet.size()).chain([SPARE_NODE, TRANSIENT_NODE]).collect();
    let links = random_delays(&numbers, rng);
    let name = format!("fault{}", step.number);
    let before = recorder.write_latencies(0..recorder.now_us());
    let delays = fleet.network().add_delays(&name, &links).await?;
    let began_us = recorder.now_us();
    pause(Duration::from_millis(step.lasts_ms)).await;
    let during = recorder.write_latencies(began_us..recorder.now_us());
    let stats = fleet.network().remove_delays(&name, delays).await?;
    let shortest = min_round_trip(&links);
    let min = links.iter().map(|link| link.delay).min();
    let max = links.iter().map(|link| link.delay).max();
    Ok(Effect {
        nodes: (1..=fleet.size()).collect(),
        description: format!(
            "packets are delayed by {} to {} ms, for {} ms",
            millis(min),
            millis(max),
            step.lasts_ms
        ),
        evidence: format!(
            "{} packets were delayed; {} writes had a minimum latency of {} ms and a median of {} ms, compared with {} \
             and {} ms before; the minimum round trip is {} ms",
            stats.packets,
            during.count,
            millis(during.fastest),
            millis(during.median),
            millis(before.fastest),
            millis(before.median),
            shortest.as_millis(),
        ),
        took_effect: stats.packets > 0 && slowed_writes(before, during, shortest),
    })
}

/// A random latency for each direction between each pair of nodes.
fn random_delays(numbers: &[usize], rng: &mut Xoshiro256PlusPlus) -> Vec<LinkDelay> {
    let mut links = Vec::new();
    for to in numbers {
        for from in numbers.iter().filter(|from| *from != to) {
            links.push(LinkDelay {
                to: *to,
                from: *from,
                delay: Duration::from_millis(rng.gen_range(ONE_WAY_MS)),
            });
        }
    }
    links
}

/// The shortest round trip between two nodes.
fn min_round_trip(links: &[LinkDelay]) -> Duration {
    let reverse = |forward: &LinkDelay| {
        links
            .iter()
            .find(|link| (link.to, link.from) == (forward.from, forward.to))
    };
    let round_trips = links
        .iter()
        .filter_map(|forward| Some(forward.delay + reverse(forward)?.delay));
    round_trips.min().unwrap_or_default()
}

/// Whether the latency slowed writes down, and these were not as slow before.
fn slowed_writes(before: WriteLatencies, during: WriteLatencies, shortest: Duration) -> bool {
    let slow = |latencies: WriteLatencies| latencies.fastest.is_some_and(|fastest| fastest >= shortest);
    during.count >= SAMPLES_MIN && slow(during) && !slow(before)
}

fn millis(time: Option<Duration>) -> u128 {
    time.unwrap_or_default().as_millis()
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn acknowledged(count: usize, fastest_ms: u64) -> WriteLatencies {
        let fastest = (count > 0).then(|| Duration::from_millis(fastest_ms));
        WriteLatencies {
            count,
            fastest,
            median: fastest,
        }
    }

    #[test]
    fn every_link_has_a_delay_and_round_trips_sum_both_directions() {
        let mut rng = Xoshiro256PlusPlus::seed_from_u64(1);
        let links = random_delays(&[1, 2, 9], &mut rng);
        assert_eq!(links.len(), 6);
        assert!(
            links
                .iter()
                .all(|link| ONE_WAY_MS.contains(&(link.delay.as_millis() as u64)))
        );
        let link = |to, from, millis| LinkDelay {
            to,
            from,
            delay: Duration::from_millis(millis),
        };
        let known = [link(1, 2, 40), link(2, 1, 120), link(1, 3, 70), link(3, 1, 60)];
        assert_eq!(min_round_trip(&known), Duration::from_millis(130));
    }

    #[test]
    fn fast_or_already_slow_writes_show_no_effect() {
        let shortest = Duration::from_millis(90);
        assert!(slowed_writes(acknowledged(50, 8), acknowledged(9, 95), shortest));
        assert!(!slowed_writes(acknowledged(50, 8), acknowledged(9, 30), shortest));
        assert!(!slowed_writes(
            acknowledged(50, 91),
            acknowledged(9, 95),
            shortest
        ));
        assert!(!slowed_writes(acknowledged(50, 8), acknowledged(2, 95), shortest));
        assert!(!slowed_writes(acknowledged(0, 0), acknowledged(0, 0), shortest));
    }
}
