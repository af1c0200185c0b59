//! A Python virtual environment with the clients, cached in the target directory.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use covey_testkit::process::succeed;

const REQUIREMENTS: &str = include_str!("requirements.txt");

/// The environment's interpreter.
#[derive(Debug, Clone)]
pub(crate) struct Python {
    interpreter: PathBuf,
    /// The bytecode cache directory.
    bytecode: PathBuf,
}

impl Python {
    /// Creates the environment unless it already exists with the same requirements.
    pub(crate) fn prepare() -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("clients-of-other-servers");
        fs::create_dir_all(&directory).unwrap();
        // Concurrent test runs may share the target directory.
        let lock = File::create(directory.join("lock")).unwrap();
        lock.lock().unwrap();
        let installed = directory.join("installed.txt");
        let environment = directory.join("environment");
        let python = Self {
            interpreter: environment.join("bin/python"),
            bytecode: directory.join("bytecode"),
        };
        if fs::read_to_string(&installed).is_ok_and(|installed| installed == REQUIREMENTS) {
            return python;
        }
        let requirements = directory.join("requirements.txt");
        fs::write(&requirements, REQUIREMENTS).unwrap();
        let mut create_venv = Command::new("python3");
        succeed(create_venv.args(["-m", "venv", "--clear"]).arg(&environment));
        let mut install = python.command();
        install.args([
            "-m",
            "pip",
            "install",
            "--quiet",
            // Most of the modules are never imported.
            "--no-compile",
            "--disable-pip-version-check",
            "-r",
        ]);
        succeed(install.arg(&requirements));
        fs::write(installed, REQUIREMENTS).unwrap();
        python
    }

    /// Returns an interpreter command that writes no files next to the scripts.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.interpreter);
        command.env("PYTHONPYCACHEPREFIX", &self.bytecode);
        command
    }

    /// Runs a script from this directory, which must succeed.
    pub(crate) fn run(&self, script: &str, fixture: &Path) {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
        succeed(self.command().arg(directory.join(script)).arg(fixture));
    }
}
