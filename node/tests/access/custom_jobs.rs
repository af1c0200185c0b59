//! Custom jobs on real nodes: permissions, the process environment, node failure and cancellation.

use std::path::Path;

use covey_client::{Client, v1};
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::process::combined_output;
use covey_testkit::terminal::Terminal;
use tonic::{Code, Status};

use crate::access::fixture::{client, start_secured_with, valid_token};

const ALLOW: &str = "--allow-job-commands";
const COVEY: &str = env!("CARGO_BIN_EXE_covey");

/// Prints its limits and environment, then uses its token for one allowed and one forbidden call.
const SCRIPT: &str = r#"
echo "memory $(ulimit -d), processors $(env -u OMP_NUM_THREADS nproc), depth $DEPTH, faults ${FAILPOINTS-unset}"
echo "token $MLFLOW_TRACKING_TOKEN" >&2
echo "$COVEY_TOKEN" > "$OUT/token"
"$COVEY" model list && echo "models listed"
"$COVEY" token create mine --role admin || echo "no token made"
"#;

fn shell(script: &str) -> v1::Program {
    v1::Program {
        command: ["sh", "-c", script].map(str::to_owned).into(),
        ..v1::Program::default()
    }
}

async fn submit(client: &Client, id: &str, program: v1::Program) -> Result<(), Status> {
    let spec = Some(v1::JobSpec {
        run: Some(program),
        ..v1::JobSpec::default()
    });
    let request = v1::SubmitJobRequest {
        id: id.to_owned(),
        spec,
    };
    client.training().submit_job(request).await.map(drop)
}

fn job_request(id: &str) -> v1::GetJobRequest {
    v1::GetJobRequest { id: id.to_owned() }
}

/// Waits until a job has failed, and returns why.
async fn failure(client: &Client, id: &str) -> String {
    until("the job has failed", || async {
        let job = client
            .training()
            .get_job(job_request(id))
            .await
            .ok()?
            .into_inner();
        (job.state() == v1::JobState::Failed).then_some(job.reason)
    })
    .await
}

