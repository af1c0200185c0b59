//! The wrapper process between a node and an external model. It runs the command in its own process group, and kills the group
//! when the node closes its standard input or exits.
//!
//! Invariant: the command never outlives the guard. If the guard is killed, Linux kills the command, but its descendants or
//! container remain.

use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use futures::future::BoxFuture;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The guard's subcommand.
pub(super) const SUBCOMMAND: &str = "run-external";

/// Container engine exit codes: killed by the kernel, and failed to start.
const KILLED: i32 = 137;
const NOT_RUN: i32 = 125;

/// The grace period between SIGTERM and SIGKILL.
const TERMINATION_GRACE: Duration = Duration::from_secs(3);

/// Runs a command until it exits or standard input closes. Returns its status if it exited on its own. `processors` is set for
/// jobs, whose output all goes to standard output, so that standard error has only the guard's messages.
pub fn guard<'a>(
    memory: u64,
    processors: Option<usize>,
    container: Option<&'a str>,
    command: &'a [String],
) -> BoxFuture<'a, io::Result<Option<String>>> {
    Box::pin(async move {
        let [program, arguments @ ..] = command else {
            return Err(io::Error::other("the command is empty"));
        };
        let mut terminated = signal(SignalKind::terminate())?;
        let mut builder = Command::new(program);
        builder.args(arguments).stdin(Stdio::null());
        builder.process_group(0).kill_on_drop(true);
        // For a container, the command is only a client of the engine, which enforces the limit.
        hold(&mut builder, container.is_none().then_some(memory));
        if let Some(processors) = processors {
            builder.stderr(io::stdout());
            if container.is_none() {
                let pinned = step_back(processors);
                pinned.map_err(|error| io::Error::other(format!("its CPUs cannot be limited: {error}")))?;
            }
        }
        let spawned = builder.spawn();
        let mut child =
            spawned.map_err(|error| io::Error::other(format!("`{program}` cannot be run: {error}")))?;
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let gone = stdin_closed();
        let exited = tokio::select! {
            exited = child.wait() => Some(exited?),
            _ = gone => None,
            _ = terminated.recv() => None,
        };
        let stopped = terminate(&mut child, group, exited).await;
        if let Some(name) = container {
            let mut remove = Command::new(program);
            remove.args(["rm", "--force", name]).stdin(Stdio::null());
            // It is already gone if its command exited on its own.
            let _ = remove.stdout(Stdio::null()).stderr(Stdio::null()).status().await;
        }
        stopped.map(|()| exited.map(|status| describe_exit(status, container.is_some())))
    })
}

/// An exit status, with what it means for a container.
fn describe_exit(status: ExitStatus, is_container: bool) -> String {
    match status.code() {
        Some(KILLED) if is_container => {
            format!("{status}: it was killed, possibly for exceeding its `memory`")
        }
        Some(NOT_RUN) if is_container => format!("{status}: the container did not start"),
        _ => status.to_string(),
    }
}

/// Resolves when the input is closed. The node writes nothing to it.
fn stdin_closed() -> oneshot::Receiver<()> {
    let (sender, receiver) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        // An error means that the command has already exited.
        let _ = sender.send(());
    });
    receiver
}

/// Kills the rest of the process group. `exited` is the command's status if it has already exited.
async fn terminate(child: &mut Child, group: Option<Pid>, exited: Option<ExitStatus>) -> io::Result<()> {
    // An error means that nothing is left.
    let send_signal = |signal| group.map(|group| kill_process_group(group, signal));
    if exited.is_none() {
        send_signal(Signal::TERM);
        let _ = timeout(TERMINATION_GRACE, child.wait()).await;
    }
    send_signal(Signal::KILL);
    match exited {
        Some(_) => Ok(()),
        None => child.wait().await.map(drop),
    }
}

/// Confines the command from its start: it is killed if this thread exits, and it and each descendant get the memory limit.
#[cfg(target_os = "linux")]
#[allow(unsafe_code, reason = "the standard library has no such settings")]
fn hold(command: &mut Command, memory: Option<u64>) {
    use rustix::process::{Resource, Rlimit, set_parent_process_death_signal, setrlimit};
    let hold = move || -> io::Result<()> {
        set_parent_process_death_signal(Some(Signal::KILL))?;
        let limit = |memory| Rlimit {
            current: Some(memory),
            maximum: Some(memory),
        };
        match memory {
            Some(memory) => Ok(setrlimit(Resource::Data, limit(memory))?),
            None => Ok(()),
        }
    };
    // SAFETY: the child only makes two system calls, and neither allocates nor takes a lock.
    unsafe { command.pre_exec(hold) };
}

/// Other systems have no such settings.
#[cfg(not(target_os = "linux"))]
fn hold(_command: &mut Command, _memory: Option<u64>) {}

/// Pins this thread and its children to its last `processors` CPUs, at a lower priority than the node.
#[cfg(target_os = "linux")]
fn step_back(processors: usize) -> io::Result<()> {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
    const NICENESS: i32 = 10;
    let all = sched_getaffinity(None)?;
    let mut selected = CpuSet::new();
    let last = (0..CpuSet::MAX_CPU).rev().filter(|cpu| all.is_set(*cpu));
    last.take(processors).for_each(|cpu| selected.set(cpu));
    sched_setaffinity(None, &selected)?;
    rustix::process::nice(NICENESS)?;
    Ok(())
}

/// Jobs do not run where their resource limits cannot be enforced.
#[cfg(not(target_os = "linux"))]
fn step_back(_processors: usize) -> io::Result<()> {
    Err(io::Error::other("this requires Linux; use an `image`"))
}

/// The path of this binary, which works even if the file was replaced after the start.
pub fn own_binary() -> io::Result<PathBuf> {
    if cfg!(target_os = "linux") {
        Ok("/proc/self/exe".into())
    } else {
        std::env::current_exe()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn container_exit_code_is_explained() {
        let killed = ExitStatus::from_raw(KILLED << 8);
        assert!(describe_exit(killed, true).contains("`memory`"));
        assert_eq!(describe_exit(killed, false), "exit status: 137");
        assert_eq!(
            describe_exit(ExitStatus::from_raw(5 << 8), true),
            "exit status: 5"
        );
    }
}
