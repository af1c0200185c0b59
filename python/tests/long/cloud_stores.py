"""Sources, tables, exports and backups in all three clouds, from one node. `make cloud-test` runs this file.

Every process has explicit credentials and a loopback endpoint for each cloud that it uses.
"""

from __future__ import annotations

import base64
import json
import os
import random
import shutil
import uuid
from collections.abc import Iterator
from contextlib import ExitStack, closing
from dataclasses import dataclass
from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from support.clouds.proxy import Proxy
from support.clouds.stores import ACCOUNT_KEY, S3, WRONG, Azure, Google, Store, sas_token
from support.lake_tables import python
from support.lakehouse.view import View, as_stored, converge
from support.lakehouse.worker import Remote, Row, Worker
from support.launcher import connect_in, start_in
from support.manual import Shell
from support.part_files import read_parts
from support.scenarios.backups import RARELY, finished, list_backups
from support.scenarios.iceberg_rows import payments

import covey

CLOUDS = ("s3", "gs", "abfss")


@dataclass
class Lake:
    """A node with a connection for each store."""

    shell: Shell
    stores: dict[str, Store]
    worker: Worker
    # The endpoint in the node's environment, which rejects every request.
    ambient: Proxy

    def table(self, kind: str, name: str) -> Remote:
        if kind == "delta":
            return self.worker.create("delta_table.DeltaTable", str(self.shell.directory / name), ["shop"])
        return self.worker.create("iceberg_table.IcebergTable", str(self.shell.directory), f"shop.{name}")


def connections(stores: dict[str, Store]) -> dict[str, list[dict[str, str]]]:
    entries = {}
    for name, store in stores.items():
        entries[name] = [store.entry | {"address": f"{store.url}/team"}]
        entries[f"{name}-revoked"] = [
            store.entry | {"address": f"{store.url}/team/revoked", store.secret: WRONG}
        ]
    azure, minio = stores["abfss"], {"endpoint": stores["s3"].proxy.url}
    signed = {"endpoint": azure.entry["endpoint"], "sas_token": sas_token("rl")}
    entries["other"] = [
        signed | {"address": f"{azure.url}/signed"},
        signed
        | {"address": f"{azure.url}/forged", "sas_token": sas_token("rl").replace("sig=", f"sig={WRONG}")},
        minio | {"address": "s3://public", "identity": "anonymous"},
        minio | {"address": "s3://lake/node", "identity": "node"},
    ]
    return entries


@pytest.fixture(scope="module")
def lake(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Lake]:
    assert shutil.which("azurite-blob"), "run `make cloud-test`, which installs Azurite and MinIO"
    with Shell(tmp_path_factory.mktemp("clouds")) as shell, ExitStack() as stack:
        foreign = ("AWS_", "AZURE_", "GOOGLE_", "MINIO_", "MC_")
        shell.environment = {
            name: it for name, it in shell.environment.items() if not name.startswith(foreign)
        }
        (shell.directory / "bin").mkdir()
        (shell.directory / "bin/covey").symlink_to(covey.node.find_binary())
        shell.environment["PATH"] = f"{shell.directory / 'bin'}{os.pathsep}{shell.environment['PATH']}"
        minio = S3(shell)
        stores = {"s3": minio, "gs": Google(minio), "abfss": Azure(shell)}
        ambient = stack.enter_context(closing(Proxy(minio.address, "unknown")))
        for store in stores.values():
            stack.callback(store.proxy.close)
            shell.environment |= {
                name: it.replace(store.proxy.url, ambient.url) for name, it in store.environment.items()
            }
        shell.write("connections.yaml", json.dumps(connections(stores)))
        allowed = " ".join(
            f"--allow-source {it.url} --allow-export {it.url}/team/sets --allow-backup {it.url}/team/backups"
            for it in stores.values()
        )
        allowed += " --allow-source s3://public --allow-source s3://unbound"
        start_in(shell, 1, f"--init clouds --init-groups 1 --connections connections.yaml {allowed}")
        for store in stores.values():
            shell.environment |= store.environment
        yield Lake(shell, stores, stack.enter_context(closing(Worker(python()))), ambient)


