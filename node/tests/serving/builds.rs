//! Dataset builds are jobs: they outlive their request and their coordinator, and register one version.

use covey_proto::metadata::REQUEST_ID;
use covey_proto::v1;
use covey_testkit::nodes::Nodes;
use tonic::{Code, Status};

use crate::serving::batch::wait_for_job;
use crate::serving::start_with_faults;
use crate::serving::world::{self, DAY, START, trips};

/// Divides the 800 trips into about 16 parts.
const PART_ROWS: u64 = 50;

async fn start(nodes: usize, faults: &'static str) -> Nodes {
    let cluster = start_with_faults(&vec![faults; nodes]).await;
    world::declare(&cluster).await;
    world::push(&cluster, &trips(0..4, 0.0)).await;
    cluster
}

/// Sends a build request with a fixed request id, and returns the last message.
async fn build(
    cluster: &Nodes,
    node: usize,
    change: fn(&mut v1::BuildDatasetRequest),
) -> Result<v1::BuildDatasetProgress, Status> {
    let mut spec = v1::DatasetSpec {
        name: "history".to_owned(),
        service: "delay".to_owned(),
        label: "late".to_owned(),
        ..Default::default()
    };
    let kind = Some(v1::spine::Kind::View(v1::spine::ViewSpine {
        view: "trips".to_owned(),
        timestamp: "asked".to_owned(),
        from_micros: START,
        until_micros: START + 4 * DAY,
        keep_ties: false,
        at_arrival: false,
        filter: String::new(),
    }));
    spec.spine = Some(v1::Spine { kind });
    let mut request = tonic::Request::new(v1::BuildDatasetRequest {
        spec: Some(spec),
        no_wait: false,
        part_rows: PART_ROWS,
    });
    change(request.get_mut());
    request
        .metadata_mut()
        .insert(REQUEST_ID, format!("{:032x}", 7).parse().unwrap());
    let mut messages = cluster.features(node).build_dataset(request).await?.into_inner();
    let mut last = None;
    while let Some(message) = messages.message().await? {
        last = Some(message);
    }
    Ok(last.unwrap())
}

async fn versions(cluster: &Nodes, node: usize) -> usize {
    let name = "history".to_owned();
    let listed = cluster
        .features(node)
        .list_datasets(v1::ListDatasetsRequest {
            name,
            ..Default::default()
        })
        .await;
    listed.unwrap().into_inner().datasets.len()
}

async fn jobs(cluster: &Nodes, include_builds: bool) -> Vec<v1::Job> {
    let listed = cluster
        .training(0)
        .list_jobs(v1::ListJobsRequest { include_builds })
        .await;
    listed.unwrap().into_inner().jobs
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_resumes_after_its_coordinator_is_killed_and_a_retry_gets_its_version() {
    let mut cluster = start(3, "build::part=sleep(700)").await;
    let id = build(&cluster, 0, |request| request.no_wait = true)
        .await
        .unwrap()
        .job;
    let running = wait_for_job(&cluster, 0, &id, |job| job.step > 0).await;
    assert_eq!(running.state(), v1::JobState::Running);
    let coordinator: usize = running.coordinator.trim_start_matches('n').parse().unwrap();
    cluster.node_mut(coordinator - 1).kill();
    let survivor = coordinator % 3;
    let done = wait_for_job(&cluster, survivor, &id, |job| {
        job.state() == v1::JobState::Succeeded
    })
    .await;
    assert!(done.epoch > 1, "another node resumed the job");

    let retried = build(&cluster, survivor, |_| ()).await.unwrap();
    let manifest = retried.manifest.unwrap();
    assert_eq!((retried.job, manifest.version, manifest.rows), (id, 1, 800));
    assert!(manifest.partitions.len() > 8, "{:?}", manifest.partitions);
    assert_eq!(versions(&cluster, survivor).await, 1);
    let verify = v1::VerifyDatasetRequest {
        name: "history".to_owned(),
        version: 1,
    };
    let verified = cluster
        .features(survivor)
        .verify_dataset(verify)
        .await
        .unwrap()
        .into_inner();
    assert!(
        verified.identical,
        "one node computes the same bytes: {verified:?}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_has_the_same_bytes_in_memory_and_spilled_and_in_runs_of_any_length() {
    let content = async |faults: &'static str| {
        let cluster = start(1, faults).await;
        let built = build(&cluster, 0, |request| request.part_rows = 200).await;
        let manifest = built.unwrap().manifest.unwrap();
        assert_eq!(manifest.rows, 800);
        (manifest.partitions, manifest.artifact.unwrap().sha256)
    };
    let (in_memory, spilled, small) = tokio::join!(
        content("build::spill=off"),
        content("build::spill=return"),
        content("build::spill=return;build::small_buffers=return"),
    );
    assert_eq!(spilled, in_memory);
    assert_eq!(small, in_memory);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_join_that_fills_the_disk_is_repeated_and_gives_the_same_bytes() {
    let content = async |faults: &'static str| {
        let cluster = start(1, faults).await;
        let built = build(&cluster, 0, |request| request.part_rows = 200).await;
        let manifest = built.unwrap().manifest.unwrap();
        assert_eq!((manifest.version, manifest.rows), (1, 800));
        let was_repeated = cluster.node(0).log().contains("reassigning a failed partition");
        (manifest.artifact.unwrap().sha256, was_repeated)
    };
    // Planning and the run create four temporary files each. The seventh is for the run's join keys.
    let ((expected, _), repeated) = tokio::join!(
        content("build::spill=off"),
        content("build::spill=return;build::disk_full=6*off->1*return"),
    );
    assert_eq!(repeated, (expected, true));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_build_shows_its_progress_and_registers_nothing_if_it_is_cancelled() {
    let cluster = start(1, "build::part=sleep(500)").await;
    let invalid = build(&cluster, 0, |request| {
        request.spec.as_mut().unwrap().label = "early".to_owned()
    })
    .await;
    assert_eq!(invalid.unwrap_err().code(), Code::InvalidArgument);
    assert!(jobs(&cluster, true).await.is_empty(), "bad input submits nothing");

    let id = build(&cluster, 0, |request| request.no_wait = true)
        .await
        .unwrap()
        .job;
    wait_for_job(&cluster, 0, &id, |job| {
        job.progress.as_ref().is_some_and(|it| it.done > 0)
    })
    .await;
    assert!(
        jobs(&cluster, false).await.is_empty(),
        "released clients do not see builds"
    );
    let progress = jobs(&cluster, true).await.remove(0).progress.unwrap();
    assert_eq!((progress.stage.as_str(), progress.total), ("joining", 800));
    cluster
        .training(0)
        .cancel_job(v1::GetJobRequest { id })
        .await
        .unwrap();
    let cancelled = build(&cluster, 0, |_| ()).await.unwrap_err();
    assert!(cancelled.message().contains("cancelled"), "{cancelled}");
    assert_eq!(versions(&cluster, 0).await, 0);
}
