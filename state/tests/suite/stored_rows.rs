//! Per-caller stored row counts and their expiry.

use covey_state::access::Method;
use covey_state::audit::Origin;
use covey_state::catalog::FeatureView;
use covey_state::row::IncomingRow;
use covey_state::window::DAY;
use covey_state::{Command, Key, Record, Request, Timestamp};

use crate::suite::generated::access::origin;
use crate::suite::samples::{self, payment};
use crate::suite::world::{START, World};

/// A group with the payments view and the given retention.
fn world(retention_micros: Option<i64>) -> World {
    let view = FeatureView {
        retention_micros,
        ..samples::payments()
    };
    World::after([Command::InstallSchema(samples::installed(view, 1))])
}

/// Pushes rows as `ada`, authenticated by `method`, then retries the request.
fn push(world: &mut World, method: Method, rows: Vec<IncomingRow>) {
    let request = Request {
        origin: Some(Origin { method, ..origin(2) }),
        ..world.request(samples::push(rows))
    };
    for _ in 0..2 {
        world.carry_out(&request).outcome.expect("the view exists");
    }
}

fn counts(world: &World) -> Vec<(&str, Timestamp, u64)> {
    let counts = world.map.entries().filter_map(|entry| match entry {
        (Key::StoredRows(account, until), Record::Number(rows)) => Some((account.as_str(), *until, *rows)),
        _ => None,
    });
    counts.collect()
}

#[test]
fn rows_count_once_for_their_sender_and_a_token_is_not_the_user_of_its_name() {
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
fn rows_count_as_long_as_their_view_keeps_them_and_refused_ones_as_long_as_dead_letters_stay() {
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
    for (now, left) in [(30, 2), (31, 1), (100, 1), (101, 0)] {
        // Each entry runs only a few due deletions.
        for _ in 0..3 {
            let request = Request {
                at: day(now),
                ..world.request(samples::push(Vec::new()))
            };
            world.carry_out(&request);
        }
        assert_eq!(counts(&world).len(), left, "on day {now}");
    }
}
