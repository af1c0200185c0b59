//! Sets up a secured cluster on several machines by running the commands in docs/security/setup.md verbatim.

use std::fs;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;

use covey_client::{Client, Files, Identity, TableBuilder, v1};
use covey_testkit::nodes::until;
use serde_json::Value as Json;

use crate::access::machines::Machines;

const MANUAL: &str = include_str!("../../../docs/security/setup.md");
/// The headings that delimit the commands.
const FROM: &str = "## Create certificates";
const TO: &str = "## Next steps";

/// The operator's machine, the node machines, and one outside the cluster.
const OPERATOR: &str = "operator";
const OUTSIDER: &str = "stranger";
const MACHINES: [(&str, Ipv4Addr); 5] = [
    (OPERATOR, Ipv4Addr::new(10, 0, 0, 100)),
    ("covey-1", Ipv4Addr::new(10, 0, 0, 1)),
    ("covey-2", Ipv4Addr::new(10, 0, 0, 2)),
    ("covey-3", Ipv4Addr::new(10, 0, 0, 3)),
    (OUTSIDER, Ipv4Addr::new(10, 0, 0, 9)),
];

const DEFINITIONS: &str = "\
kind: Entity
name: card
join_keys: [{name: card, type: string}]
---
kind: FeatureView
name: payments
entity: card
columns: [{name: amount, type: float64}]
---
kind: FeatureService
name: fraud
views: [{view: payments, features: [amount]}]
";

