//! Network faults between nodes. Client connections are not affected.

use std::time::Duration;

use anyhow::Result;
use rand::Rng;
use rand_xoshiro::Xoshiro256PlusPlus;

use super::{Effect, random_subset};
use crate::fault::{FaultKind, Step};
use crate::fleet::{DropRule, Fleet};
use crate::waiting::pause;

/// Drops packets for a while. The fault took effect if at least one packet was dropped.
pub(super) async fn inject(
    fleet: &Fleet,
    step: &Step,
    victim: usize,
    rng: &mut Xoshiro256PlusPlus,
) -> Result<Effect> {
    let numbers: Vec<usize> = (1..=fleet.size()).collect();
    let (description, rules) = match step.kind {
        FaultKind::OneWay => one_way(&numbers, victim, rng.r#gen()),
        FaultKind::Bridge => bridge(&numbers, victim),
        FaultKind::Loss => loss(&numbers, rng.gen_range(0.1..0.4)),
        _ => partition(&numbers, victim, rng),
    };
    let name = format!("fault{}", step.number);
    let applied = fleet.network().partition(&name, &rules).await;
    if applied.is_ok() {
        pause(Duration::from_millis(step.lasts_ms)).await;
    }
    let dropped = fleet.network().heal(&name, &rules).await;
    applied?;
    let dropped = dropped?;
    let mut nodes: Vec<usize> = rules.iter().map(|rule| rule.to).collect();
    nodes.sort_unstable();
    nodes.dedup();
    Ok(Effect {
        nodes,
        description: format!("{description}, for {} ms", step.lasts_ms),
        evidence: format!("{dropped} packets dropped"),
        took_effect: dropped > 0,
    })
}

fn partition(numbers: &[usize], victim: usize, rng: &mut Xoshiro256PlusPlus) -> (String, Vec<DropRule>) {
    let mut one = random_subset(numbers, rng);
    if !one.contains(&victim) && one.len() == 1 {
        one = vec![victim];
    }
    let other: Vec<usize> = numbers
        .iter()
        .copied()
        .filter(|number| !one.contains(number))
        .collect();
    (format!("{one:?} | {other:?}"), between(&one, &other))
}

fn one_way(numbers: &[usize], victim: usize, to_others: bool) -> (String, Vec<DropRule>) {
    let others = numbers.iter().copied().filter(|number| *number != victim);
    let rule = |(to, from)| DropRule {
        to,
        from,
        probability: 1.0,
    };
    if to_others {
        let rules = others.map(|other| rule((other, victim)));
        (format!("no packets from {victim} to the others"), rules.collect())
    } else {
        let rules = others.map(|other| rule((victim, other)));
        (format!("no packets from the others to {victim}"), rules.collect())
    }
}

fn bridge(numbers: &[usize], middle: usize) -> (String, Vec<DropRule>) {
    let rest: Vec<usize> = numbers
        .iter()
        .copied()
        .filter(|number| *number != middle)
        .collect();
    let (one, other) = rest.split_at(rest.len() / 2);
    (
        format!("{one:?} | {other:?}, {middle} sees both"),
        between(one, other),
    )
}

fn loss(numbers: &[usize], probability: f64) -> (String, Vec<DropRule>) {
    let pairs = numbers.iter().flat_map(|to| {
        numbers
            .iter()
            .filter(move |from| *from != to)
            .map(move |from| (*to, *from))
    });
    let rules = pairs.map(|(to, from)| DropRule {
        to,
        from,
        probability,
    });
    (
        format!("{:.0}% packet loss", probability * 100.0),
        rules.collect(),
    )
}

/// The rules that drop packets between two sets of nodes in both directions.
pub(super) fn between(one: &[usize], other: &[usize]) -> Vec<DropRule> {
    let mut rules = Vec::new();
    for a in one {
        for b in other {
            rules.push(DropRule {
                to: *a,
                from: *b,
                probability: 1.0,
            });
            rules.push(DropRule {
                to: *b,
                from: *a,
                probability: 1.0,
            });
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    fn pairs(rules: &[DropRule]) -> Vec<(usize, usize)> {
        let mut pairs: Vec<(usize, usize)> = rules.iter().map(|rule| (rule.to, rule.from)).collect();
        pairs.sort_unstable();
        pairs
    }

    #[test]
    fn partition_is_symmetric_and_leaves_some_links_intact() {
        for seed in 0..50 {
            let mut rng = Xoshiro256PlusPlus::seed_from_u64(seed);
            let (description, rules) = partition(&[1, 2, 3, 4, 5], 3, &mut rng);
            let blocked = pairs(&rules);
            assert!(!blocked.is_empty() && blocked.len() < 20, "{description}");
            assert!(
                blocked.iter().all(|(to, from)| blocked.contains(&(*from, *to))),
                "{description}"
            );
        }
    }

    #[test]
    fn bridge_node_reaches_both_sides() {
        let (_, rules) = bridge(&[1, 2, 3], 2);
        assert_eq!(pairs(&rules), [(1, 3), (3, 1)]);
    }

    #[test]
    fn one_way_partition_blocks_one_direction() {
        assert_eq!(pairs(&one_way(&[1, 2, 3], 2, true).1), [(1, 2), (3, 2)]);
        assert_eq!(pairs(&one_way(&[1, 2, 3], 2, false).1), [(2, 1), (2, 3)]);
    }
}
