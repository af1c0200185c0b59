//! A virtual environment with MLflow's client and the libraries whose models it logs, below the target folder. It is made once and kept
//! for later runs. The client of release 2 lies beside it, and shares these libraries.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

const REQUIREMENTS: &str = include_str!("requirements.txt");
/// The last client of release 2.
const FORMER: &str = "mlflow-skinny==2.22.5";

/// A release of the client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    Two,
    Three,
}

/// The Python of the environment.
#[derive(Debug, Clone)]
pub(crate) struct Python {
    program: PathBuf,
    /// Where the client of release 2 is.
    former: PathBuf,
    /// Where Python keeps the modules that it has compiled, instead of beside the scripts.
    bytecode: PathBuf,
}

impl Python {
    /// Makes the environment unless it is there with the same requirements.
    pub(crate) fn prepare() -> Self {
        let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("clients-of-mlflow");
        fs::create_dir_all(&folder).unwrap();
        // Two runs of the tests may share the target folder.
        let lock = File::create(folder.join("lock")).unwrap();
        lock.lock().unwrap();
        let python = Self {
            program: folder.join("environment/bin/python"),
            former: folder.join("former"),
            bytecode: folder.join("bytecode"),
        };
        let (installed, wanted) = (folder.join("installed.txt"), format!("{REQUIREMENTS}{FORMER}\n"));
        if fs::read_to_string(&installed).is_ok_and(|installed| installed == wanted) {
            return python;
        }
        let requirements = folder.join("requirements.txt");
        fs::write(&requirements, REQUIREMENTS).unwrap();
        let mut make = Command::new("python3");
        succeed(
            make.args(["-m", "venv", "--clear"])
                .arg(folder.join("environment")),
        );
        succeed(python.install().arg("-r").arg(&requirements));
        let mut former = python.install();
        succeed(
            former
                .args(["--upgrade", "--no-deps", "--target"])
                .arg(&python.former)
                .arg(FORMER),
        );
        fs::write(installed, wanted).unwrap();
        python
    }

    /// `pip install`. Most of the modules are never imported.
    fn install(&self) -> Command {
        let mut install = Command::new(&self.program);
        install.args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--no-compile",
            "--disable-pip-version-check",
        ]);
        install
    }

    /// Copies everything from one node to another, as from a server of MLflow.
    pub(crate) fn copy(&self, source: &str, target: &str) {
        let program = Path::new(env!("CARGO_MANIFEST_DIR")).join("../python/src/covey/from_mlflow.py");
        let mut command = Command::new(&self.program);
        // The modules beside the program are none of its own.
        command
            .arg("-P")
            .arg(program)
            .args([source, target].map(|node| format!("http://{node}")))
            .env("PYTHONPYCACHEPREFIX", &self.bytecode)
            .env("MLFLOW_DISABLE_TELEMETRY", "true")
            .env("GIT_PYTHON_REFRESH", "quiet");
        succeed(&mut command);
    }

    /// Runs a script of this folder with this release of the client against a node. It must succeed.
    pub(crate) fn run(&self, release: Release, script: &str, (node, file): (&str, &Path)) {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mlflow");
        let mut command = Command::new(&self.program);
        command
            .env("PYTHONPYCACHEPREFIX", &self.bytecode)
            .env("MLFLOW_TRACKING_URI", format!("http://{node}"))
            // The clients tell nobody of these tests.
            .env("MLFLOW_DISABLE_TELEMETRY", "true")
            // A refusal that should not be is one at once.
            .env("MLFLOW_HTTP_REQUEST_MAX_RETRIES", "1")
            .env("GIT_PYTHON_REFRESH", "quiet");
        if release == Release::Two {
            command.env("PYTHONPATH", &self.former);
        }
        succeed(command.arg(folder.join(script)).arg(file));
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