/// The documented command lines in their order, each with the machine that its prompt names.
fn documented_commands() -> Vec<(&'static str, String)> {
    let from = MANUAL.find(FROM).unwrap();
    let to = from + MANUAL[from..].find(TO).unwrap();
    let section = MANUAL[from..to].replace("\\\n", " ");
    let lines = section.lines().filter_map(|line| {
        let (prompt, line) = line.split_once("$ ")?;
        let named = |(name, _): &&(&'static str, Ipv4Addr)| *name == prompt;
        let machine = match prompt {
            "" => OPERATOR,
            prompt => {
                MACHINES
                    .iter()
                    .find(named)
                    .unwrap_or_else(|| panic!("{prompt}"))
                    .0
            }
        };
        let line = line.split('#').next().unwrap_or_default();
        Some((machine, line.trim().to_owned()))
    });
    lines.collect()
}

/// Copies the CA certificate and a node's certificate and key from the operator to the node. The first node stores them under its
/// own name; the others where they saved the files issued by the cluster.
fn copy_certificates(machines: &Machines, node: &str) {
    let from = machines.directory(OPERATOR).join("covey-certs");
    let (to, own) = match node {
        "covey-1" => (machines.directory(node), node),
        _ => (machines.directory(node).join("covey-data/tls"), "node"),
    };
    for (source, target, kind) in [(node, own, "key"), (node, own, "crt"), ("ca", "ca", "crt")] {
        fs::copy(
            from.join(format!("{source}.{kind}")),
            to.join(format!("{target}.{kind}")),
        )
        .unwrap();
    }
}

async fn status(machines: &Machines) -> Option<Json> {
    let output = machines.run(OPERATOR, "covey status --output json", "");
    serde_json::from_slice(&output.stdout).ok()
}

/// Waits until this many nodes have joined and all replicas are placed.
async fn wait_until_settled(machines: &Machines, count: usize) {
    until(&format!("{count} nodes have joined"), || async {
        let status = status(machines).await?;
        let nodes = status["nodes"].as_array()?;
        let is_stable = status["groups_moving"] == 0 && status["groups_without_leader"] == 0;
        let all_reachable = nodes.iter().all(|node| node["reachable"] == true);
        (nodes.len() == count && all_reachable && is_stable).then_some(())
    })
    .await;
}

/// Runs the documented commands, and adds a third node the same way as the second.
async fn follow_the_manual(machines: &mut Machines) {
    let mut token = String::new();
    let mut lines = documented_commands();
    lines.push((OPERATOR, "covey node add --host 10.0.0.3".to_owned()));
    assert!(lines.len() >= 9, "{lines:?}");
    for (machine, line) in lines {
        if line.starts_with("covey start") {
            copy_certificates(machines, machine);
            machines.start(machine, &line);
            until("the first node responds", || async {
                let line = "covey status --endpoint https://10.0.0.1:7400 --ca covey-certs/ca.crt";
                machines.run(OPERATOR, line, "").status.success().then_some(())
            })
            .await;
            continue;
        }
        let (printed, _) = machines.succeeds(machine, &line, &format!("{token}\n"));
        if let Some(created) = printed.lines().find_map(|line| line.strip_prefix("token:")) {
            created.trim().clone_into(&mut token);
        }
        if let Some(number) = line.strip_prefix("covey node add --host 10.0.0.") {
            machines.start(&format!("covey-{number}"), printed.trim());
            wait_until_settled(machines, number.parse().unwrap()).await;
        }
    }
}

/// A client's request count, or its first error.
type Outcome = Result<u64, String>;

/// Continuously writes to and reads from a node until stopped, reconnecting every tenth request. Stops at the first failure.
fn spawn_load(
    machines: &Machines,
    address: Ipv4Addr,
    stop: &Arc<AtomicBool>,
    count: &Arc<AtomicUsize>,
) -> JoinHandle<Outcome> {
    let count = Arc::clone(count);
    let directory = machines.directory(OPERATOR);
    let stop = Arc::clone(stop);
    machines.spawn_on(OPERATOR, move || {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .unwrap();
        runtime.block_on(async {
            let token = fs::read_to_string(directory.join("checkout.token")).unwrap();
            let ca = directory.join("covey-certs/ca.crt");
            let connect = async || {
                let identity = Identity::open(Files {
                    ca: ca.clone(),
                    own: None,
                })
                .unwrap();
                let client = Client::builder(&format!("https://{address}:7400")).tls(identity);
                let client = client.token(&token).without_retries().connect().await;
                client.map_err(|error| format!("{error:?}"))
            };
            let mut client = connect().await?;
            let mut completed = 0;
            while !stop.load(Ordering::Relaxed) {
                if completed % 10 == 0 {
                    client = connect().await?;
                }
                write_and_read(&client, completed)
                    .await
                    .map_err(|status| format!("request {completed} at {address}: {status}"))?;
                completed += 1;
                count.fetch_add(1, Ordering::Relaxed);
            }
            Ok(completed)
        })
    })
}

/// Writes a row and reads it.
async fn write_and_read(client: &Client, number: u64) -> Result<(), tonic::Status> {
    let card = format!("c{}", number % 100);
    #[allow(clippy::cast_precision_loss, reason = "far fewer requests")]
    let amount = number as f64;
    let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    let now = i64::try_from(now.unwrap().as_micros()).unwrap();
    let rows = TableBuilder::default()
        .texts("card", [card.as_str()])
        .times("event_time", [now])
        .numbers("amount", [Some(amount)]);
    let push = v1::PushRequest {
        view: "payments".to_owned(),
        rows: Some(rows.build()),
        ..v1::PushRequest::default()
    };
    let accepted = client.features().push(push).await?.into_inner().accepted;
    assert_eq!(accepted, 1);
    let read = v1::GetOnlineFeaturesRequest {
        service: "fraud".to_owned(),
        entities: Some(TableBuilder::default().texts("card", [card.as_str()]).build()),
        ..v1::GetOnlineFeaturesRequest::default()
    };
    client.features().get_online_features(read).await.map(drop)
}

/// Each node's certificate expiry, by address.
async fn certificate_expiries(machines: &Machines) -> Option<Vec<(String, String)>> {
    let status = status(machines).await?;
    let text = |node: &Json, field: &str| node[field].as_str().map(str::to_owned);
    let nodes = status["nodes"].as_array()?.iter();
    nodes
        .map(|node| Some((text(node, "api")?, text(node, "certificate_ends")?)))
        .collect()
}

/// Gives every node a new certificate while clients write and read at all of them.
async fn replace_certificates_under_load(machines: &Machines) {
    fs::write(machines.directory(OPERATOR).join("definitions.yaml"), DEFINITIONS).unwrap();
    machines.succeeds(OPERATOR, "covey apply -f definitions.yaml", "");
    let create = "covey token create checkout --role engineer --output json";
    let created: Json = serde_json::from_str(&machines.succeeds(OPERATOR, create, "").0).unwrap();
    let token = created["token"].as_str().unwrap();
    fs::write(machines.directory(OPERATOR).join("checkout.token"), token).unwrap();

    let stop = Arc::new(AtomicBool::new(false));
    let nodes = &MACHINES[1..4];
    let counts: Vec<Arc<AtomicUsize>> = nodes.iter().map(|_| Arc::default()).collect();
    let clients: Vec<_> = nodes
        .iter()
        .zip(&counts)
        .map(|((_, address), count)| spawn_load(machines, *address, &stop, count))
        .collect();
    for (node, address) in nodes {
        let before = certificate_expiries(machines).await.unwrap();
        let line = format!("covey cert create-node {node} --host {address} --life 100d");
        machines.succeeds(OPERATOR, &line, "");
        copy_certificates(machines, node);
        until(&format!("{node} shows its new certificate"), || async {
            let now = certificate_expiries(machines).await?;
            let changed = now.iter().zip(&before).filter(|(now, before)| now != before);
            (changed.count() == 1).then_some(())
        })
        .await;
        // A client connects again after ten requests. One that has failed reports its error below.
        for (client, count) in clients.iter().zip(&counts) {
            let wanted = count.load(Ordering::Relaxed) + 10;
            until("a client has connected again", || async {
                (client.is_finished() || count.load(Ordering::Relaxed) > wanted).then_some(())
            })
            .await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    for client in clients {
        let completed = client.join().unwrap();
        assert!(matches!(completed, Ok(20..)), "{completed:?}");
    }
}

/// Tries to join a node whose certificate is from another cluster with the same name.
async fn assert_outsider_is_rejected(machines: &mut Machines) {
    machines.succeeds(OUTSIDER, "covey cert create-ca --cluster fraud", "");
    machines.succeeds(OUTSIDER, "covey cert create-node covey-4 --host 10.0.0.9", "");
    let directory = machines.directory(OUTSIDER);
    let [ours, theirs] = [OPERATOR, OUTSIDER]
        .map(|name| fs::read(machines.directory(name).join("covey-certs/ca.crt")).unwrap());
    fs::write(directory.join("both.crt"), [ours, theirs].concat()).unwrap();
    let start = |ca: &str, port: u16| {
        let listen = format!("--api-listen 10.0.0.9:{port} --peer-listen 10.0.0.9:{}", port + 1);
        let own = "--tls-cert covey-certs/covey-4.crt --tls-key covey-certs/covey-4.key";
        format!("covey start --data-dir d{port} {listen} --join 10.0.0.1:7400 --tls-ca {ca} {own}")
    };
    for (ca, port, expected) in [
        ("covey-certs/ca.crt", 7400, "invalid peer certificate"),
        ("both.crt", 7410, "received fatal alert"),
    ] {
        machines.start(OUTSIDER, &start(ca, port));
        until(&format!("the outsider has logged `{expected}`"), || async {
            machines.log(OUTSIDER).contains(expected).then_some(())
        })
        .await;
    }
    assert!(machines.log("covey-1").contains("rejected a connection"));
    assert!(!machines.log(OUTSIDER).contains("joined"));
    let line = "covey status --endpoint https://10.0.0.2:7400 --ca both.crt";
    let error = String::from_utf8(machines.run(OUTSIDER, line, "").stderr).unwrap();
    assert!(error.contains("has no credentials"), "{error}");
    wait_until_settled(machines, 3).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs namespaces"]
async fn documented_commands_create_a_secured_cluster() {
    let mut machines = Machines::create(&MACHINES).expect("permission to create network namespaces");
    follow_the_manual(&mut machines).await;
    let whoami = machines
        .succeeds(OPERATOR, "covey auth whoami --output json", "")
        .0;
    let whoami: Json = serde_json::from_str(&whoami).unwrap();
    assert_eq!(
        (&whoami["name"], &whoami["proved_by"]),
        (&"root".into(), &"token".into())
    );
    assert_outsider_is_rejected(&mut machines).await;
    replace_certificates_under_load(&machines).await;
    machines.succeeds(OPERATOR, "covey audit verify", "");
    let joined = machines
        .succeeds(OPERATOR, "covey audit export --object cluster", "")
        .0;
    for node in ["covey-2", "covey-3"] {
        assert!(joined.contains(&format!("\"by\":\"{node}\"")), "{joined}");
    }
}
