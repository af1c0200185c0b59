//! The command that runs a container image with Docker or Podman.
//!
//! Invariants: the container is unprivileged, and can write only to memory and its socket directory. It has a network only if it
//! listens on a port, which is published on loopback. The guard removes it. If the guard is killed, the next run or node startup
//! does.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread::JoinHandle;

use covey_runtime::error::Failure;
use uuid::Uuid;

use super::description::{PORT, SOCKET};
use super::process::Plan;
use super::workdir::WorkDir;

/// The supported container engines, in order of preference.
const ENGINES: [&str; 2] = ["docker", "podman"];
/// The mount points of the model files and the socket directory.
const FILES: &str = "/model";
const RUN: &str = "/run/covey";
/// A writable home directory for libraries.
const HOME: &str = "HOME=/tmp";
/// The limit on a container's processes and threads.
const PIDS_LIMIT: &str = "4096";
/// The file that records a directory's container engine and container name, one per line.
const RECORD_FILE: &str = "container";

/// A container that is about to run.
pub(super) struct Container {
    /// Its name, by which it can be removed.
    pub(super) name: String,
    /// The full engine command line.
    pub(super) command: Vec<String>,
}

impl Container {
    /// The container of a plan that names this image. It listens on this port, or else on a Unix socket.
    pub(super) fn new(plan: &Plan, image: &str, port: Option<u16>) -> Result<Self, Failure> {
        let (engine, name) = register(plan.workdir.home(), &plan.name)?;
        let command = command((engine, &name), plan, image, port);
        Ok(Self { name, command })
    }
}

/// Chooses and records the engine and name for a directory's next container. `what` labels errors.
pub(super) fn register(home: &Path, what: &str) -> Result<(&'static str, String), Failure> {
    let engine = find_engine().ok_or_else(|| {
        let reason = format!("this node has neither {}", ENGINES.join(" nor "));
        Failure::internal(what, reason)
    })?;
    let name = format!("covey-{}", Uuid::new_v4());
    remove_stale(home);
    let written = std::fs::write(home.join(RECORD_FILE), format!("{engine}\n{name}"));
    written.map_err(|error| Failure::internal(what, error))?;
    Ok((engine, name))
}

/// The installed container engine, if any.
pub(super) fn find_engine() -> Option<&'static str> {
    let directories = std::env::var_os("PATH").unwrap_or_default();
    let directories: Vec<PathBuf> = std::env::split_paths(&directories).collect();
    ENGINES.into_iter().find(|engine| {
        let mut directories = directories.iter();
        directories.any(|directory| directory.join(engine).is_file())
    })
}

/// Removes any container left by the last run in this directory. Uses a thread, because the engine may hang.
pub(super) fn remove_stale(home: &Path) -> Option<JoinHandle<()>> {
    let note = std::fs::read_to_string(home.join(RECORD_FILE)).ok()?;
    let (engine, name) = note.split_once('\n')?;
    let mut remove = Command::new(engine);
    remove.args(["rm", "--force", name]);
    remove
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    // It is gone already unless its guard was killed.
    Some(std::thread::spawn(move || drop(remove.status())))
}

/// The command prefix for an unprivileged container with this memory limit and working directory.
pub(super) fn sandbox_command((engine, name): (&str, &str), memory: u64, workdir: &str) -> Vec<String> {
    let memory = memory.to_string();
    let user = rustix::process::getuid();
    let group = rustix::process::getgid();
    // The socket must belong to the node's user, which rootless Podman would map to another user in the container.
    let user = if engine == "podman" && !user.is_root() {
        ["--userns".to_owned(), "keep-id".to_owned()]
    } else {
        [
            "--user".to_owned(),
            format!("{}:{}", user.as_raw(), group.as_raw()),
        ]
    };
    let fixed = [
        "run",
        "--rm",
        "--init",
        // The node reads the output. The engine's own copy would grow on disk without bound.
        "--log-driver=none",
        "--read-only",
        "--cap-drop=ALL",
        "--security-opt=no-new-privileges",
        "--tmpfs=/tmp",
        "--pids-limit",
        PIDS_LIMIT,
        "--workdir",
        workdir,
        "--name",
        name,
        "--memory",
        &memory,
        // The limit includes swap, so that the container cannot slow the machine down.
        "--memory-swap",
        &memory,
        "--env",
        HOME,
    ];
    let mut command = vec![engine.to_owned()];
    command.extend(fixed.map(str::to_owned));
    command.extend(user);
    command
}