/// Whether the cluster accepts a token.
async fn is_token_valid(nodes: &Nodes, position: usize, token: &str) -> bool {
    let holder = client(nodes, position, token.trim());
    match holder
        .registry()
        .list_models(v1::ListModelsRequest::default())
        .await
    {
        Ok(_) => true,
        Err(status) => {
            assert_eq!(status.code(), Code::Unauthenticated, "{status}");
            false
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_job_requires_operator_opt_in_and_authentication() {
    let (_nodes, admin) = start_secured_with(1, &["--allow-job-images"]).await;
    let error = submit(&admin, "a", shell("true")).await.unwrap_err();
    assert!(error.message().contains(ALLOW), "{error}");
    let image = v1::Program {
        image: "train:1".to_owned(),
        ..v1::Program::default()
    };
    let error = submit(&admin, "a", image.clone()).await.unwrap_err();
    assert!(error.message().contains("without TLS"), "{error}");

    let nodes = Nodes::start_with(1, 2, &[ALLOW]).await;
    let open = client(&nodes, 0, "");
    let error = submit(&open, "a", shell("true")).await.unwrap_err();
    assert!(error.message().contains("authentication"), "{error}");
    let error = submit(&open, "a", image).await.unwrap_err();
    assert!(error.message().contains("--allow-job-images"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_command_runs_within_its_limits_and_its_token_expires_on_exit() {
    let (nodes, admin) = start_secured_with(1, &[ALLOW]).await;
    let directory = tempfile::tempdir().unwrap();
    let ada = valid_token(&admin, "ada", "admin").await;
    let terminal = Terminal::new(nodes.node(0))
        .with_tables()
        .with_variable("COVEY_TOKEN", &ada);
    let covey = |arguments: &[&str]| {
        let mut command = terminal.command(arguments);
        let output = command.current_dir(directory.path()).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let definitions = format!(
        "kind: Role\nname: runner\ngrants: [{{actions: [run, write], kinds: [job]}}]\n---\n\
         kind: Job\nid: first\nrun:\n  command: [sh, train.sh]\n  files: [train.sh]\n  resources: {{memory: 4GiB}}\n  \
         environment: {{DEPTH: '3', COVEY: '{COVEY}', OUT: '{}'}}\n",
        directory.path().display()
    );
    std::fs::write(directory.path().join("job.yaml"), definitions).unwrap();
    std::fs::write(directory.path().join("train.sh"), SCRIPT).unwrap();
    covey(&["apply", "-f", "job.yaml"]);
    let job = covey(&["job", "show", "first", "--output", "json"]);
    assert!(job.contains("\"cpus\": 1") && job.contains("\"processors\": 1"));
    let log = covey(&["job", "logs", "first"]);
    for part in [
        "memory 4194304, processors 1, depth 3, faults unset",
        "token ****",
        "models listed",
        "no token made",
    ] {
        assert!(log.contains(part), "{part}: {log}");
    }
    let token = std::fs::read_to_string(directory.path().join("token")).unwrap();
    assert!(!is_token_valid(&nodes, 0, &token).await);
    let again = covey(&["apply", "-f", "job.yaml"]);
    assert!(
        again
            .lines()
            .any(|line| line.contains("first") && line.contains("unchanged")),
        "{again}"
    );
    assert_jobs_cannot_escalate_privileges(&nodes, admin).await;
}

async fn assert_jobs_cannot_escalate_privileges(nodes: &Nodes, admin: Client) {
    let engineer = client(nodes, 0, &valid_token(&admin, "bob", "engineer").await);
    let error = submit(&engineer, "b", shell("true")).await.unwrap_err();
    assert!(error.message().contains("may not run job/b"), "{error}");
    let runner = client(nodes, 0, &valid_token(&admin, "eve", "runner").await);
    let as_admin = v1::Program {
        role: "admin".to_owned(),
        ..shell("true")
    };
    assert_eq!(
        submit(&runner, "b", as_admin).await.unwrap_err().code(),
        Code::PermissionDenied
    );
    assert_eq!(
        runner
            .training()
            .get_job_log(job_request("first"))
            .await
            .unwrap_err()
            .code(),
        Code::PermissionDenied
    );
    let offline = v1::Program {
        network: "none".to_owned(),
        ..shell("true")
    };
    let error = submit(&runner, "b", offline).await.unwrap_err();
    assert!(error.message().contains("run.network"), "{error}");

    // The role has no model permissions, so neither does the job's token.
    submit(&runner, "b", shell(&format!("'{COVEY}' model list || exit 3")))
        .await
        .unwrap();
    let endless = v1::Program {
        time_micros: Some(1_000_000),
        ..shell("yes")
    };
    submit(&runner, "c", endless).await.unwrap();
    assert_eq!(failure(&admin, "b").await, "its process failed: exit status: 3");
    assert_eq!(
        failure(&admin, "c").await,
        "its process exceeded its `time` of 1s"
    );
    let log = admin
        .training()
        .get_job_log(job_request("c"))
        .await
        .unwrap()
        .into_inner();
    assert_eq!(log.text.len(), covey_state::jobs::custom_job::LOG_BYTES_MAX);
}

/// Returns the PID and token that attempt `number` appended to `file`.
async fn attempt(file: &Path, number: usize) -> (String, String) {
    until("the process has started", || async {
        let text = std::fs::read_to_string(file).ok()?;
        let (pid, token) = text.lines().nth(number)?.split_once(' ')?;
        Some((pid.to_owned(), token.to_owned()))
    })
    .await
}

async fn until_exited(pid: &str) {
    let directory = Path::new("/proc").join(pid);
    until("the process has exited", || async {
        (!directory.exists()).then_some(())
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_custom_job_restarts_elsewhere_when_its_node_dies_and_stops_when_cancelled() {
    let (mut nodes, admin) = start_secured_with(3, &[ALLOW]).await;
    let directory = tempfile::tempdir().unwrap();
    let ada = valid_token(&admin, "ada", "admin").await;
    let file = directory.path().join("attempts");
    let script = format!(
        "echo $$ $COVEY_TOKEN >> '{}'; echo at $COVEY_ENDPOINT.; exec tail -f /dev/null",
        file.display()
    );
    submit(&admin, "long", shell(&script)).await.unwrap();
    let (pid, first) = attempt(&file, 0).await;
    let position = until("the log names the node", || async {
        let log = admin
            .training()
            .get_job_log(job_request("long"))
            .await
            .ok()?
            .into_inner();
        (0..3).find(|position| log.text.contains(&format!("{}.", nodes.node(*position).api())))
    })
    .await;
    nodes.node_mut(position).kill();
    until_exited(&pid).await;

    let (pid, second) = attempt(&file, 1).await;
    let other = (position + 1) % 3;
    assert!(!is_token_valid(&nodes, other, &first).await && is_token_valid(&nodes, other, &second).await);
    let admin = client(&nodes, other, &ada);
    let cancelled = admin.training().cancel_job(job_request("long")).await.unwrap();
    assert_eq!(cancelled.into_inner().epoch, 2);
    assert!(!is_token_valid(&nodes, other, &second).await);
    until_exited(&pid).await;
    let log = admin.training().get_job_log(job_request("long")).await.unwrap();
    assert!(log.into_inner().text.starts_with("covey: attempt 1 on "));
}

const PIPELINE: &str = "\
kind: Pipeline
name: own
model: sales
alias: champion
dataset: sales
run: {command: [sh, train.sh], files: [train.sh, model.txt], resources: {memory: 4GiB}, environment: {COVEY: BINARY}}
holdout: 5d
gate: {metric: auc}
cooldown: 0s
";

const SALES: &str = "\
kind: Entity
name: sale
join_keys: [{name: id, type: int64}]
---
kind: FeatureView
name: sales
entity: sale
columns: [{name: amount, type: float64}, {name: returned, type: bool}]
---
kind: FeatureService
name: sales
request: [{name: amount, type: float64}]
";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_pipeline_gates_and_promotes_the_version_that_its_custom_job_registers() {
    let (nodes, admin) = start_secured_with(1, &[ALLOW]).await;
    let directory = tempfile::tempdir().unwrap();
    let ada = valid_token(&admin, "ada", "admin").await;
    let bob = valid_token(&admin, "bob", "engineer").await;
    let write = |name: &str, text: &str| std::fs::write(directory.path().join(name), text).unwrap();
    let terminal = Terminal::new(nodes.node(0)).with_tables();
    let covey = |token: &str, line: &str| {
        let mut command = terminal.command(line);
        command.current_dir(directory.path()).env("COVEY_TOKEN", token);
        combined_output(&command.output().unwrap())
    };
    let sale = |id: u32| {
        format!(
            "{id},2024-01-{:02}T00:00:00Z,{},{}\n",
            id / 20 + 1,
            id % 20,
            id % 20 > 9
        )
    };
    write(
        "sales.csv",
        &format!(
            "id,event_time,amount,returned\n{}",
            (0..400).map(sale).collect::<String>()
        ),
    );
    write("sales.yaml", SALES);
    write("own.yaml", &PIPELINE.replace("BINARY", COVEY));
    let script = "$COVEY dataset download $COVEY_DATASET && $COVEY model import $COVEY_MODEL --file model.txt --service sales";
    write("train.sh", script);
    for line in [
        "apply -f sales.yaml",
        "feature push sales --file sales.csv",
        "dataset build sales --service sales --spine-view sales --label returned --from 2024-01-01 --until 2024-02-01",
        "train --dataset sales --algorithm gradient_boosting --set n_estimators=3 --model made --wait",
        "model export made --format lightgbm --to model.txt",
        "apply -f own.yaml",
    ] {
        let cli_output = covey(&ada, line);
        assert!(!cli_output.contains("error:"), "{line}: {cli_output}");
    }
    assert!(covey(&bob, "apply -f own.yaml").contains("may not run job/*"));
    assert!(covey(&ada, "apply -f own.yaml --dry-run").contains("unchanged"));
    let start = "pipeline start own --as-of 2024-01-21 --wait 2m";
    let cli_output = covey(&bob, start);
    assert!(
        cli_output.contains("promoted"),
        "{cli_output}{}",
        covey(&ada, "job logs own-1")
    );

    write("train.sh", "true");
    covey(&ada, "apply -f own.yaml");
    let cli_output = covey(&ada, start);
    assert!(cli_output.contains("has registered no version"), "{cli_output}");
}
