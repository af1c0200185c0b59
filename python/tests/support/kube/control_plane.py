"""Starts etcd, the API server, the controller manager, the scheduler and the pod runner in a sandbox."""

from __future__ import annotations

import secrets
import shutil
import sys
from pathlib import Path

import yaml

from .api import CERTIFICATE, PORT, TOKENS
from .sandbox import GATEWAY, Sandbox

# Leaves out the node lifecycle controller, because no kubelet sends heartbeats.
_CONTROLLERS = [
    "disruption",
    "endpointslice",
    "garbagecollector",
    "persistentvolume-binder",
    "pv-protection",
    "pvc-protection",
    "serviceaccount",
    "statefulset",
]
_STORAGE_CLASS = {
    "apiVersion": "storage.k8s.io/v1",
    "kind": "StorageClass",
    "metadata": {"name": "local", "annotations": {"storageclass.kubernetes.io/is-default-class": "true"}},
    "provisioner": "covey.test/runner",
    "allowVolumeExpansion": True,
}
ZONES = ["zone-a", "zone-b", "zone-c"]


def start(sandbox: Sandbox) -> None:
    """Afterwards, `kubectl` and `helm` reach a cluster with one host per zone and a default storage class."""
    token = secrets.token_hex(16)
    sandbox.write(TOKENS, f"{token},admin,admin,system:masters\n")
    sandbox.environment["KUBECONFIG"] = str(sandbox.directory / "kubeconfig")
    sandbox.run(f"""
        openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=kubernetes -addext subjectAltName=IP:127.0.0.1 \
            -keyout api.key -out {CERTIFICATE}
        kubectl config set-cluster test --server https://127.0.0.1:{PORT}
        kubectl config set-cluster test --certificate-authority {CERTIFICATE}
        kubectl config set-credentials admin --token {token}
        kubectl config set-context test --cluster test --user admin
        kubectl config use-context test""")
    sandbox.start("etcd", "etcd --data-dir /run/etcd")
    sandbox.start(
        "kube-apiserver",
        f"kube-apiserver --etcd-servers http://127.0.0.1:2379 --bind-address 127.0.0.1 --secure-port {PORT}"
        f" --advertise-address {GATEWAY} --endpoint-reconciler-type none"
        " --service-cluster-ip-range 10.75.0.0/24"
        f" --tls-cert-file {CERTIFICATE} --tls-private-key-file api.key --token-auth-file {TOKENS}"
        " --authorization-mode RBAC --service-account-issuer https://kubernetes.default.svc"
        " --service-account-key-file api.key --service-account-signing-key-file api.key"
        " --disable-admission-plugins TaintNodesByCondition --feature-gates PodTopologyLabelsAdmission=true",
    )
    sandbox.wait_for("kubectl get --raw /readyz")
    options = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
    controllers = f"--controllers {','.join(_CONTROLLERS)} --flex-volume-plugin-dir /run/plugins"
    sandbox.start("kube-controller-manager", f"kube-controller-manager {options} {controllers}")
    sandbox.start("kube-scheduler", f"kube-scheduler {options}")
    sandbox.write("cluster.yaml", yaml.safe_dump_all([_STORAGE_CLASS, *map(_host, ZONES)]))
    sandbox.run("kubectl create --filename cluster.yaml")
    sandbox.start(
        "runner", f"env PYTHONPATH={Path(__file__).parents[2]} {sys.executable} -m support.kube.runner"
    )


def add_image(sandbox: Sandbox, image: str, binary: Path) -> None:
    """Makes `binary` the `covey` command of the containers with this image."""
    path = sandbox.directory / "images" / image
    path.parent.mkdir(parents=True, exist_ok=True)
    path.symlink_to(binary)


def missing_commands() -> list[str]:
    needed = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubectl", "helm", "ip"]
    return [name for name in needed if not shutil.which(name)]


def _host(zone: str) -> dict[str, object]:
    name = f"host-{zone}"
    labels = {"kubernetes.io/hostname": name, "topology.kubernetes.io/zone": zone}
    return {
        "apiVersion": "v1",
        "kind": "Node",
        "metadata": {"name": name, "labels": labels},
        "status": {"capacity": {"cpu": "64", "memory": "256Gi", "pods": "110"}},
    }
