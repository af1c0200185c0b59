//! Simulates machines as network namespaces on an isolated bridge. Each has an address, a directory and an empty user
//! configuration.
//!
//! Invariant: dropping them kills their processes and removes the namespaces.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::os::fd::AsFd as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::thread::{self, JoinHandle};

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};
use tempfile::TempDir;

/// Where `ip netns` keeps the namespaces.
const NETNS_DIR: &str = "/run/netns";

/// The machines, and the network between them.
pub(crate) struct Machines {
    tag: String,
    names: Vec<&'static str>,
    running: Vec<Child>,
    directory: TempDir,
}

impl Machines {
    /// Connects machines with these names and addresses. Fails if namespaces cannot be created, e.g. without root.
    pub(crate) fn create(machines: &[(&'static str, Ipv4Addr)]) -> Result<Self, String> {
        let this = Self {
            tag: format!("ca{}", std::process::id()),
            names: machines.iter().map(|(name, _)| *name).collect(),
            running: Vec::new(),
            directory: tempfile::tempdir().unwrap(),
        };
        let hub = this.namespace("hub");
        ip(&["netns", "add", &hub])?;
        ip(&["-n", &hub, "link", "add", "name", "bridge", "type", "bridge"])?;
        ip(&["-n", &hub, "link", "set", "bridge", "up"])?;
        for (number, (name, address)) in machines.iter().enumerate() {
            let namespace = this.namespace(name);
            let port = format!("port{number}");
            ip(&["netns", "add", &namespace])?;
            ip(&[
                "-n", &hub, "link", "add", &port, "type", "veth", "peer", "name", "eth0", "netns", &namespace,
            ])?;
            ip(&["-n", &hub, "link", "set", &port, "master", "bridge", "up"])?;
            ip(&[
                "-n",
                &namespace,
                "addr",
                "add",
                &format!("{address}/24"),
                "dev",
                "eth0",
            ])?;
            ip(&["-n", &namespace, "link", "set", "eth0", "up"])?;
            ip(&["-n", &namespace, "link", "set", "lo", "up"])?;
            fs::create_dir(this.directory(name)).unwrap();
        }
        Ok(this)
    }

    /// Returns the working directory of a machine.
    pub(crate) fn directory(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs a `covey` command line on a machine, with `input` on stdin.
    pub(crate) fn run(&self, name: &str, line: &str, input: &str) -> Output {
        let mut command = self.command(name, line);
        command.stdin(Stdio::piped());
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap();
        // An error means that the command exited without reading stdin.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        child.wait_with_output().unwrap()
    }

    /// Runs a command line that must succeed, and returns its stdout and stderr.
    pub(crate) fn succeeds(&self, name: &str, line: &str, input: &str) -> (String, String) {
        let output = self.run(name, line, input);
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert!(output.status.success(), "{name}$ {line}\n{stdout}{stderr}");
        (stdout, stderr)
    }

    /// Starts a command line that runs until the machines are dropped.
    pub(crate) fn start(&mut self, name: &str, line: &str) {
        let log = File::options()
            .create(true)
            .append(true)
            .open(self.log_path(name))
            .unwrap();
        let mut command = self.command(name, line);
        command.stdin(Stdio::null());
        command.stdout(log.try_clone().unwrap()).stderr(log);
        self.running.push(command.spawn().unwrap());
    }

    /// Returns the output of a machine's background commands.
    pub(crate) fn log(&self, name: &str) -> String {
        fs::read_to_string(self.log_path(name)).unwrap_or_default()
    }

    /// Runs `work` on a thread in a machine's network namespace.
    pub(crate) fn spawn_on<T, F>(&self, name: &str, work: F) -> JoinHandle<T>
    where
        T: Send + 'static,
        F: FnOnce() -> T + Send + 'static,
    {
        let namespace = Path::new(NETNS_DIR).join(self.namespace(name));
        thread::spawn(move || {
            let namespace = File::open(namespace).unwrap();
            move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network)).unwrap();
            work()
        })
    }

    fn command(&self, name: &str, line: &str) -> Command {
        let mut words = line.split_whitespace().peekable();
        let variable = words.next_if(|word| word.contains('='));
        assert_eq!(words.next(), Some("covey"), "{line}");
        let mut command = Command::new("ip");
        command
            .args(["netns", "exec", &self.namespace(name)])
            .arg(env!("CARGO_BIN_EXE_covey"))
            .args(words)
            .current_dir(self.directory(name))
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .envs(variable.and_then(|word| word.split_once('=')))
            .env("HOME", self.directory(name))
            .env("COVEY_LOG", "info,covey_tls=debug,openraft=error");
        command
    }

    fn log_path(&self, name: &str) -> PathBuf {
        self.directory(name).with_extension("log")
    }

    fn namespace(&self, name: &str) -> String {
        format!("{}-{name}", self.tag)
    }
}

impl Drop for Machines {
    fn drop(&mut self) {
        for child in &mut self.running {
            // An error means that the process has already exited.
            let _ = child.kill();
            let _ = child.wait();
        }
        for name in self.names.iter().chain(&["hub"]) {
            // Fails if the namespace was never created.
            let _ = ip(&["netns", "del", &self.namespace(name)]);
            if thread::panicking() {
                eprintln!("---- log of {name} ----\n{}", self.log(name));
            }
        }
    }
}

fn ip(arguments: &[&str]) -> Result<(), String> {
    let output = Command::new("ip").args(arguments).output();
    let output = output.map_err(|error| format!("cannot run `ip`: {error}"))?;
    if output.status.success() {
        Ok(())
    } else {
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(format!("`ip {}`: {stderr}", arguments.join(" ")))
    }
}
