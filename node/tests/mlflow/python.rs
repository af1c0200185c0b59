//! A Python virtual environment with the MLflow client and the libraries whose models it logs, cached in the target directory.
//! The MLflow 2 client is installed separately and shares these libraries.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;

use covey_testkit::process::succeed;

const REQUIREMENTS: &str = include_str!("requirements.txt");
/// The last MLflow 2 client release.
const MLFLOW_2: &str = "mlflow-skinny==2.22.5";

/// A major version of the MLflow client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Release {
    Two,
    Three,
}

/// The environment's interpreter.
#[derive(Debug, Clone)]
pub(crate) struct Python {
    interpreter: PathBuf,
    /// The MLflow 2 installation directory.
    mlflow_2: PathBuf,
    /// The bytecode cache directory, which keeps compiled modules out of the source tree.
    bytecode: PathBuf,
}

impl Python {
    /// Creates the environment unless it already exists with the same requirements.
    pub(crate) fn prepare() -> Self {
        let directory = Path::new(env!("CARGO_TARGET_TMPDIR")).join("clients-of-mlflow");
        fs::create_dir_all(&directory).unwrap();
        // Concurrent test runs may share the target directory.
        let lock = File::create(directory.join("lock")).unwrap();
        lock.lock().unwrap();
        let python = Self {
            interpreter: directory.join("environment/bin/python"),
            mlflow_2: directory.join("former"),
            bytecode: directory.join("bytecode"),
        };
        let installed = directory.join("installed.txt");
        let expected = format!("{REQUIREMENTS}{MLFLOW_2}\n");
        if fs::read_to_string(&installed).is_ok_and(|installed| installed == expected) {
            return python;
        }
        let requirements = directory.join("requirements.txt");
        fs::write(&requirements, REQUIREMENTS).unwrap();
        let mut create_venv = Command::new("python3");
        succeed(
            create_venv
                .args(["-m", "venv", "--clear"])
                .arg(directory.join("environment")),
        );
        succeed(python.install().arg("-r").arg(&requirements));
        let mut install_v2 = python.install();
        succeed(
            install_v2
                .args(["--upgrade", "--no-deps", "--target"])
                .arg(&python.mlflow_2)
                .arg(MLFLOW_2),
        );
        fs::write(installed, expected).unwrap();
        python
    }

    /// `pip install`. Most of the modules are never imported.
    fn install(&self) -> Command {
        let mut install = Command::new(&self.interpreter);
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

    /// Copies everything from one node to another, treating the source as an MLflow server.
    pub(crate) fn copy(&self, source: &str, target: &str) {
        let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mlflow/run_copy.py");
        let mut command = Command::new(&self.interpreter);
        command
            .arg(script)
            .args([source, target].map(|node| format!("http://{node}")))
            .env("PYTHONPYCACHEPREFIX", &self.bytecode)
            .env_remove("PYTHONDONTWRITEBYTECODE")
            .env("MLFLOW_DISABLE_TELEMETRY", "true")
            .env("GIT_PYTHON_REFRESH", "quiet");
        succeed(&mut command);
    }

    /// Runs a script from this directory against a node with the given client version. It must succeed.
    pub(crate) fn run(&self, release: Release, script: &str, node: &str, file: &Path) {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/mlflow");
        let mut command = Command::new(&self.interpreter);
        command
            .env("PYTHONPYCACHEPREFIX", &self.bytecode)
            .env_remove("PYTHONDONTWRITEBYTECODE")
            .env("MLFLOW_TRACKING_URI", format!("http://{node}"))
            // Keep the tests from sending telemetry.
            .env("MLFLOW_DISABLE_TELEMETRY", "true")
            // Fail fast on unexpected errors.
            .env("MLFLOW_HTTP_REQUEST_MAX_RETRIES", "1")
            .env("GIT_PYTHON_REFRESH", "quiet");
        if release == Release::Two {
            command.env("PYTHONPATH", &self.mlflow_2);
        }
        succeed(command.arg(directory.join(script)).arg(file));
    }
}
