//! The policy under simulated load. Capacities follow from the costs: 2 ms of CPU time allow 500 requests a second.

use super::simulation::{Arrivals, Outcome, Traffic, simulate};
use super::*;

const NO_DEADLINE: Duration = Duration::from_secs(30);

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

/// Requests of 2 ms with a timeout of 250 ms.
const fn native(caller: u64, object: u64, arrivals: Arrivals) -> Traffic {
    Traffic {
        lane: LaneId { caller, object },
        arrivals,
        timeout: ms(250),
        cpu: ms(2),
        backend: Duration::ZERO,
        delay: Duration::ZERO,
    }
}

/// Requests that need little CPU time, and 10 ms of a worker: 100 a second.
const fn external(caller: u64, arrivals: Arrivals) -> Traffic {
    let mut traffic = native(caller, 1, arrivals);
    traffic.cpu = Duration::from_micros(200);
    traffic.backend = ms(10);
    traffic
}

fn count(outcomes: &[Outcome], is_counted: impl Fn(&Outcome) -> bool) -> usize {
    outcomes.iter().filter(|it| is_counted(it)).count()
}

fn in_time(outcomes: &[Outcome]) -> usize {
    count(outcomes, |it| it.is_in_time)
}

#[test]
fn overload_keeps_the_cpu_on_requests_that_finish_in_time() {
    for rate in [750, 1_000, 1_500, 2_500] {
        let outcomes = &simulate(&[native(1, 1, Arrivals::Open(rate, 0..10))])[0];
        assert!(in_time(outcomes) >= 4_750, "{rate}: {}", in_time(outcomes));
        assert_eq!(count(outcomes, |it| !it.is_shed && !it.is_in_time), 0, "{rate}");
    }
}

#[test]
fn most_rejections_are_immediate() {
    let outcomes = &simulate(&[native(1, 1, Arrivals::Open(1_500, 0..10))])[0];
    let immediate = count(outcomes, |it| it.is_shed && it.latency.is_zero());
    assert!(immediate * 10 >= count(outcomes, |it| it.is_shed) * 8);
}

#[test]
fn steady_overload_keeps_the_queue_short() {
    let outcomes = &simulate(&[native(1, 1, Arrivals::Open(1_500, 0..30))])[0];
    let settled = |it: &Outcome| it.sent >= ms(16_000) && it.is_in_time;
    let slow = count(outcomes, |it| settled(it) && it.latency > ms(25));
    assert!(slow * 20 <= count(outcomes, settled), "{slow}");
}

#[test]
fn overload_of_a_backend_is_shed_before_it_gets_there() {
    for rate in [150, 300, 500] {
        let outcomes = &simulate(&[external(1, Arrivals::Open(rate, 0..10))])[0];
        assert!(in_time(outcomes) >= 900, "{rate}: {}", in_time(outcomes));
    }
}

#[test]
fn a_quiet_deployment_or_caller_is_served_ahead_of_a_flood() {
    for (caller, object) in [(1, 2), (2, 1), (2, 2)] {
        let mut flood = native(1, 1, Arrivals::Open(1_500, 0..5));
        flood.timeout = NO_DEADLINE;
        let outcomes = simulate(&[flood, native(caller, object, Arrivals::Open(100, 0..5))]);
        assert_eq!(count(&outcomes[1], |it| !it.is_shed && it.latency <= ms(20)), 500);
    }
}

#[test]
fn a_quiet_caller_gets_its_share_of_a_flooded_backend() {
    let mut flood = external(1, Arrivals::Open(300, 0..10));
    flood.timeout = NO_DEADLINE;
    let outcomes = simulate(&[flood, external(2, Arrivals::Open(20, 0..10))]);
    let after_the_onset = |it: &Outcome| it.sent >= ms(1_000) && it.is_in_time;
    assert_eq!(count(&outcomes[1], after_the_onset), 180);
}

#[test]
fn shares_are_of_cpu_time_and_do_not_grow_with_the_number_of_lanes() {
    let mut traffic = vec![native(1, 1, Arrivals::Open(1_000, 0..10))];
    for object in 2..7 {
        let mut costly = native(2, object, Arrivals::Open(100, 0..10));
        costly.cpu = ms(4);
        traffic.push(costly);
    }
    let served = in_time(&simulate(&traffic)[0]);
    assert!((2_200..2_800).contains(&served), "{served}");
}

