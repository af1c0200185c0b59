//! Three regions that are 40 to 120 ms apart: a namespace survives the failures that it declares, leadership fails over within
//! its policy, and reads near the user are served within the region.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use covey_proto::v1;
use covey_proto::v1::cluster_client::ClusterClient;
use covey_proto::v1::features_client::FeaturesClient;
use covey_testkit::distance::LatencyMap;
use covey_testkit::nodes::{Node, Nodes, until};
use tonic::Code;

use crate::features::definitions::{HOUR, NOON, catalog, float, integer, push, table, text, winds};

/// The number of data groups of the namespace `default`, without the control group.
const GROUPS: u64 = 2;
/// Round-trip times between the regions, in milliseconds.
const ROUND_TRIPS: [(&str, &str, u64); 3] = [("eu", "us", 80), ("ap", "eu", 120), ("ap", "us", 40)];

/// A cluster in several regions, with the region of each node.
struct Fixture {
    map: LatencyMap,
    nodes: Nodes,
    regions: Vec<&'static str>,
}

impl Fixture {
    /// Starts a node in each of these regions and zones, and waits until all have settled.
    async fn start(locations: &[(&'static str, &'static str)]) -> Self {
        let map = LatencyMap::new(&ROUND_TRIPS);
        let mut fixture = Self {
            map,
            nodes: Nodes::empty(),
            regions: Vec::new(),
        };
        for (region, zone) in locations {
            let node = fixture
                .nodes
                .next_node()
                .with(&["--region", region, "--zone", zone]);
            let relay = fixture.map.relay(node.peer().to_owned(), region).await;
            let node = node.with(&["--peer-advertise", &relay]);
            let position = if fixture.regions.is_empty() {
                fixture.nodes.bootstrap(node, GROUPS, 3)
            } else {
                fixture.nodes.join_as(node)
            };
            fixture.regions.push(region);
            fixture
                .map
                .assign(fixture.nodes.node(position).pid().unwrap(), region);
            until("the node responds", || fixture.nodes.node(position).status()).await;
        }
        fixture.nodes.settled(locations.len()).await;
        fixture
    }

    /// The first node of a region.
    fn node_in(&self, region: &str) -> &Node {
        let position = self.regions.iter().position(|each| *each == region);
        self.nodes.node(position.expect("a region with nodes"))
    }

    /// Kills the nodes at the positions for which `lost` is true.
    fn kill_where(&mut self, lost: impl Fn(usize) -> bool) {
        for position in (0..self.regions.len()).filter(|position| lost(*position)) {
            self.nodes.node_mut(position).kill();
        }
    }

    fn region_of(&self, node: &str) -> &'static str {
        let number: usize = node.trim_start_matches('n').parse().unwrap();
        self.regions[number - 1]
    }

    /// The numbers of voters and learners of a group in each region, as its leader reports them, and the region of the leader.
    async fn members(&self, gateway: &Node, group: u64) -> Option<(Counts, Counts, &'static str)> {
        let request = v1::GetGroupRequest { group };
        let detail = ClusterClient::new(gateway.channel())
            .get_group(request)
            .await
            .ok()?
            .into_inner();
        let leader = detail.replicas.iter().find(|replica| replica.role == "leader")?;
        let count = |nodes: &[String]| {
            let mut counts = Counts::new();
            for node in nodes {
                *counts.entry(self.region_of(node)).or_default() += 1;
            }
            counts
        };
        Some((
            count(&leader.voters),
            count(&leader.learners),
            self.region_of(&leader.node),
        ))
    }
}

type Counts = BTreeMap<&'static str, usize>;

async fn put_namespace(
    node: &Node,
    name: &str,
    groups: u64,
    (home, survive): (&str, v1::Survival),
) -> Result<v1::Namespace, tonic::Status> {
    let request = v1::PutNamespaceRequest {
        name: name.to_owned(),
        home: home.to_owned(),
        survive: survive.into(),
        groups,
        regions: None,
    };
    let reply = ClusterClient::new(node.channel()).put_namespace(request).await?;
    Ok(reply.into_inner().namespace.unwrap())
}

