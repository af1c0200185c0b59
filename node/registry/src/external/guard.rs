//! The process between a node and an external model. It runs the program as its child, in a process group of its own, and ends it with
//! everything that it has started when the node closes its input or is gone.
//!
//! Invariant: when the guard has ended, so has its program. If the guard is killed, the kernel ends the program, on Linux; what that has
//! started, or a container, is then left.

use std::io;
use std::path::PathBuf;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::oneshot;
use tokio::time::timeout;

/// The verb of the guard.
pub(super) const VERB: &str = "run-external";

/// Exit codes of the programs that run containers: the kernel has killed it, and there never was one.
const KILLED: i32 = 137;
const NOT_RUN: i32 = 125;

/// How long a program may take to end by itself.
const END_WITHIN: Duration = Duration::from_secs(3);

/// Runs a program until it ends, or the input is closed. Returns how it has ended by itself. `processors` are those of a job,
/// whose program writes everything to standard output, so that standard error has only what the guard says.
pub async fn guard(
    memory: u64,
    processors: Option<usize>,
    container: Option<&str>,
    command: &[String],
) -> io::Result<Option<String>> {
    let [program, arguments @ ..] = command else {
        return Err(io::Error::other("there is no program"));
    };
    let mut terminated = signal(SignalKind::terminate())?;
    let mut begin = Command::new(program);
    begin.args(arguments).stdin(Stdio::null());
    begin.process_group(0).kill_on_drop(true);
    // The program of a container only speaks to a service, which has the limit.
    hold(&mut begin, container.is_none().then_some(memory));
    if let Some(processors) = processors {
        begin.stderr(io::stdout());
        if container.is_none() {
            let held = step_back(processors);
            held.map_err(|error| io::Error::other(format!("its processors cannot be limited: {error}")))?;
        }
    }
    let begun = begin.spawn();
    let mut child = begun.map_err(|error| io::Error::other(format!("`{program}` cannot be run: {error}")))?;
    let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
    let gone = node_is_gone();
    let ended = tokio::select! {
        ended = child.wait() => Some(ended?),
        _ = gone => None,
        _ = terminated.recv() => None,
    };
    let stopped = end(&mut child, group, ended).await;
    if let Some(name) = container {
        let mut remove = Command::new(program);
        remove.args(["rm", "--force", name]).stdin(Stdio::null());
        // It is gone already if its program has ended by itself.
        let _ = remove.stdout(Stdio::null()).stderr(Stdio::null()).status().await;
    }
    stopped.map(|()| ended.map(|status| explained(status, container.is_some())))
}

/// An exit status, with what it means for a container.
fn explained(status: ExitStatus, is_container: bool) -> String {
    match status.code() {
        Some(KILLED) if is_container => {
            format!("{status}: it was killed, as a container is that needs more than its `memory`")
        }
        Some(NOT_RUN) if is_container => format!("{status}: there was no container"),
        _ => status.to_string(),
    }
}

/// Resolves when the input is closed. The node writes nothing to it.
fn node_is_gone() -> oneshot::Receiver<()> {
    let (tell, told) = oneshot::channel();
    std::thread::spawn(move || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        // An error means that the program has ended before.
        let _ = tell.send(());
    });
    told
}

/// Ends what is left of the group. `ended` is the status of a program that has ended by itself.
async fn end(child: &mut Child, group: Option<Pid>, ended: Option<ExitStatus>) -> io::Result<()> {
    // An error means that nothing is left.
    let tell = |signal| group.map(|group| kill_process_group(group, signal));
    if ended.is_none() {
        tell(Signal::TERM);
        let _ = timeout(END_WITHIN, child.wait()).await;
    }
    tell(Signal::KILL);
    match ended {
        Some(_) => Ok(()),
        None => child.wait().await.map(drop),
    }
}

/// Has the kernel hold the program from its beginning on: it is killed if this thread ends before it, and it and all that it starts may
/// reserve only so much memory, each for itself.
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
    // SAFETY: the new process only asks the kernel twice, and neither allocates memory nor waits for a lock.
    unsafe { command.pre_exec(hold) };
}

/// Other systems have no such settings.
#[cfg(not(target_os = "linux"))]
fn hold(_command: &mut Command, _memory: Option<u64>) {}

/// Has this thread, and so what it starts, use only the last so many of its processors, and give way to the node there.
#[cfg(target_os = "linux")]
fn step_back(processors: usize) -> io::Result<()> {
    use rustix::thread::{CpuSet, sched_getaffinity, sched_setaffinity};
    const NICENESS: i32 = 10;
    let (all, mut some) = (sched_getaffinity(None)?, CpuSet::new());
    let last = (0..CpuSet::MAX_CPU)
        .rev()
        .filter(|processor| all.is_set(*processor));
    last.take(processors).for_each(|processor| some.set(processor));
    sched_setaffinity(None, &some)?;
    rustix::process::nice(NICENESS)?;
    Ok(())
}

/// A job does not run where it cannot be held to its resources.
#[cfg(not(target_os = "linux"))]
fn step_back(_processors: usize) -> io::Result<()> {
    Err(io::Error::other("only Linux does that; name an `image`"))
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
    fn the_end_of_a_container_is_explained() {
        let killed = ExitStatus::from_raw(KILLED << 8);
        assert!(explained(killed, true).contains("`memory`"));
        assert_eq!(explained(killed, false), "exit status: 137");
        assert_eq!(explained(ExitStatus::from_raw(5 << 8), true), "exit status: 5");
    }
}
