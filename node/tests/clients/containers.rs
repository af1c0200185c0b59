//! External models from container images. The image is built from local files.

use std::path::Path;
use std::process::{Command, Stdio};

use covey_proto::v1;

use crate::clients::external::{ENDS, PROGRAM, ask, import, program, replica, succeeded};
use crate::clients::python::Python;
use crate::serving::cluster::{Cluster, until};
use crate::serving::world::{self, trips};

/// The script that writes the image.
const IMAGE: &str = "container_image.py";

/// An image with Python and the test server's dependencies. Dropping it removes the image and its containers.
struct Image {
    /// The container engine.
    engine: &'static str,
    name: String,
}

impl Image {
    /// Builds the image. Returns `None` if this machine cannot run containers.
    fn make(python: &Python) -> Option<Self> {
        let runs = |engine: &str, verb: &str| {
            let mut command = Command::new(engine);
            let status = command
                .arg(verb)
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
            .join(IMAGE);
        let mut write = python.command();
        let mut written = write.arg(script).stdout(Stdio::piped()).spawn().unwrap();
        let image = Self {
            engine,
            name: format!("covey-test:{}", std::process::id()),
        };
        let made = image.run(
            &[
                "import",
                "--change",
                "ENV PYTHONPATH=/libraries",
                "-",
                &image.name,
            ],
            written.stdout.take().unwrap().into(),
        );
        assert!(written.wait().unwrap().success() && !made.is_empty());
        Some(image)
    }

    /// Runs an engine command and returns its stdout.
    fn run(&self, arguments: &[&str], input: Stdio) -> String {
        let output = Command::new(self.engine).args(arguments).stdin(input).output();
        let output = output.unwrap();
        let said = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{arguments:?}: {said}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Inspects each of the image's containers with a format template.
    fn containers(&self, template: &str) -> Vec<String> {
        let of_image = format!("ancestor={}", self.name);
        let listed = self.run(&["ps", "--all", "--quiet", "--filter", &of_image], Stdio::null());
        let inspect = |id| {
            let mut inspect = Command::new(self.engine);
            let output = inspect
                .args(["inspect", "--format", template, id])
                .output()
                .unwrap();
            // Skip containers that were removed in the meantime.
            let said = String::from_utf8(output.stdout).unwrap();
            output.status.success().then(|| said.trim().to_owned())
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
async fn an_image_answers_in_a_container_with_few_rights_which_goes_with_its_node() {
    let python = tokio::task::spawn_blocking(Python::prepare).await.unwrap();
    let image = Image::make(&python).expect("a running Docker or Podman");
    let mut cluster = Cluster::start_with_options(1, &["--allow-external-models"]).await;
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
            PROGRAM,
            address,
        ];
        import(&cluster, &[&inputs[..], &run].concat())
    };
    succeeded(&import_at("unix:{socket}"));
    world::deploy_model(&cluster, "outside", "wind", (1, 1)).await;

    let some = &trips(0..1, 0.0)[..7];
    let request = v1::PredictRequest {
        deployment: "outside".to_owned(),
        rows: Some(world::keys(some)),
        ..v1::PredictRequest::default()
    };
    let reply = cluster.serving(0).predict(request).await.unwrap().into_inner();
    let expected = some.iter().map(|trip| 3.0 * trip.wind + trip.origin.len() as f64);
    assert_eq!(reply.predictions, expected.collect::<Vec<_>>());
    let rights = "{{.HostConfig.Privileged}} {{.HostConfig.ReadonlyRootfs}} {{.HostConfig.NetworkMode}}";
    // The container started by the import may still be shutting down.
    until("one container", async || {
        (image.containers(rights) == ["false true none"]).then_some(())
    })
    .await;

    let ended = ask(&cluster, ENDS).await.unwrap_err();
    assert!(ended.message().contains("this wind ends me"), "{ended}");
    until("another container", async || ask(&cluster, 1.0).await.ok()).await;
    until("its restart to be counted", async || {
        let replica = replica(&cluster).await;
        (replica.state == "ready" && replica.restarts == 1).then_some(())
    })
    .await;

    // The next version listens on a TCP port.
    succeeded(&import_at("0.0.0.0:{port}"));
    world::ready(&cluster, "outside", (1, 2)).await;
    ask(&cluster, 1.0).await.unwrap();
    cluster.kill(0).await;
    until("the containers to be removed", async || {
        image.containers("{{.Id}}").is_empty().then_some(())
    })
    .await;
}
