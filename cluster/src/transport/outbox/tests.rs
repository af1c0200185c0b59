//! Tests message priorities, queue limits and response timeouts.

use covey_proto::peer::v1 as wire;

use super::*;

const GROUP: GroupId = GroupId::new(1);

fn entries(bytes: usize) -> OutboundMessage {
    let entry = wire::Entry {
        payload: Some(wire::entry::Payload::Request(vec![0; bytes].into())),
        ..wire::Entry::default()
    };
    let request = wire::AppendRequest {
        entries: vec![entry],
        ..wire::AppendRequest::default()
    };
    OutboundMessage::new(GROUP, Body::Append(request))
}

fn vote() -> OutboundMessage {
    OutboundMessage::new(GROUP, Body::Vote(wire::VoteRequest::default()))
}

fn heartbeat(group: u64) -> OutboundMessage {
    OutboundMessage::new(GroupId::new(group), Body::Append(wire::AppendRequest::default()))
}

fn held(held: bool) -> watch::Sender<bool> {
    watch::Sender::new(held)
}

fn small(config: &HostConfig, held: &watch::Sender<bool>) -> (Outbox, Inbox) {
    outbox(config, Lane::Small, held.subscribe())
}

fn small_budget() -> HostConfig {
    HostConfig {
        outbox_bytes_max: 100,
        ..HostConfig::default()
    }
}

#[tokio::test]
async fn heartbeats_coalesce_without_delaying_other_messages() {
    let gate = held(true);
    let (outbox, mut inbox) = small(&HostConfig::default(), &gate);
    let responses: Vec<_> = (0..300)
        .map(|group| outbox.push(Priority::Heartbeat, heartbeat(group)).unwrap())
        .collect();
    let _vote = outbox.push(Priority::Urgent, vote()).unwrap();
    let _entries = outbox.push(Priority::Data, entries(10)).unwrap();
    let passing = inbox.next().await.unwrap();
    assert_eq!(passing.len(), 2, "the vote and the entries do not wait");
    gate.send_replace(false);
    let calls = inbox.next().await.unwrap();
    assert_eq!(calls.len(), responses.len());
}

#[tokio::test]
async fn heartbeat_that_wakes_the_link_is_still_coalesced() {
    let gate = held(false);
    let (outbox, mut inbox) = small(&HostConfig::default(), &gate);
    let mut next = std::pin::pin!(inbox.next());
    // Heartbeats are not held back while the link waits.
    assert!(futures::poll!(&mut next).is_pending());
    gate.send_replace(true);
    let _first = outbox.push(Priority::Heartbeat, heartbeat(1)).unwrap();
    assert!(futures::poll!(&mut next).is_pending());
    let _second = outbox.push(Priority::Heartbeat, heartbeat(1)).unwrap();
    gate.send_replace(false);
    assert_eq!(next.await.unwrap().len(), 2);
}

#[tokio::test]
async fn votes_overtake_queued_entries() {
    let (outbox, mut inbox) = small(&HostConfig::default(), &held(false));
    let _entries = outbox.push(Priority::Data, entries(10)).unwrap();
    let _vote = outbox.push(Priority::Urgent, vote()).unwrap();
    let calls = inbox.next().await.unwrap();
    assert!(matches!(calls[0].message.body, Body::Vote(_)));
    assert!(matches!(calls[1].message.body, Body::Append(_)));
}

#[tokio::test]
async fn full_outbox_rejects_data_until_drained_but_accepts_votes() {
    let (outbox, mut inbox) = small(&small_budget(), &held(false));
    let _first = outbox.push(Priority::Data, entries(80)).unwrap();
    let error = outbox.push(Priority::Data, entries(80)).unwrap_err();
    assert!(matches!(error, CallError::Full { .. }), "{error}");
    let _vote = outbox.push(Priority::Urgent, vote()).unwrap();
    let _beat = outbox.push(Priority::Heartbeat, heartbeat(1)).unwrap();
    inbox.next().await.unwrap();
    let _second = outbox.push(Priority::Data, entries(80)).unwrap();
}

#[tokio::test]
async fn push_data_waits_for_capacity() {
    let (outbox, mut inbox) = small(&small_budget(), &held(false));
    let _first = outbox.push(Priority::Data, entries(80)).unwrap();
    let mut second = std::pin::pin!(outbox.push_data(entries(80)));
    assert!(futures::poll!(&mut second).is_pending());
    drop(inbox.next().await.unwrap());
    let _second = second.await.unwrap();
    assert_eq!(inbox.next().await.unwrap().len(), 1);
}

#[tokio::test(start_paused = true)]
async fn progress_resets_timeout_on_large_lane() {
    let timeout = Duration::from_secs(30);
    let nearly = Duration::from_secs(29);
    let (outbox, mut inbox) = outbox(&HostConfig::default(), Lane::Large, held(false).subscribe());
    let response = outbox.push(Priority::Data, entries(10)).unwrap();
    let _call = inbox.next().await.unwrap();
    let mut waiting = std::pin::pin!(response.wait_timeout(timeout));
    for _ in 0..10 {
        inbox.record_progress();
        assert!(futures::poll!(&mut waiting).is_pending());
        tokio::time::advance(nearly).await;
    }
    // No more progress from here on.
    assert!(waiting.await.is_none());
}

#[tokio::test]
async fn progress_does_not_reset_timeout_on_small_lane() {
    let (outbox, inbox) = small(&HostConfig::default(), &held(false));
    let response = outbox.push(Priority::Urgent, vote()).unwrap();
    inbox.record_progress();
    assert!(response.wait_timeout(Duration::from_millis(1)).await.is_none());
}

#[tokio::test]
async fn the_inbox_ends_when_the_outbox_is_gone() {
    let (outbox, mut inbox) = small(&HostConfig::default(), &held(false));
    drop(outbox);
    assert!(inbox.next().await.is_none());
}
