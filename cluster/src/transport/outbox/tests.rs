//! Tests message priorities, queue limits and response timeouts.

use covey_proto::peer::v1 as wire;

use super::*;

const GROUP: GroupId = GroupId::new(1);

fn entries(bytes: usize) -> Letter {
    let entry = wire::Entry {
        payload: Some(wire::entry::Payload::Request(vec![0; bytes].into())),
        ..wire::Entry::default()
    };
    let request = wire::AppendRequest {
        entries: vec![entry],
        ..wire::AppendRequest::default()
    };
    Letter::new(GROUP, Body::Append(request))
}

fn vote() -> Letter {
    Letter::new(GROUP, Body::Vote(wire::VoteRequest::default()))
}

fn beat(group: u64) -> Letter {
    Letter::new(GroupId::new(group), Body::Append(wire::AppendRequest::default()))
}

fn held(held: bool) -> watch::Sender<bool> {
    watch::Sender::new(held)
}

fn small(config: &HostConfig, held: &watch::Sender<bool>) -> (Outbox, Inbox) {
    outbox(config, Lane::Small, held.subscribe())
}

fn narrow() -> HostConfig {
    HostConfig {
        outbox_bytes_max: 100,
        ..HostConfig::default()
    }
}

#[tokio::test]
async fn heartbeats_gather_into_one_frame_and_nothing_else_waits_for_them() {
    let gate = held(true);
    let (outbox, mut inbox) = small(&HostConfig::default(), &gate);
    let answers: Vec<_> = (0..300)
        .map(|group| outbox.push(Priority::Beat, beat(group)).unwrap())
        .collect();
    let _vote = outbox.push(Priority::Urgent, vote()).unwrap();
    let _entries = outbox.push(Priority::Data, entries(10)).unwrap();
    let passing = inbox.next().await.unwrap();
    assert_eq!(passing.len(), 2, "the vote and the entries do not wait");
    gate.send_replace(false);
    let calls = inbox.next().await.unwrap();
    assert_eq!(calls.len(), answers.len());
}

#[tokio::test]
async fn a_heartbeat_that_wakes_the_link_while_others_gather_waits_with_them() {
    let gate = held(false);
    let (outbox, mut inbox) = small(&HostConfig::default(), &gate);
    let mut next = std::pin::pin!(inbox.next());
    // Heartbeats are not held back while the link waits.
    assert!(futures::poll!(&mut next).is_pending());
    gate.send_replace(true);
    let _first = outbox.push(Priority::Beat, beat(1)).unwrap();
    assert!(futures::poll!(&mut next).is_pending());
    let _second = outbox.push(Priority::Beat, beat(1)).unwrap();
    gate.send_replace(false);
    assert_eq!(next.await.unwrap().len(), 2);
}

#[tokio::test]
async fn votes_pass_entries_that_were_queued_before() {
    let (outbox, mut inbox) = small(&HostConfig::default(), &held(false));
    let _entries = outbox.push(Priority::Data, entries(10)).unwrap();
    let _vote = outbox.push(Priority::Urgent, vote()).unwrap();
    let calls = inbox.next().await.unwrap();
    assert!(matches!(calls[0].letter.body, Body::Vote(_)));
    assert!(matches!(calls[1].letter.body, Body::Append(_)));
}

#[tokio::test]
async fn a_full_outbox_refuses_data_and_takes_it_again_once_emptied_but_never_refuses_a_vote() {
    let (outbox, mut inbox) = small(&narrow(), &held(false));
    let _first = outbox.push(Priority::Data, entries(80)).unwrap();
    let refused = outbox.push(Priority::Data, entries(80)).unwrap_err();
    assert!(matches!(refused, CallError::Full { .. }), "{refused}");
    let _vote = outbox.push(Priority::Urgent, vote()).unwrap();
    let _beat = outbox.push(Priority::Beat, beat(1)).unwrap();
    inbox.next().await.unwrap();
    let _second = outbox.push(Priority::Data, entries(80)).unwrap();
}

#[tokio::test]
async fn entries_wait_for_room_instead_of_being_refused() {
    let (outbox, mut inbox) = small(&narrow(), &held(false));
    let _first = outbox.push(Priority::Data, entries(80)).unwrap();
    let mut second = std::pin::pin!(outbox.push_data(entries(80)));
    assert!(futures::poll!(&mut second).is_pending());
    drop(inbox.next().await.unwrap());
    let _second = second.await.unwrap();
    assert_eq!(inbox.next().await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_slow_way_is_not_taken_for_a_dead_peer_as_long_as_something_moves() {
    let (patience, nearly) = (Duration::from_secs(30), Duration::from_secs(29));
    let (outbox, mut inbox) = outbox(&HostConfig::default(), Lane::Large, held(false).subscribe());
    let answer = outbox.push(Priority::Data, entries(10)).unwrap();
    let _call = inbox.next().await.unwrap();
    let mut waiting = std::pin::pin!(answer.within(patience));
    for _ in 0..10 {
        inbox.moved();
        assert!(futures::poll!(&mut waiting).is_pending());
        tokio::time::advance(nearly).await;
    }
    // No more progress from here on.
    assert!(waiting.await.is_none());
}

#[tokio::test]
async fn an_answer_on_the_lane_of_small_messages_is_due_whatever_else_moves() {
    let (outbox, inbox) = small(&HostConfig::default(), &held(false));
    let answer = outbox.push(Priority::Urgent, vote()).unwrap();
    inbox.moved();
    assert!(answer.within(Duration::from_millis(1)).await.is_none());
}

#[tokio::test]
async fn the_inbox_ends_when_the_outbox_is_gone() {
    let (outbox, mut inbox) = small(&HostConfig::default(), &held(false));
    drop(outbox);
    assert!(inbox.next().await.is_none());
}