/// Declares the weather view in a namespace, once the namespace exists.
async fn declare(node: &Node, namespace: &str) {
    until("the catalog is declared", || async {
        let mut catalog = catalog();
        for entity in &mut catalog.entities {
            entity.namespace = namespace.to_owned();
        }
        FeaturesClient::new(node.channel())
            .apply_catalog(catalog)
            .await
            .ok()
    })
    .await;
}

/// Writes one row for each airport. Returns whether all were accepted.
async fn write(node: &Node, airports: &[&str], wind: f64) -> bool {
    let rows: Vec<_> = airports.iter().map(|airport| (*airport, -1, wind)).collect();
    let pushed = FeaturesClient::new(node.channel())
        .push(push("weather", winds(&rows)))
        .await;
    pushed.is_ok_and(|reply| reply.into_inner().accepted == airports.len() as u64)
}

async fn read(
    node: &Node,
    airports: &[&str],
    kind: &v1::consistency::Kind,
) -> Option<v1::GetOnlineFeaturesReply> {
    let entities = table([
        ("origin", airports.iter().map(|airport| text(airport)).collect()),
        ("hour", airports.iter().map(|_| integer(12)).collect()),
    ]);
    let request = v1::GetOnlineFeaturesRequest {
        service: "delays".to_owned(),
        entities: Some(entities),
        as_of_micros: vec![NOON + HOUR],
        consistency: Some(v1::Consistency {
            kind: Some(kind.clone()),
        }),
        packed: false,
        extended_statuses: true,
        max_input_lag_micros: None,
    };
    let reply = FeaturesClient::new(node.channel())
        .get_online_features(request)
        .await;
    reply.ok().map(tonic::Response::into_inner)
}

fn wind(reply: &v1::GetOnlineFeaturesReply) -> Vec<v1::Value> {
    let columns = &reply.features.as_ref().unwrap().columns;
    columns
        .iter()
        .find(|column| column.name == "weather__wind")
        .unwrap()
        .values
        .clone()
}

const AIRPORTS: [&str; 6] = ["JFK", "LGA", "EWR", "BOS", "SFO", "TXL"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_fails_over_when_the_primary_region_is_lost_and_returns_with_it() {
    let locations = [("eu", "a"), ("eu", "b"), ("us", "a"), ("us", "b"), ("ap", "a")];
    let mut fixture = Fixture::start(&locations).await;
    let policy = ("ap", v1::Survival::Region);
    let error = put_namespace(fixture.node_in("us"), "payments", 2, policy)
        .await
        .unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.message().contains("1 nodes at home"), "{}", error.message());

    let created = put_namespace(fixture.node_in("us"), "payments", 2, ("eu", v1::Survival::Region))
        .await
        .unwrap();
    let groups = created.first_group..created.first_group + created.groups;
    assert_eq!(groups, GROUPS + 1..GROUPS + 3);
    declare(fixture.node_in("us"), "payments").await;
    for group in groups.clone() {
        until(
            "two voters are in eu, two in us and one in ap, and eu leads",
            || async {
                let (voters, learners, leader_region) = fixture.members(fixture.node_in("us"), group).await?;
                let expected = Counts::from([("ap", 1), ("eu", 2), ("us", 2)]);
                (voters == expected && learners.is_empty() && leader_region == "eu").then_some(())
            },
        )
        .await;
    }
    fixture.nodes.settled(locations.len()).await;
    until("a write is acknowledged", || async {
        write(fixture.node_in("us"), &AIRPORTS, 3.0).await.then_some(())
    })
    .await;

    fixture.kill_where(|position| locations[position].0 == "eu");
    let lost_at = Instant::now();
    until("writes resume without the primary region", || async {
        write(fixture.node_in("us"), &AIRPORTS[..3], 4.0)
            .await
            .then_some(())
    })
    .await;
    println!(
        "writes resumed {} ms after the loss of the primary region",
        lost_at.elapsed().as_millis()
    );
    let linearizable = v1::consistency::Kind::Linearizable(v1::consistency::Linearizable {});
    let found = until("the acknowledged rows can be read", || {
        read(fixture.node_in("ap"), &AIRPORTS, &linearizable)
    })
    .await;
    assert_eq!(wind(&found), [4.0, 4.0, 4.0, 3.0, 3.0, 3.0].map(float));

    for position in 0..2 {
        let node = fixture.nodes.node_mut(position);
        node.start(None);
        fixture.map.assign(node.pid().unwrap(), "eu");
    }
    for group in groups {
        until("the primary region leads again", || async {
            let (.., leader_region) = fixture.members(fixture.node_in("us"), group).await?;
            (leader_region == "eu").then_some(())
        })
        .await;
    }
    fixture.nodes.settled(locations.len()).await;
}