fn command(named: (&str, &str), plan: &Plan, image: &str, port: Option<u16>) -> Vec<String> {
    let mut command = sandbox_command(named, plan.description.memory().0, FILES);
    let network = match port {
        Some(port) => ["--publish".to_owned(), format!("127.0.0.1:{port}:{port}")],
        None => ["--network".to_owned(), "none".to_owned()],
    };
    let mount = |from: &Path, to: &str, mode: &str| format!("{}:{to}:{mode}", from.display());
    command.extend(network);
    for mounted in [
        mount(plan.workdir.files(), FILES, "ro,z"),
        mount(plan.workdir.socket_dir(), RUN, "rw,z"),
    ] {
        command.extend(["--volume".to_owned(), mounted]);
    }
    let socket = WorkDir::socket_in(Path::new(RUN)).display().to_string();
    let substitute = |text: &String| match port {
        Some(port) => text.replace(PORT, &port.to_string()),
        None => text.replace(SOCKET, &socket),
    };
    for (name, value) in &plan.description.environment {
        command.extend(["--env".to_owned(), format!("{name}={}", substitute(value))]);
    }
    command.push(image.to_owned());
    command.extend(plan.description.command.iter().map(substitute));
    command
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt;

    use super::*;
    use crate::external::Description;

    /// The command of a container with this argument.
    async fn command_with(argument: &str, port: Option<u16>) -> Vec<String> {
        let parent = tempfile::tempdir().unwrap();
        let text = format!(
            "image: scores:1\ncommand: [serve, '{argument}']\ninputs: [{{name: a}}]\nmemory: 1GiB\n\
             environment: {{HOME: /model}}\n"
        );
        let description = Description::read(text.as_bytes()).unwrap();
        let plan = Plan {
            name: "version 1 of model `scores`".to_owned(),
            model: "scores".to_owned(),
            invocation: description.invocation(),
            description,
            workdir: WorkDir::new(parent.path()).await.unwrap(),
        };
        command(("docker", "covey-1"), &plan, "scores:1", port)
    }

    fn has(command: &[String], parts: &[&str]) -> bool {
        command.windows(parts.len()).any(|some| some == parts)
    }

    #[tokio::test]
    async fn container_has_minimal_privileges() {
        let command = command_with("unix:{socket}", None).await;
        for parts in [
            &["--network", "none"][..],
            &["--read-only"],
            &["--cap-drop=ALL"],
            &["--memory", "1073741824"],
        ] {
            assert!(has(&command, parts), "{parts:?}: {command:?}");
        }
        assert!(command.ends_with(&["scores:1", "serve", "unix:/run/covey/model.sock"].map(str::to_owned)));
        let home = |value: &str| command.iter().rposition(|part| part == value);
        assert!(home("HOME=/model") > home(HOME), "the last one wins");

        let command = command_with("0.0.0.0:{port}", Some(4321)).await;
        assert!(
            has(&command, &["--publish", "127.0.0.1:4321:4321"]),
            "{command:?}"
        );
        assert!(command.ends_with(&["scores:1", "serve", "0.0.0.0:4321"].map(str::to_owned)));
    }

    #[test]
    fn stale_container_is_removed() {
        let home = tempfile::tempdir().unwrap();
        assert!(remove_stale(home.path()).is_none(), "there was none");
        // A fake container engine that records its arguments.
        let engine = home.path().join("program");
        std::fs::write(&engine, "#!/bin/sh\necho \"$@\" > \"$0.called\"\n").unwrap();
        std::fs::set_permissions(&engine, std::fs::Permissions::from_mode(0o755)).unwrap();
        let note = format!("{}\ncovey-1", engine.display());
        std::fs::write(home.path().join(RECORD_FILE), note).unwrap();
        remove_stale(home.path()).unwrap().join().unwrap();
        let called = std::fs::read_to_string(home.path().join("program.called")).unwrap();
        assert_eq!(called, "rm --force covey-1\n");
    }
}
