//! A virtual environment with the clients, below the target folder. It is made once and kept for later runs.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

const REQUIREMENTS: &str = include_str!("requirements.txt");

/// The Python of the environment.
#[derive(Debug, Clone)]
pub(crate) struct Python {
    program: PathBuf,
    /// Where Python keeps the modules that it has compiled.
    bytecode: PathBuf,
}

impl Python {
    /// Makes the environment unless it is there with the same requirements.
    pub(crate) fn prepare() -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("clients-of-other-servers");
        fs::create_dir_all(&folder).unwrap();
        // Two runs of the tests may share the target folder.
        let lock = File::create(folder.join("lock")).unwrap();
        lock.lock().unwrap();
        let (installed, environment) = (folder.join("installed.txt"), folder.join("environment"));
        let python = Self {
            program: environment.join("bin/python"),
            bytecode: folder.join("bytecode"),
        };
        if fs::read_to_string(&installed).is_ok_and(|installed| installed == REQUIREMENTS) {
            return python;
        }
        let requirements = folder.join("requirements.txt");
        fs::write(&requirements, REQUIREMENTS).unwrap();
        let mut make = Command::new("python3");
        succeed(make.args(["-m", "venv", "--clear"]).arg(&environment));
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

    /// A command with this Python, which leaves no files beside the scripts.
    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.program);
        command.env("PYTHONPYCACHEPREFIX", &self.bytecode);
        command
    }

    /// Runs a script of this folder, which must succeed.
    pub(crate) fn run(&self, script: &str, facts: &Path) {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients");
        succeed(self.command().arg(folder.join(script)).arg(facts));
    }
}

/// Runs a command that must succeed; otherwise the test fails with its output.
fn succeed(command: &mut Command) {
    let output = command
        .output()
        .unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let said = [&output.stdout, &output.stderr].map(|said| String::from_utf8_lossy(said));
    assert!(output.status.success(), "{command:?}\n{}", said.concat());
}