@pytest.fixture(params=CLOUDS)
def store(lake: Lake, request: pytest.FixtureRequest) -> Store:
    return lake.stores[request.param]


@pytest.fixture
def view(lake: Lake) -> Iterator[View]:
    view = View(lake.shell, f"v{uuid.uuid4().hex[:8]}")
    yield view
    lake.shell.run(f"covey source remove {view.name}; true")
    assert lake.ambient.served == []
    log = lake.shell.run("cat node-2.log")
    assert not [
        secret for secret in (WRONG, ACCOUNT_KEY, "covey-test-secret", "covey-test-token") if secret in log
    ]


def assert_rows(view: View, rows: list[Row]) -> None:
    assert converge(view.rows, as_stored(rows)) == as_stored(rows), view.shell.run("covey source list")


def problem(view: View, expected: str) -> str:
    view.shell.wait_for("covey source list --output json", expected)
    return str(view.source())


def parquet(directory: Path, rows: list[Row]) -> Path:
    pq.write_table(pa.Table.from_pylist(rows), directory / "a b+c.parquet", row_group_size=100)
    return directory


def noise(seed: int, size: int) -> str:
    return base64.b64encode(random.Random(seed).randbytes(size)).decode()  # noqa: S311 (test data)


def publish(store: Store, table: Remote, prefix: str) -> str:
    """Uploads a table's files before the commits that name them."""
    root, staged = Path(table.location()), Path(f"{table.location()}-staged")
    shutil.copytree(root, staged, ignore=shutil.ignore_patterns("*.json"), dirs_exist_ok=True)
    store.upload(staged, prefix)
    return store.upload(root, prefix)


@pytest.mark.parametrize("kind", ["delta", "iceberg"])
def test_source_follows_a_table(lake: Lake, store: Store, view: View, kind: str) -> None:
    table = lake.table(kind, view.name)
    # The fifth Delta commit writes a checkpoint, after which the log is listed from an offset.
    for number in range(6):
        table.append(payments([number]))
    view.add_source(publish(store, table, f"team/{view.name}"))
    assert_rows(view, payments(range(6)))
    table.delete([1, 2])
    publish(store, table, f"team/{view.name}")
    assert_rows(view, payments([0, 3, 4, 5]))


@pytest.mark.parametrize("kind", ["plain", "delta", "iceberg"])
def test_only_the_needed_columns_are_fetched(
    lake: Lake, store: Store, view: View, kind: str, tmp_path: Path
) -> None:
    rows = [
        row | {"note": noise(n, 20_000), "tag": f"t{n}", "memo": noise(-n, 1_000)}
        for n, row in enumerate(payments(range(300)))
    ]
    if kind == "plain":
        directory = parquet(tmp_path, rows)
    else:
        table = lake.table(kind, view.name)
        for column in ("note", "tag", "memo"):
            table.add_column(column, "string")
        table.append(rows)
        directory = Path(table.location())
    if kind == "iceberg":
        # The view lacks this column, which is stored between two large ones.
        table.delete_equal([{"tag": "t7"}])
        del rows[7]
    size = sum(path.stat().st_size for path in directory.rglob("*.parquet"))
    address = store.upload(directory, f"team/{view.name}")
    store.proxy.take_parquet_bytes()

    pushed = View(lake.shell, f"{view.name}_pushed")
    pushed.push(address)
    assert_rows(pushed, rows)
    assert 0 < store.proxy.take_parquet_bytes() < size / 20
    view.add_source(address, mode="append" if kind == "plain" else "follow")
    assert_rows(view, rows)
    assert 0 < store.proxy.take_parquet_bytes() < size / 10


def test_nested_field_is_fetched_from_a_file_with_a_long_footer(
    lake: Lake, view: View, tmp_path: Path
) -> None:
    rows = payments(range(300), fee=0.5)
    details = [{"before": noise(n, 9_000), "cost": 0.5, "after": noise(-n, 9_000)} for n in range(300)]
    table = pa.Table.from_pylist(payments(range(300))).append_column("details", pa.array(details))
    pq.write_table(table.replace_schema_metadata({"padding": "x" * 70_000}), tmp_path / "a.parquet")
    store = lake.stores["s3"]
    store.proxy.take_parquet_bytes()
    view.add_source(
        store.upload(tmp_path, f"team/{view.name}"), mode="append", rename={"details.cost": "fee"}
    )
    assert_rows(view, rows)
    assert store.proxy.take_parquet_bytes() < (tmp_path / "a.parquet").stat().st_size / 20


