"""Tests the rules and dashboard in `deploy/` with Prometheus, and alert delivery with Alertmanager."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from support.launcher import free_address, start_in
from support.manual import ROOT, Shell

RULE = """
kind: AlertRule
name: failing
watch: errors
of: covey.v1.Registry/*
above: 0.5
send_to: [manager]
"""


@pytest.fixture(scope="module")
def binaries(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory with both packages' binaries, unpacked because installing starts them."""
    if not shutil.which("apt-get"):
        pytest.skip("the packages are Debian's")
    root = tmp_path_factory.mktemp("debian")
    (root / "lists" / "partial").mkdir(parents=True)
    apt = f"apt-get -qq -o Dir::State::Lists={root}/lists -o Dir::Cache={root} -o APT::Sandbox::User=root"
    fetch = f"{apt} update; {apt} download prometheus prometheus-alertmanager"
    unpack = "for package in *.deb; do dpkg -x $package .; done"
    subprocess.run(["bash", "-c", f"{fetch} && {unpack}"], cwd=root, check=True)
    # Alertmanager has no template path option, so redirect it to its working directory.
    manager, templates = root / "usr/bin/prometheus-alertmanager", b"usr/share/prometheus/alertmanager"
    manager.write_bytes(manager.read_bytes().replace(b"/" + templates, templates + b"/"))
    return root / "usr" / "bin"


def test_prometheus_runs_every_query_and_detects_a_node_failure(shell: Shell, binaries: Path) -> None:
    start_in(shell, 1, "--init watched")
    address, job = free_address(), {"targets": [shell.localize("127.0.0.1:7400")]}
    settings = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ROOT / "deploy" / "prometheus-rules.yaml")],
        "scrape_configs": [{"job_name": "covey", "static_configs": [job]}],
    }
    shell.write("prometheus.yml", json.dumps(settings))
    options = f"--config.file prometheus.yml --storage.tsdb.path series --web.listen-address {address}"
    shell.run(f"{binaries}/prometheus {options} &")

    def query(expression: str) -> str:
        expression = expression.replace("$instance", ".*").replace("$__rate_interval", "1m")
        parameter = shlex.quote(f"query={expression}")
        return f"curl -s --noproxy '*' {address}/api/v1/query --data-urlencode {parameter} || true"

    shell.wait_for(query("rate(covey_raft_beats_total[5m])"), '"value"')
    panels = json.loads((ROOT / "deploy" / "grafana-dashboard.json").read_text())["panels"]
    expressions = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    responses = [json.loads(shell.run(query(expression))) for expression in expressions]
    assert [response for response in responses if response["status"] != "success"] == []
    assert sum(bool(response["data"]["result"]) for response in responses) >= len(responses) / 3
    assert '"value"' not in shell.run(query('ALERTS{alertstate="firing"}'))
    shell.kill(0)
    shell.wait_for(query("ALERTS"), "CoveyNodeDown")
    groups = json.loads(shell.run(f"curl -s --noproxy '*' {address}/api/v1/rules"))["data"]["groups"]
    assert [rule for group in groups for rule in group["rules"] if rule["health"] == "err"] == []


def test_alertmanager_receives_alerts(shell: Shell, binaries: Path) -> None:
    address = free_address()
    (shell.directory / "usr").symlink_to(binaries.parent)
    shell.write("manager.yml", "{route: {receiver: nobody}, receivers: [{name: nobody}]}")
    options = f"--config.file manager.yml --storage.path alerts --web.listen-address {address}"
    shell.run(f"{binaries}/prometheus-alertmanager {options} --cluster.listen-address= &")
    shell.write("receivers.yaml", f"manager: {{url: 'http://{address}/api/v2/alerts', format: alertmanager}}")
    start_in(shell, 1, "--init watched --alert-receivers receivers.yaml")
    shell.write("rule.yaml", RULE)
    shell.run("covey apply -f rule.yaml")
    listing = f"curl -s --noproxy '*' {address}/api/v2/alerts"
    shell.wait_for(f"covey model show none@1; {listing} || true", '"alertname":"failing"')
