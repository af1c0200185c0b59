"""Debian's Prometheus takes the rules and dashboard of `deploy/`, and its Alertmanager Covey's alerts."""

from __future__ import annotations

import json
import shlex
import shutil
import subprocess
from pathlib import Path

import pytest
from manual import ROOT, Reader, free_address

RULE = """
kind: AlertRule
name: failing
watch: errors
of: covey.v1.Registry/*
above: 0.5
send_to: [manager]
"""


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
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


def test_prometheus_runs_every_query_and_detects_a_node_failure(reader: Reader, programs: Path) -> None:
    reader.type("covey start --api-listen 127.0.0.1:7400 --peer-listen 127.0.0.1:7401 --init watched &")
    address, job = free_address(), {"targets": [reader.here("127.0.0.1:7400")]}
    settings = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(ROOT / "deploy" / "prometheus-rules.yaml")],
        "scrape_configs": [{"job_name": "covey", "static_configs": [job]}],
    }
    reader.write("prometheus.yml", json.dumps(settings))
    options = f"--config.file prometheus.yml --storage.tsdb.path series --web.listen-address {address}"
    reader.type(f"{programs}/prometheus {options} &")

    def query(expression: str) -> str:
        expression = expression.replace("$instance", ".*").replace("$__rate_interval", "1m")
        parameter = shlex.quote(f"query={expression}")
        return f"curl -s --noproxy '*' {address}/api/v1/query --data-urlencode {parameter} || true"

    reader.until(query("rate(covey_raft_beats_total[5m])"), '"value"')
    panels = json.loads((ROOT / "deploy" / "grafana-dashboard.json").read_text())["panels"]
    expressions = [target["expr"] for panel in panels for target in panel.get("targets", [])]
    responses = [json.loads(reader.type(query(expression))) for expression in expressions]
    assert [response for response in responses if response["status"] != "success"] == []
    assert sum(bool(response["data"]["result"]) for response in responses) >= len(responses) / 3
    assert '"value"' not in reader.type(query('ALERTS{alertstate="firing"}'))
    reader.kill(0)
    reader.until(query("ALERTS"), "CoveyNodeDown")
    groups = json.loads(reader.type(f"curl -s --noproxy '*' {address}/api/v1/rules"))["data"]["groups"]
    assert [rule for group in groups for rule in group["rules"] if rule["health"] == "err"] == []


def test_alertmanager_takes_an_alert_of_covey(reader: Reader, programs: Path) -> None:
    address = free_address()
    (reader.folder / "usr").symlink_to(programs.parent)
    reader.write("manager.yml", "{route: {receiver: nobody}, receivers: [{name: nobody}]}")
    options = f"--config.file manager.yml --storage.path alerts --web.listen-address {address}"
    reader.type(f"{programs}/prometheus-alertmanager {options} --cluster.listen-address= &")
    reader.write(
        "receivers.yaml", f"manager: {{url: 'http://{address}/api/v2/alerts', format: alertmanager}}"
    )
    ports = "--api-listen 127.0.0.1:7400 --peer-listen 127.0.0.1:7401"
    reader.type(f"covey start {ports} --init watched --alert-receivers receivers.yaml &")
    reader.write("rule.yaml", RULE)
    reader.type("covey apply -f rule.yaml")
    listing = f"curl -s --noproxy '*' {address}/api/v2/alerts"
    reader.until(f"covey model show none@1; {listing} || true", '"alertname":"failing"')