def test_text_and_truncated_files_are_fetched_whole(lake: Lake, view: View, tmp_path: Path) -> None:
    rows = [row | {"note": noise(n, 20_000)} for n, row in enumerate(payments(range(200)))]
    (tmp_path / "rows.jsonl").write_text("\n".join(json.dumps(row, default=str) for row in rows))
    os.truncate(parquet(tmp_path, rows) / "a b+c.parquet", 1 << 20)
    address = lake.stores["s3"].upload(tmp_path, f"team/{view.name}")
    assert "cannot be read" in view.push(f"'{address}/a b+c.parquet'", code=1)
    view.push(f"{address}/rows.jsonl")
    assert_rows(view, rows)


def test_export_equals_the_training_set(lake: Lake, view: View, tmp_path: Path) -> None:
    # The part needs a multipart upload.
    spine = [
        {"card_id": noise(n, 150), "at": row["event_time"]} for n, row in enumerate(payments(range(60_000)))
    ]
    pq.write_table(pa.Table.from_pylist(spine), tmp_path / "spine.parquet")
    examples = f"--spine-file {tmp_path}/spine.parquet --timestamp at --part-rows 60000"
    lake.shell.run(f"covey dataset build set --service {view.name} {examples}")
    with connect_in(lake.shell) as client:
        for name, store in lake.stores.items():
            for _ in range(2):
                client.export_dataset("set", f"{store.url}/team/sets/one")
            store.download("team/sets/one", tmp_path / name)
            assert (tmp_path / name / "part-00000.parquet").stat().st_size > 8 << 20
            assert read_parts(tmp_path / name)["card_id"].to_pylist() == [row["card_id"] for row in spine]
            with pytest.raises(covey.InvalidError, match="contains other files"):
                client.export_dataset("set", f"{store.url}/team/sets")
            with pytest.raises(covey.PermissionDeniedError, match="--allow-export"):
                client.export_dataset("set", f"{store.url}/team/sets2")


def test_scheduled_backups_expire_and_restore(lake: Lake, store: Store, view: View, tmp_path: Path) -> None:
    shell, root = lake.shell, f"{store.url}/team/backups"
    view.push(str(parquet(tmp_path, payments(range(5)))))
    assert "--allow-backup" in shell.run(
        f"covey backup schedule set nightly {root}2 {RARELY} --plaintext 2>&1; true"
    )
    shell.run(f"covey backup schedule set nightly {root} {RARELY} --plaintext --keep 1")
    names = [finished(shell)["newest"]]
    for _ in range(2):
        shell.run("covey backup schedule run nightly")
        names.append(finished(shell)["newest"])
    shell.run("covey backup schedule remove nightly")
    assert list_backups(shell, root) == names[1:]
    shell.run(f"covey backup create {root} && covey restore {root} --data-dir {tmp_path}/n1")
    rejected = " ".join(
        f"{name}={lake.ambient.url}" for name, it in store.environment.items() if store.proxy.url in it
    )
    shell.run(f"{rejected} covey restore {root} --data-dir {tmp_path}/n2 --connections connections.yaml")
    with Shell(tmp_path) as restored:
        restored.environment = shell.environment | {"COVEY_ENDPOINT": restored.environment["COVEY_ENDPOINT"]}
        start_in(restored, 1)
        assert_rows(View(restored, view.name), payments(range(5)))


def test_node_identity_does_not_replace_a_connection(store: Store, view: View, tmp_path: Path) -> None:
    parquet(tmp_path, payments([1]))
    view.add_source(store.upload(tmp_path, "team/revoked"), mode="append")
    assert WRONG not in problem(view, "-revoked`")
    view.remove_source()
    view.add_source(store.upload(tmp_path, "teams"), mode="append")
    problem(view, "no connection has an entry")
    assert view.rows() == []


