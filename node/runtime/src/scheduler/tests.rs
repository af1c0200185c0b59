//! Turns are released however their requests end.

use std::future::pending;
use std::pin::pin;

use futures::poll;

use super::policy::LaneId;
use super::*;

fn request(timeout: Duration) -> Request {
    let now = Instant::now();
    Request {
        lane: LaneId { caller: 1, object: 1 },
        arrived: now,
        deadline: now + timeout,
        cost_factor: 1,
        is_measured: true,
    }
}

async fn turn(scheduler: &Scheduler) -> Turn {
    let (turn, _) = scheduler.take_turn(request(Duration::from_secs(30))).await;
    turn.expect("it has time")
}

#[tokio::test(start_paused = true)]
async fn a_request_that_waits_or_is_cancelled_holds_no_turn() {
    let scheduler = Scheduler::new(0);
    let first = turn(&scheduler).await;
    let mut cancelled = Box::pin(turn(&scheduler));
    let mut last = pin!(turn(&scheduler));
    assert!(poll!(&mut cancelled).is_pending() && poll!(&mut last).is_pending());
    drop(cancelled);

    let forever = pin!(pending::<()>());
    let mut waiting = pin!(first.run(forever));
    assert!(poll!(&mut waiting).is_pending());
    assert!(poll!(&mut last).is_ready());
}

#[tokio::test(start_paused = true)]
async fn work_in_the_compute_pool_holds_a_turn_and_a_late_request_is_shed() {
    let scheduler = Scheduler::new(0);
    let begin = pin!(async { CpuUse::begin() });
    let work = turn(&scheduler).await.run(begin).await;
    assert!(work.is_some() && CpuUse::begin().is_none());

    let sent = Instant::now();
    let (late, _) = scheduler.take_turn(request(Duration::from_millis(100))).await;
    assert!(late.is_err());
    assert!((75..=85).contains(&sent.elapsed().as_millis()));

    drop(work);
    let (next, has_waited) = scheduler.take_turn(request(Duration::from_millis(100))).await;
    assert!(next.is_ok() && !has_waited);
}
