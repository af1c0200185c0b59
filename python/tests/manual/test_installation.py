"""The client installs without Rust, works without Unix, and comes with a pytest fixture."""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
import venv
from importlib.metadata import distribution

import pytest
from support.launcher import free_address
from support.manual import ROOT, block

import covey

# Removes what Python lacks on Windows.
WITHOUT_UNIX = """
import os, signal, sys
sys.modules.update(dict.fromkeys(["fcntl", "grp", "pty", "pwd", "resource", "syslog", "termios", "tty"]))
del os.O_ACCMODE, os.fork, os.killpg, os.setsid, signal.SIGKILL, signal.SIGHUP
"""
REST_OF_THE_CLIENT = """
import importlib, pathlib, pandas, pytest

package = pathlib.Path(covey.__file__).parent
optional = ("covey.feast", "covey.spark", "covey._isolated")
run_by_nodes = ("covey.runtime.environment", "covey.runtime.worker")
for path in package.rglob("[a-z]*.py"):
    name = ".".join(path.relative_to(package.parent).with_suffix("").parts)
    if not name.startswith(optional + run_by_nodes):
        importlib.import_module(name)

def double(rows):
    with open("/dev/null"):
        return rows["x"] * 2

client.log_model(double, name="double", example=pandas.DataFrame({"x": [1.0, 2.0]}))
with pytest.raises(covey.errors.InvalidError, match="running a node needs Unix"):
    covey.start("unused")
"""
EXAMPLE = block("README.md", "python", "covey.connect()")


def run(command, directory, environment):
    result = subprocess.run(
        command, cwd=directory, env=environment, capture_output=True, text=True, check=False
    )
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def test_only_running_a_node_needs_unix(client, tmp_path):
    (tmp_path / "examples").symlink_to(ROOT / "examples")
    script = WITHOUT_UNIX + EXAMPLE + REST_OF_THE_CLIENT
    run([sys.executable, "-c", script], tmp_path, os.environ | {"COVEY_ENDPOINT": client.node.endpoint})
    assert not (tmp_path / "unused").exists()


def commit_sources(repository):
    """Makes a git repository of the working tree's sources, so that uncommitted changes are tested."""
    for directory in ("python", "proto/proto"):
        shutil.copytree(
            ROOT / directory,
            repository / directory,
            ignore=shutil.ignore_patterns("dist", "__pycache__", ".*_cache"),
        )
    for file in ("Cargo.toml", "LICENSE"):
        shutil.copy(ROOT / file, repository)
    git = ["git", "-c", "user.name=Test", "-c", "user.email=test@example.com"]
    for arguments in (["init"], ["add", "."], ["commit", "--message=Sources"]):
        run([*git, *arguments], repository, {"PATH": os.environ["PATH"]})


@pytest.mark.full
def test_the_client_installs_from_git_without_cargo_and_runs_the_readme(tmp_path):
    commit_sources(tmp_path / "repository")
    venv.create(tmp_path / "environment", with_pip=True)
    commands = tmp_path / "environment" / "bin"
    for name in ("git", "sh", "uname", "basename", "sed"):
        (commands / name).symlink_to(shutil.which(name))
    environment = {name: it for name, it in os.environ.items() if name not in ("COVEY_BINARY", "PYTHONPATH")}
    environment |= {"PATH": str(commands), "REPOSITORY": (tmp_path / "repository").as_uri()}
    run(["sh", "-c", block("README.md", "sh", "#subdirectory=python")], tmp_path, environment)
    (metadata,) = tmp_path.glob("environment/lib/*/site-packages/covey-*.dist-info/WHEEL")
    assert "Tag: py3-none-any\n" in metadata.read_text()
    assert not (commands / "covey").exists()
    with covey.start(tmp_path / "node") as client:
        environment["COVEY_ENDPOINT"] = client.node.endpoint
        assert "AUC on the latest" in run(["python", "-c", WITHOUT_UNIX + EXAMPLE], ROOT, environment)


def test_the_wheel_with_the_server_does_not_claim_to_be_portable():
    assert f"Tag: py3-none-linux_{platform.machine()}\n" in distribution("covey").read_text("WHEEL")


def test_the_fixture_gives_each_test_its_own_node(tmp_path):
    (tmp_path / "conftest.py").write_text('pytest_plugins = ["covey.testing"]')
    isolation = """
def test_connect_reaches_a_new_node(covey_client):
    with covey.connect() as client:
        client.apply(covey.Entity(name="account", join_keys={"other": "string"}))
    covey_client.delete("entity", "account")
"""
    documented = block("docs/getting-started/installation.md", "python", "covey_client")
    (tmp_path / "test_own.py").write_text(documented + isolation)
    environment = os.environ | {"COVEY_ENDPOINT": free_address(), "COVEY_PROJECT": "production"}
    command = [sys.executable, "-m", "pytest", f"--basetemp={tmp_path / 'nodes'}"]
    assert "2 passed" in run(command, tmp_path, environment)
