//! Trains models with a library, each in a separate process, because a call of a library function cannot be aborted, but a
//! process can.
//!
//! The process runs this binary with the hidden subcommand `fit`. It reads the task from its standard input, and writes its progress
//! and the result to its standard output. It ends when its input is closed, so it never outlives the node.
//!
//! Invariant: dropping the future of [`run`] ends the process. The result does not depend on the node.

use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::process::{ExitStatus, Stdio};
use std::sync::mpsc;

use covey_ml::local::{FitProgress, LocalFit, LocalFitInput};
use covey_registry::external::own_binary;
use covey_runtime::context::ComputePool;
use covey_runtime::error::Failure;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::process::{ChildStdout, Command};

/// The subcommand of the process.
const SUBCOMMAND: &str = "fit";
/// The description of the operation, for error messages.
const ACTION: &str = "fitting a model";

/// A message from the process.
#[derive(Debug, Serialize, Deserialize)]
enum FitMessage {
    Grown(FitProgress),
    Fitted(LocalFit),
    /// The error message of a [`covey_ml::Error`].
    Refused(String),
}

/// Trains a model in a separate process. `on_progress` receives the progress.
pub(crate) async fn run(
    compute: &ComputePool,
    fitting: LocalFitInput,
    on_progress: impl Fn(FitProgress),
) -> Result<LocalFit, Failure> {
    let failed = |error: io::Error| Failure::internal(ACTION, error);
    let task = compute.run(move || postcard::to_stdvec(&fitting)).await;
    let task = task.map_err(|error| Failure::internal(ACTION, error))?;
    let mut process = Command::new(own_binary().map_err(failed)?)
        .arg(SUBCOMMAND)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .map_err(failed)?;
    // The input stays open until the result has arrived, because the process ends when it is closed.
    let mut input = process.stdin.take().expect("its input is a pipe");
    let mut output = process.stdout.take().expect("its output is a pipe");
    // If the process has ended early, its exit status is more informative than this error.
    let _ = send(&mut input, &task).await;
    drop(task);
    loop {
        match receive(&mut output).await {
            Ok(FitMessage::Grown(grown)) => on_progress(grown),
            Ok(FitMessage::Fitted(fit)) => return Ok(fit),
            Ok(FitMessage::Refused(reason)) => return Err(Failure::invalid("task", reason)),
            Err(_) => return Err(exit_error(process.wait().await.map_err(failed)?)),
        }
    }
}

async fn send(input: &mut (impl AsyncWriteExt + Unpin), task: &[u8]) -> io::Result<()> {
    input.write_u64(task.len() as u64).await?;
    input.write_all(task).await?;
    input.flush().await
}

async fn receive(output: &mut ChildStdout) -> io::Result<FitMessage> {
    let length = usize::try_from(output.read_u64().await?).map_err(io::Error::other)?;
    let mut message = vec![0; length];
    output.read_exact(&mut message).await?;
    decode(&message)
}

/// The error for a process that exited without a result.
fn exit_error(status: ExitStatus) -> Failure {
    match status.signal() {
        // Only the operating system kills this process alone.
        Some(libc::SIGKILL) => {
            let reason = "the operating system killed the training process, most likely for lack of memory; train on fewer rows or features";
            Failure::invalid("task", reason)
        }
        // The whole node is being stopped. Another node, or this one after its next start, continues the job.
        Some(libc::SIGTERM | libc::SIGINT | libc::SIGHUP) => Failure::unavailable("the training process"),
        Some(_) | None => Failure::invalid("task", format!("the fit failed ({status}); see the node's log")),
    }
}

/// The main function of the process. It returns when the result was written or the input was closed; the training may then still
/// be running.
pub fn serve() -> io::Result<()> {
    let mut input = io::stdin();
    let mut length = [0; 8];
    input.read_exact(&mut length)?;
    let mut task = vec![0; usize::try_from(u64::from_be_bytes(length)).map_err(io::Error::other)?];
    input.read_exact(&mut task)?;
    let (done, ended) = mpsc::channel();
    let input_closed = done.clone();
    std::thread::spawn(move || {
        // The node sends nothing more, so the copy ends only when the input is closed.
        let _ = input_closed.send(io::copy(&mut input, &mut io::sink()).map(drop));
    });
    std::thread::spawn(move || {
        let result = catch_unwind(AssertUnwindSafe(|| run_task(task)));
        // An error means that the receiver has already returned.
        let _ = done.send(result.unwrap_or_else(|_| Err(io::Error::other("the library panicked"))));
    });
    ended.recv().map_err(io::Error::other)?
}

fn run_task(task: Vec<u8>) -> io::Result<()> {
    let fitting: LocalFitInput = decode(&task)?;
    drop(task);
    fail::fail_point!(&format!("training::{}", fitting.algorithm.info().name));
    // Errors are ignored: if the node is gone, this process ends as well.
    let fit = fitting.run(&mut |grown| drop(write_message(&FitMessage::Grown(grown))));
    write_message(&match fit {
        Ok(fit) => FitMessage::Fitted(fit),
        Err(error) => FitMessage::Refused(error.to_string()),
    })
}

fn write_message(message: &FitMessage) -> io::Result<()> {
    let message = postcard::to_stdvec(message).map_err(io::Error::other)?;
    let mut output = io::stdout().lock();
    output.write_all(&(message.len() as u64).to_be_bytes())?;
    output.write_all(&message)?;
    output.flush()
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> io::Result<T> {
    postcard::from_bytes(bytes).map_err(io::Error::other)
}