#[test]
fn latency_is_normal_soon_after_a_peak() {
    let peak = native(1, 1, Arrivals::Open(2_500, 0..5));
    let outcomes = simulate(&[peak, native(1, 1, Arrivals::Open(250, 5..7))]);
    let slow = |it: &Outcome| it.sent >= ms(5_500) && (it.is_shed || it.latency > ms(3));
    assert_eq!(count(&outcomes[1], slow), 0);
}

#[test]
fn a_burst_is_served_if_its_deadlines_allow_it() {
    assert_eq!(in_time(&simulate(&[native(1, 1, Arrivals::Burst(80))])[0]), 80);
    let mut long = native(1, 1, Arrivals::Burst(1_800));
    long.cpu = ms(10);
    long.timeout = NO_DEADLINE;
    let mut trickle = long.clone();
    trickle.arrivals = Arrivals::Open(20, 0..20);
    let outcomes = simulate(&[long, trickle]);
    assert_eq!([in_time(&outcomes[0]), in_time(&outcomes[1])], [1_800, 400]);
}

#[test]
fn clients_that_wait_for_their_responses_are_never_shed() {
    let mut many = native(1, 1, Arrivals::Closed(1_000, 20));
    many.timeout = NO_DEADLINE;
    let cases = [
        native(1, 1, Arrivals::Closed(80, 10)),
        external(1, Arrivals::Closed(18, 10)),
        many,
    ];
    for traffic in cases {
        let outcomes = &simulate(&[traffic])[0];
        assert_eq!(in_time(outcomes), outcomes.len());
    }
}

#[test]
fn requests_without_a_deadline_are_shed_only_under_sustained_overload() {
    let mut traffic = native(1, 1, Arrivals::Open(1_000, 0..20));
    traffic.timeout = NO_DEADLINE;
    let outcomes = &simulate(&[traffic])[0];
    assert_eq!(count(outcomes, |it| it.is_shed && it.sent < ms(3_000)), 0);
    assert_eq!(
        count(outcomes, |it| it.sent >= ms(10_000) && it.latency > ms(600)),
        0
    );
    assert!(in_time(outcomes) >= 9_500);
}

#[test]
fn latency_that_load_does_not_cause_limits_nothing() {
    let near = native(1, 1, Arrivals::Open(200, 0..2));
    let mut far = native(1, 1, Arrivals::Open(200, 0..10));
    far.delay = ms(180);
    assert_eq!(in_time(&simulate(&[far.clone()])[0]), 2_000);

    // A failover makes the object slower.
    far.arrivals = Arrivals::Open(200, 2..12);
    let outcomes = &simulate(&[near, far])[1];
    assert_eq!(in_time(outcomes), 2_000);
}

#[test]
fn long_requests_do_not_block_another_lane() {
    let now = Instant::now();
    let request = |caller| Request {
        lane: LaneId { caller, object: 1 },
        arrived: now,
        deadline: now + NO_DEADLINE,
        cost_factor: 1,
        is_measured: true,
    };
    let mut policy = Policy::new(1, now);
    assert!(policy.arrive(now, &request(1)).is_some());
    for caller in [1, 2] {
        assert!(policy.arrive(now, &request(caller)).is_none());
        policy.enqueue(now, request(caller), caller);
    }
    let mut next = |after| policy.next(now + after, |_| false).map(|(caller, _)| caller);
    assert_eq!([next(ms(4)), next(ms(5)), next(ms(50))], [None, Some(2), None]);
}

#[test]
fn names_that_are_used_once_are_forgotten() {
    let now = Instant::now();
    let mut policy = Policy::<()>::new(1, now);
    for name in 0..3 * LANES_MAX as u64 {
        let request = Request {
            lane: LaneId {
                caller: name,
                object: name,
            },
            arrived: now,
            deadline: now + NO_DEADLINE,
            cost_factor: 1,
            is_measured: true,
        };
        let Some(Decision::Start(started)) = policy.arrive(now, &request) else {
            panic!("the turn is free");
        };
        policy.release(request.lane, ms(1));
        policy.finish(now, &started, ms(1));
    }
    assert!(policy.lanes.len().max(policy.windows.len()) <= LANES_MAX + 1);
}
