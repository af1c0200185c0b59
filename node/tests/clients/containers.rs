//! External models from container images. The image is built from local files.

use std::path::Path;
use std::process::{Command, Stdio};

use covey_proto::v1;
use covey_testkit::nodes::{Nodes, until};
use covey_testkit::process::assert_success;

use crate::clients::external::{SERVER_SCRIPT, WIND_EXIT, import, predict_wind, program, replica};
use crate::clients::python::Python;
use crate::serving::GROUPS;
use crate::serving::world::{self, trips};

/// The script that writes the image.
const IMAGE_SCRIPT: &str = "container_image.py";

/// An image with Python and the test server's dependencies. Dropping it removes the image and its containers.
struct Image {
    /// The container engine.
    engine: &'static str,
    name: String,
}

impl Image {
    /// Builds the image. Returns `None` if this machine cannot run containers.
    fn build(python: &Python) -> Option<Self> {
        let runs = |engine: &str, subcommand: &str| {
            let mut command = Command::new(engine);
            let status = command
                .arg(subcommand)
                .stdout(Stdio::null())
                .stderr(Stdio::null())
                .status();
            status.is_ok_and(|status| status.success())
        };
        // Use the first installed engine, as the node does.
        let mut engines = ["docker", "podman"].into_iter();
        let engine = engines.find(|engine| runs(engine, "--version"));
        let engine = engine.filter(|engine| runs(engine, "info"))?;
        let script = Path::new(env!("CARGO_MANIFEST_DIR"))
            .join("tests/clients")
            .join(IMAGE_SCRIPT);
        let mut write = python.command();
        let mut writer = write.arg(script).stdout(Stdio::piped()).spawn().unwrap();
        let image = Self {
            engine,
            name: format!("covey-test:{}", std::process::id()),
        };
        let image_id = image.run(
            &[
                "import",
                "--change",
                "ENV PYTHONPATH=/libraries",
                "-",
                &image.name,
            ],
            writer.stdout.take().unwrap().into(),
        );
        assert!(writer.wait().unwrap().success() && !image_id.is_empty());
        Some(image)
    }

    /// Runs an engine command and returns its stdout.
    fn run(&self, arguments: &[&str], input: Stdio) -> String {
        let output = Command::new(self.engine).args(arguments).stdin(input).output();
        let output = output.unwrap();
        let stderr = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {stderr}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Inspects each of the image's containers with a format template.
    fn containers(&self, template: &str) -> Vec<String> {
        let filter = format!("ancestor={}", self.name);
        let listed = self.run(&["ps", "--all", "--quiet", "--filter", &filter], Stdio::null());
        let inspect = |id| {
            let mut inspect = Command::new(self.engine);
            let output = inspect
                .args(["inspect", "--format", template, id])
                .output()
                .unwrap();
            // Skip containers that were removed in the meantime.
            let stdout = String::from_utf8(output.stdout).unwrap();
            output.status.success().then(|| stdout.trim().to_owned())
        };
        listed.lines().filter_map(inspect).collect()
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        let mut remove = Command::new(self.engine);
        // An error only means that the test has already failed.
        let _ = remove.args(["rmi", "--force", &self.name]).output();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs containers"]
async fn an_image_serves_from_an_unprivileged_container_that_stops_with_its_node() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let image = Image::build(&python).expect("a running Docker or Podman");
    let mut cluster = Nodes::start_with(1, GROUPS, &["--allow-external-models"]).await;
    world::declare(&cluster).await;
    world::push(&cluster, &trips(0..1, 0.0)).await;
    let program = program();
    let import_at = |address: &str| {
        let inputs = ["--inputs", "trips__wind,trips__origin:text", "--with", &program];
        let run = [
            "--image",
            &image.name,
            "--command",
            "/usr/bin/python3",
            SERVER_SCRIPT,
            address,
        ];
        import(&cluster, &[&inputs[..], &run].concat())
    };
    assert_success(&import_at("unix:{socket}"));
    world::deploy_model(&cluster, "outside", "wind", 1, 1).await;

    let sample = &trips(0..1, 0.0)[..7];
    let request = v1::PredictRequest {
        deployment: "outside".to_owned(),
        rows: Some(world::keys(sample)),
        ..v1::PredictRequest::default()
    };
    let reply = cluster.serving(0).predict(request).await.unwrap().into_inner();
    let expected = sample
        .iter()
        .map(|trip| 3.0 * trip.wind + trip.origin.len() as f64);
    assert_eq!(reply.predictions, expected.collect::<Vec<_>>());
    let privileges = "{{.HostConfig.Privileged}} {{.HostConfig.ReadonlyRootfs}} {{.HostConfig.NetworkMode}}";
    // The container started by the import may still be shutting down.
    until("one container", async || {
        (image.containers(privileges) == ["false true none"]).then_some(())
    })
    .await;

    let error = predict_wind(&cluster, WIND_EXIT).await.unwrap_err();
    assert!(error.message().contains("this wind ends me"), "{error}");
    until("another container", async || {
        predict_wind(&cluster, 1.0).await.ok()
    })
    .await;
    until("its restart to be counted", async || {
        let replica = replica(&cluster).await;
        (replica.state == "ready" && replica.restarts == 1).then_some(())
    })
    .await;

    // The next version listens on a TCP port.
    assert_success(&import_at("0.0.0.0:{port}"));
    world::wait_until_ready(&cluster, "outside", 1, 2).await;
    predict_wind(&cluster, 1.0).await.unwrap();
    cluster.node_mut(0).kill();
    until("the containers to be removed", async || {
        image.containers("{{.Id}}").is_empty().then_some(())
    })
    .await;
}
