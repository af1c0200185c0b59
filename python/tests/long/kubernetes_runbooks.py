"""Installs and upgrades the Helm chart, and follows the runbooks, on a real Kubernetes control plane.

`make kubernetes-test` runs this file. A failed test leaves the output of all commands, servers and pods in
`logs/` of its temporary directory.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime
from itertools import pairwise
from pathlib import Path

import pytest
from support.kube import control_plane
from support.kube.release import BACKUPS, Release, documented, runbooks
from support.kube.sandbox import Sandbox, wait_until
from support.manual import ROOT
from support.releases import unpack_binary

import covey

# The commit of each release with a chart, which is packaged in `helm/`.
RELEASED_CHARTS = {"0.2.0": "338050b", "0.3.0": "b8b6233", "0.4.0": "764dcd1"}
# Each test unpacks the blocks of its section, so that it fails if a block is added.
RUNBOOKS = runbooks()
UPGRADE = "helm upgrade covey deploy/helm --namespace ml --reuse-values"
BINARY = Path(covey.node.find_binary())


@pytest.fixture
def release(tmp_path: Path) -> Iterator[Release]:
    """A Kubernetes cluster with the current image, in which nothing is installed yet."""
    assert not control_plane.missing_commands(), "run `make kubernetes-test`, which installs these commands"
    sandbox = Sandbox(tmp_path)
    try:
        control_plane.start(sandbox)
        release = Release(sandbox)
        release.use_cli(BINARY)
        release.add_image(covey.__version__, BINARY)
        yield release
    finally:
        sandbox.close()


def install_with_backups(release: Release, options: str = "") -> None:
    """Afterwards, a scheduled backup has all acknowledged rows."""
    configure, schedule = RUNBOOKS["Backups"]
    release.start_object_store()
    release.install(options)
    release.remove_init()
    release.follow(configure)
    release.restart_all()
    release.follow(schedule)
    release.wait_for_backup(1)


def roll_under_load(release: Release, block: str) -> None:
    """Runs commands that restart every pod. Meanwhile, two pods stay ready and writes continue."""
    before, pushes = release.pod_ids(), []

    def is_finished() -> bool:
        states = [pod["status"].get("conditions", []) for pod in release.pods().values()]
        assert (
            sum(each["type"] == "Ready" and each["status"] == "True" for pod in states for each in pod) >= 2
        )
        # The Service lists a stopped pod for an instant, so a client may need a second attempt.
        pushes.append(release.try_push())
        assert any(pushes[-3:]) or len(pushes) < 3
        return rollout.done()

    with ThreadPoolExecutor() as pool:
        rollout = pool.submit(release.follow, block)
        wait_until(is_finished, "the rollout")
    rollout.result()
    after = [pod["metadata"] for pod in release.pods().values()]
    assert not before & release.pod_ids()
    created = sorted(datetime.fromisoformat(pod["creationTimestamp"]) for pod in after)
    assert all((later - earlier).total_seconds() >= 30 for earlier, later in pairwise(created))


def cluster_id(release: Release) -> str:
    return str(release.sandbox.json("covey status")["id"])


def test_every_runbook_and_released_chart_has_a_test() -> None:
    assert list(RUNBOOKS) == ["Backups", "Upgrade", "Larger volumes", "Lost volume", "Quorum loss", "Restore"]
    recorded = {path.name for path in (ROOT / "node/tests/compat/released").iterdir()}
    assert recorded - {"77fd508"} == set(RELEASED_CHARTS.values())


def test_the_chart_spreads_pods_and_keeps_a_quorum_through_restarts_and_evictions(release: Release) -> None:
    sandbox = release.sandbox
    release.install()
    assert sorted(node["zone"] for node in release.nodes().values()) == control_plane.ZONES
    roll_under_load(release, f"{documented('--set init=')}\n{documented('rollout status')}")
    release.assert_healthy()

    def evict(pod: str) -> str:
        eviction = {"apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod}}
        path = f"/api/v1/namespaces/ml/pods/{pod}/eviction?dryRun=All"
        return f"echo '{json.dumps(eviction)}' | kubectl create --raw '{path}' --filename -"

    sandbox.wait_for(evict("covey-0"))
    release.empty_volume("covey-2")
    sandbox.run("kubectl wait pdb/covey --namespace ml --for jsonpath={.status.disruptionsAllowed}=0")
    assert "disruption budget" in sandbox.run(evict("covey-0"), code=1)


def test_a_serving_pool_and_alert_receivers_are_added(release: Release) -> None:
    sandbox = release.sandbox
    release.install()
    hosts = "covey-serving-0.covey-serving-nodes.ml.svc", "covey-serving.ml.svc", "covey.ml.svc"
    sandbox.run(f"covey cert create-node covey-serving-0 --host {' --host '.join(hosts)}")
    sandbox.run(f"{documented('generic covey-tls')} --dry-run=client -o yaml | kubectl replace -f -")
    sandbox.write(
        "receivers.yaml", "oncall: {url: 'http://127.0.0.1:9093/api/v2/alerts', format: alertmanager}"
    )
    sandbox.run(documented("generic covey-alerts"))
    sandbox.run(documented("alertReceiversSecret"))
    release.restart_all()
    sandbox.run(f"{UPGRADE} --set serving.nodes=1")
    sandbox.run("kubectl rollout status statefulset/covey-serving --namespace ml")
    sandbox.wait_for("covey predict risk --raw --row a=0.3 --endpoint https://covey-serving.ml.svc:7400")
    sandbox.run(f"{UPGRADE} --set serving.nodes=0")
    sandbox.run("kubectl wait pvc/data-covey-serving-0 --namespace ml --for delete --timeout 2m")


@pytest.mark.parametrize("version", RELEASED_CHARTS)
def test_a_released_chart_is_upgraded_and_rolled_back(release: Release, version: str, tmp_path: Path) -> None:
    upgrade, roll_back, finalize = RUNBOOKS["Upgrade"]
    chart = str(Path(__file__).parents[1] / "support" / "helm" / f"covey-{version}.tgz")
    binary = unpack_binary(RELEASED_CHARTS[version], tmp_path)
    release.add_image(version, binary)
    release.use_cli(binary)
    release.install(chart=chart)
    release.remove_init(chart)
    release.restart_all()

    def assert_version(expected: str) -> None:
        release.assert_healthy()
        assert {node["version"] for node in release.nodes().values()} == {expected}

    roll_under_load(release, upgrade)
    assert_version(covey.__version__)
    roll_under_load(release, roll_back)
    assert_version(version)
    release.sandbox.run(UPGRADE)
    release.restart_all()
    release.use_cli(BINARY)
    before = release.sandbox.json("covey status")["version"]
    release.follow(finalize)
    assert release.sandbox.json("covey status")["version"] > before
    assert_version(covey.__version__)


def test_full_volumes_are_expanded_without_a_restart(release: Release) -> None:
    (expand,) = RUNBOOKS["Larger volumes"]
    sandbox = release.sandbox
    release.install("--set storage.size=512Mi")
    before = release.pods()
    for directory in map(release.directory, before):
        free = int(sandbox.run(f"df --output=avail --block-size=1 {directory}").split()[-1])
        sandbox.run(f"fallocate --length {free - (20 << 20)} {directory}/filler")
    wait_until(lambda: not release.try_push(), "a rejected push")
    assert "disk" in sandbox.attempt(release.push_command(range(100))).stderr
    assert "Forbidden" in sandbox.run(f"{UPGRADE} --set storage.size=200Gi", code=1)

    release.follow(expand)
    wait_until(release.try_push, "an accepted push")
    release.assert_healthy()
    for name, pod in release.pods().items():
        assert pod["metadata"]["uid"] == before[name]["metadata"]["uid"]
        assert pod["metadata"]["ownerReferences"] != before[name]["metadata"]["ownerReferences"]
        assert pod["status"]["containerStatuses"][0]["restartCount"] == 0
    sandbox.run(f"{UPGRADE} --set nodes=4")
    size = "jsonpath={.status.capacity.storage}=200Gi"
    sandbox.wait_for(f"kubectl wait pvc/data-covey-3 --namespace ml --for {size}")


@pytest.mark.parametrize("volume", ["failed", "emptied", "too-small"])
def test_a_pod_rejoins_with_another_volume(release: Release, volume: str) -> None:
    replace_volume, wait = RUNBOOKS["Lost volume"]
    release.install()
    release.remove_init()
    release.restart_all()
    if volume == "failed":
        release.fail_volume("covey-1")
    elif volume == "too-small":
        release.follow("\n".join(RUNBOOKS["Larger volumes"][0].splitlines()[-2:]))
    else:
        release.empty_volume("covey-1")
    wait_until(release.try_push, "a push to the other nodes")

    if volume != "emptied":
        release.follow(replace_volume)
    release.follow(wait)
    release.assert_healthy()
    assert [node["replicas"] for node in release.nodes().values()] == [9, 9, 9]
    release.sandbox.run("covey verify")
    claim = release.sandbox.json("kubectl get pvc data-covey-1 --namespace ml")
    assert claim["status"]["capacity"]["storage"] == ("200Gi" if volume == "too-small" else "100Gi")


@pytest.mark.parametrize("factor", [3, 1])
def test_groups_are_recovered_after_two_of_three_volumes_are_lost(release: Release, factor: int) -> None:
    review, recover, replace_volumes = RUNBOOKS["Quorum loss"]
    install_with_backups(release, f"--set replicationFactor={factor}")
    backed_up, identity = set(release.acknowledged), cluster_id(release)
    assert release.try_push()
    # The survivor may lag, and then loses what only the others had.
    release.sandbox.run("covey verify")
    lost = [release.nodes()[pod]["node"] for pod in ("covey-1", "covey-2")]
    release.fail_volume("covey-1")
    release.fail_volume("covey-2")
    release.sandbox.wait_for("test $(grep --count ' covey.ml.svc' /etc/hosts) = 1")

    report = release.follow(f"exec 2>&1\n{review}")
    assert all(node in report for node in lost)
    release.follow(recover)
    release.follow(replace_volumes)
    if factor == 1:
        stored = release.stored()
        assert backed_up < stored < release.acknowledged, "only the survivor's groups keep later writes"
        release.acknowledged = stored
    release.assert_healthy()
    assert cluster_id(release) == identity
    assert sum(node["replicas"] for node in release.nodes().values()) == 9 * factor


@pytest.mark.parametrize("target", ["first-node", "all-nodes"])
def test_a_cluster_is_restored_from_a_bucket(release: Release, target: str) -> None:
    verify, delete, onto_first_node, onto_all_nodes, finish = RUNBOOKS["Restore"]
    install_with_backups(release)
    backed_up, identity = set(release.acknowledged), cluster_id(release)
    assert release.try_push()

    release.follow(verify)
    release.follow(delete)
    release.follow(onto_first_node if target == "first-node" else onto_all_nodes)
    assert release.stored() == backed_up
    assert cluster_id(release) != identity
    release.acknowledged = backed_up
    release.assert_healthy()

    release.restart_all()
    assert "nothing is restored" in release.log("covey-0", "restore")
    release.assert_healthy()
    release.follow(finish)
    assert not any("initContainers" in pod["spec"] for pod in release.pods().values())
    release.assert_healthy()
    assert [node["replicas"] for node in release.nodes().values()] == [9, 9, 9]


def test_a_failed_restore_to_a_point_in_time_starts_over(release: Release) -> None:
    sandbox, delete = release.sandbox, RUNBOOKS["Restore"][1]
    install_with_backups(release)
    assert release.try_push()
    wanted, as_of = set(release.acknowledged), sandbox.run("date --utc +%FT%T.%6NZ").strip()
    assert release.try_push()
    sandbox.run("covey backup schedule run nightly")
    release.wait_for_backup(2)
    release.follow(delete)

    install = "helm install covey deploy/helm --namespace ml --values values.yaml"
    install += f" --set 'restore.from={BACKUPS},restore.extraArgs={{--as-of={as_of}}}'"
    assert "either init" in sandbox.run(f"{install} --set init=fraud", code=1)
    files = sandbox.run("mc ls store/backups/fraud | grep --only-matching 'files-.*/'").strip()
    sandbox.run(f"mc mv --recursive store/backups/fraud/{files} store/backups/moved/")
    sandbox.run(install)
    wait_until(lambda: "error" in release.log("covey-0", "restore"), "the restore to fail")
    assert release.pods()["covey-0"]["status"]["phase"] == "Pending"
    sandbox.run(f"mc mv --recursive store/backups/moved/ store/backups/fraud/{files}")
    sandbox.run(documented("rollout status"))
    sandbox.run("covey node wait n6")
    assert release.stored() == wanted
    release.acknowledged = wanted
    release.assert_healthy()
