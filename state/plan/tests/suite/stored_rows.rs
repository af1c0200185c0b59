//! Per-caller stored row counts and their expiry.

use covey_state::access::Method;
use covey_state::catalog::FeatureView;
use covey_state::governance::audit::Origin;
use covey_state::row::IncomingRow;
use covey_state::time_span::DAY;
use covey_state::{Command, Key, Record, Request, Timestamp};

use crate::suite::generated::access::origin;
use crate::suite::samples::{self, payment};
use crate::suite::world::{START, TestGroup};

/// A group with the payments view and the given retention.
fn world(retention_micros: Option<i64>) -> TestGroup {
    let view = FeatureView {
        retention_micros,
        ..samples::payments()
    };
    TestGroup::after([Command::InstallSchema(samples::installed(view, 1))])
}

/// Pushes rows as `ada`, authenticated by `method`, then retries the request.
fn push(world: &mut TestGroup, method: Method, rows: Vec<IncomingRow>) {
    let request = Request {
        origin: Some(Origin { method, ..origin(2) }),
        ..world.request(samples::push(rows))
    };
    for _ in 0..2 {
        world.apply(&request).outcome.expect("the view exists");
    }
}

fn counts(world: &TestGroup) -> Vec<(&str, Timestamp, u64)> {
    let counts = world.map.entries().filter_map(|entry| match entry {
        (Key::StoredRows(account, until), Record::Number(rows)) => Some((account.as_str(), *until, *rows)),
        _ => None,
    });
    counts.collect()
}

#[test]
fn rows_count_once_per_caller_with_tokens_separate_from_users() {
    let mut world = world(None);
    push(&mut world, Method::Certificate, vec![payment("a", 0, 1.0)]);
    push(
        &mut world,
        Method::Jwt,
        vec![payment("a", 1, 1.0), payment("b", 1, 1.0)],
    );
    push(&mut world, Method::Token, vec![payment("c", 2, 1.0)]);
    push(&mut world, Method::Claimed, vec![payment("d", 3, 1.0)]);
    assert_eq!(
        counts(&world),
        [("token:ada", Timestamp::MAX, 1), ("user:ada", Timestamp::MAX, 3)]
    );
}

#[test]
fn row_counts_expire_with_the_view_or_dead_letter_retention() {
    let mut world = world(Some(100 * DAY));
    push(
        &mut world,
        Method::Token,
        vec![payment("a", 0, 1.0), payment("a", 1, f64::INFINITY)],
    );
    let day = |number: i64| START.floor_to(DAY).plus_micros(number * DAY);
    assert_eq!(
        counts(&world),
        [("token:ada", day(31), 1), ("token:ada", day(101), 1)]
    );
    for (now, remaining) in [(30, 2), (31, 1), (100, 1), (101, 0)] {
        // Each entry runs only a few due deletions.
        for _ in 0..3 {
            let request = Request {
                at: day(now),
                ..world.request(samples::push(Vec::new()))
            };
            world.apply(&request);
        }
        assert_eq!(counts(&world).len(), remaining, "on day {now}");
    }
}