/// The number of reads that the replicas of data groups have served, by node.
async fn reads(node: &Node) -> BTreeMap<String, u64> {
    let request = v1::ListGroupsRequest { all_nodes: true };
    let reply = ClusterClient::new(node.channel())
        .list_groups(request)
        .await
        .unwrap();
    let mut by_node: BTreeMap<String, u64> = BTreeMap::new();
    for replica in reply
        .into_inner()
        .replicas
        .into_iter()
        .filter(|replica| replica.group > 0)
    {
        *by_node.entry(replica.node).or_default() += replica.reads;
    }
    by_node
}

/// A read with a staleness bound of two seconds must be served within the region. A round trip to the leader's region takes twice
/// the limit checked here.
async fn reads_stay_in_the_region(fixture: &Fixture) {
    let bounded = v1::consistency::Kind::BoundedMs(2_000);
    until("the learner has caught up", || async {
        let found = read(fixture.node_in("ap"), &AIRPORTS, &bounded).await?;
        (wind(&found) == [3.0; 6].map(float)).then_some(())
    })
    .await;
    let before = reads(fixture.node_in("ap")).await;
    let mut times: Vec<Duration> = Vec::new();
    for _ in 0..20 {
        let started = Instant::now();
        let found = read(fixture.node_in("ap"), &AIRPORTS, &bounded).await.unwrap();
        times.push(started.elapsed());
        assert!(found.read_point.unwrap().staleness_micros <= 2_000_000);
    }
    times.sort();
    println!(
        "a bounded read in ap takes {} us; the round trip to eu takes 120 ms",
        times[10].as_micros()
    );
    assert!(times[10] < Duration::from_millis(60), "{times:?}");
    let after = reads(fixture.node_in("ap")).await;
    assert!(
        after["n4"] >= before["n4"] + 20,
        "the learner was not read: {before:?} {after:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_zone_failure_in_the_primary_region_is_survived_and_remote_reads_use_the_local_learner() {
    let locations = [("eu", "a"), ("eu", "b"), ("eu", "c"), ("ap", "a")];
    let mut fixture = Fixture::start(&locations).await;
    put_namespace(fixture.node_in("ap"), "default", 0, ("eu", v1::Survival::Zone))
        .await
        .unwrap();
    declare(fixture.node_in("ap"), "default").await;
    for group in 1..=GROUPS {
        until("three voters are in eu and a learner is in ap", || async {
            let (voters, learners, leader_region) = fixture.members(fixture.node_in("ap"), group).await?;
            let expected = (Counts::from([("eu", 3)]), Counts::from([("ap", 1)]));
            ((voters, learners) == expected && leader_region == "eu").then_some(())
        })
        .await;
    }
    fixture.nodes.settled(locations.len()).await;
    until("a write is acknowledged", || async {
        write(fixture.node_in("ap"), &AIRPORTS, 3.0).await.then_some(())
    })
    .await;

    reads_stay_in_the_region(&fixture).await;

    // Determines the zone of the group's leader, because only the loss of that zone has an effect.
    let leader = until("the group has a leader", || async {
        let request = v1::GetGroupRequest { group: 1 };
        let detail = ClusterClient::new(fixture.node_in("ap").channel())
            .get_group(request)
            .await
            .ok()?
            .into_inner();
        detail
            .replicas
            .into_iter()
            .find(|replica| replica.role == "leader")
            .map(|replica| replica.node)
    })
    .await;
    let lost: usize = leader.trim_start_matches('n').parse::<usize>().unwrap() - 1;
    fixture.kill_where(|position| position == lost);
    until("writes resume without the zone", || async {
        write(fixture.node_in("ap"), &AIRPORTS, 5.0).await.then_some(())
    })
    .await;
    let (.., leader_region) = until("a new leader is elected", || {
        fixture.members(fixture.node_in("ap"), 1)
    })
    .await;
    assert_eq!(leader_region, "eu", "a learner cannot lead");
}