def test_table_metadata_does_not_lead_to_the_node_identity(lake: Lake, view: View) -> None:
    table = lake.table("iceberg", view.name)
    table.append(payments([1]))
    table.relabel_files({"file_path": "s3://unbound/a.parquet"})
    view.add_source(publish(lake.stores["abfss"], table, f"team/{view.name}"))
    problem(view, "no connection has an entry for `s3://unbound/a.parquet`")


def test_allowlist_distinguishes_clouds_and_accounts(view: View) -> None:
    for address in ("gs://lake/team", "abfss://lake@other.dfs.core.windows.net/team"):
        assert "--allow-source" in view.add_source(address, code=1)


@pytest.mark.parametrize(
    ("cloud", "prefix", "scheme"), [("abfss", "signed", "wasbs"), ("gs", "open", "s3"), ("s3", "node", "s3a")]
)
def test_other_kinds_of_credentials(
    lake: Lake, view: View, cloud: str, prefix: str, scheme: str, tmp_path: Path
) -> None:
    address = lake.stores[cloud].upload(parquet(tmp_path, payments(range(5))), prefix)
    view.add_source(address.replace(cloud, scheme, 1), mode="append")
    assert_rows(view, payments(range(5)))
    assert not any(login for path, login, _ in lake.stores["s3"].proxy.served if path.startswith("/public"))


def test_rejected_signature_is_not_revealed(lake: Lake, view: View) -> None:
    view.add_source(f"{lake.stores['abfss'].url}/forged", mode="append")
    assert WRONG not in problem(view, "connection `other`")


@pytest.mark.parametrize("profile", ["keys", "process", "sso"])
def test_cli_uses_an_aws_profile(lake: Lake, view: View, profile: str, tmp_path: Path) -> None:
    shell, store = lake.shell, lake.stores["s3"]
    key, secret = store.entry["access_key_id"], store.entry["secret_access_key"]
    issued = {
        "Version": 1,
        "AccessKeyId": key,
        "SecretAccessKey": secret,
        "Expiration": "2099-01-01T00:00:00+00:00",
    }
    # A stand-in for the AWS CLI.
    shell.write("bin/aws", f"#!/bin/sh\necho \"$@\" >> calls\necho '{json.dumps(issued)}'\n")
    shell.run("chmod +x bin/aws; : > calls")
    setting, calls = {
        "keys": ("", ""),
        "process": ("credential_process = aws 'a b'", "a b\n"),
        "sso": ("sso_session = acme", "configure export-credentials --format process --profile sso\n"),
    }[profile]
    shell.write(
        "config", f"[profile {profile}]\nregion = eu-west-1\nendpoint_url = {store.proxy.url}\n{setting}\n"
    )
    shell.write("credentials", f"[keys]\naws_access_key_id = {key}\naws_secret_access_key = {secret}\n")
    address = store.upload(parquet(tmp_path, payments(range(5))), f"team/{view.name}")
    # Even a client that ignored the profile would stay on loopback.
    settings = f"AWS_METADATA_ENDPOINT={lake.ambient.url}"
    settings += " AWS_CONFIG_FILE=config AWS_SHARED_CREDENTIALS_FILE=credentials"
    push = f"{settings} covey feature push {view.name} --file {address}"
    unset = "unset AWS_ACCESS_KEY_ID AWS_SECRET_ACCESS_KEY AWS_REGION AWS_ALLOW_HTTP;"
    assert "`typo` is not defined" in shell.run(
        f"{unset} AWS_ALLOW_HTTP=true COVEY_AWS_PROFILE=typo {push}", code=1
    )
    assert "set COVEY_AWS_PROFILE" in shell.run(
        f"{unset} AWS_ALLOW_HTTP=true AWS_PROFILE={profile} {push}", code=1
    )
    # Without the profile, it asked the stand-in for the machine's identity.
    assert lake.ambient.served.pop() == ("/latest/api/token", "", 0)
    shell.run(f"{unset} COVEY_AWS_PROFILE={profile} {push}")
    assert_rows(view, payments(range(5)))
    assert shell.run("cat calls") == calls
