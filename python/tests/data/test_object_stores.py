"""Directory markers, transcoded objects and hierarchical namespaces, on stubs of their stores."""

from __future__ import annotations

import gzip
import io
from collections.abc import Iterator
from contextlib import closing

import pandas as pd
import pytest
from support.clouds.stubs import GoogleHandler, HierarchicalAzureHandler, Stub
from support.file_inputs import DAY, HEADER, View, started
from support.scenarios.backups import list_backups, wait_for_next_second
from support.topics.cluster import Covey

FOREIGN = ("AWS_", "AZURE_", "GOOGLE_")


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Covey]:
    with started(tmp_path_factory.mktemp("stores")) as node:
        inherited = node.shell.environment.items()
        node.shell.environment = {name: it for name, it in inherited if not name.startswith(FOREIGN)}
        yield node


@pytest.fixture
def google(node: Covey) -> Iterator[Stub]:
    """Serves `gs://lake`, and `s3://lake` as Google's S3 interface does."""
    with closing(Stub(GoogleHandler)) as stub:
        node.shell.environment |= {
            "GOOGLE_BASE_URL": stub.url,
            "GOOGLE_BEARER_TOKEN": "test",
            "GOOGLE_ALLOW_HTTP": "true",
            "AWS_ENDPOINT_URL": stub.url,
            "AWS_ACCESS_KEY_ID": "test",
            "AWS_SECRET_ACCESS_KEY": "test",
            "AWS_ALLOW_HTTP": "true",
        }
        yield stub


@pytest.fixture
def azure(node: Covey) -> Iterator[Stub]:
    with closing(Stub(HierarchicalAzureHandler)) as stub:
        node.shell.environment |= {
            "AZURE_STORAGE_ENDPOINT": stub.url,
            "AZURE_STORAGE_ACCOUNT_KEY": "dGVzdA==",
            "AZURE_ALLOW_HTTP": "true",
        }
        yield stub


def payments(kind: str, amounts: list[float]) -> bytes:
    rows = [["c1", number, DAY, amount] for number, amount in enumerate(amounts)]
    frame, file = pd.DataFrame(rows, columns=[*HEADER, "amount"]), io.BytesIO()
    if kind == "jsonl":
        frame.to_json(file, orient="records", lines=True)
    else:
        getattr(frame, f"to_{kind}")(file, index=False)
    return file.getvalue()


@pytest.mark.parametrize("address", ["gs://lake/in", "gs://lake/in/day1.{}", "s3://lake/in"])
@pytest.mark.parametrize("kind", ["csv", "jsonl", "parquet"])
def test_an_object_that_the_store_decompresses_is_read_whole(
    node: Covey, google: Stub, kind: str, address: str
) -> None:
    view, amounts = View(node, amount="float64"), [number + 0.5 for number in range(50)]
    google.objects[f"in/day1.{kind}"] = gzip.compress(payments(kind, amounts))
    google.encoded.add(f"in/day1.{kind}")
    assert view.push(address.format(kind)).accepted == 50
    assert view.values() == amounts


@pytest.mark.parametrize(
    "empty",
    [
        ["day1.parquet/", "day1.parquet/_SUCCESS"],
        ["day2.parquet/"],
        ["day2.csv/", "day2.csv/_temporary/"],
        ["day1.parquet/part-0.parquet/"],
        ["day2.csv"],
    ],
)
def test_a_directory_marker_with_a_data_extension_adds_no_rows(
    node: Covey, google: Stub, empty: list[str]
) -> None:
    view = View(node, amount="float64")
    google.objects["in/day1.parquet/part-0.parquet"] = payments("parquet", [1.5, 2.5])
    google.objects |= {f"in/{key}": b"" for key in empty}
    assert view.push("s3://lake/in").accepted == 2
    assert view.values() == [1.5, 2.5]


def test_backups_leave_no_directories_in_a_hierarchical_namespace(node: Covey, azure: Stub) -> None:
    shell, root = node.shell, "abfss://lake@acme.dfs.core.windows.net/backups"

    def directories() -> set[str]:
        return {it.split("/")[1] for it in azure.directories if "/" in it} - {"files"}

    shell.run(f"covey backup create {root}")
    (first,) = list_backups(shell, root)
    assert directories() == {first}

    wait_for_next_second(shell, first)
    shell.run(f"covey backup create {root}")
    second = list_backups(shell, root)[1]
    # An earlier release left the first two. The others are not Covey's.
    names = [
        "2025-01-01T00-00-00Z_hourly",
        "2025-01-01T00-00-00Z.unfinished",
        "notes",
        "2025-01-02T00-00-00Z",
    ]
    azure.directories |= {f"backups/{name}" for name in names}
    azure.objects["backups/2025-01-02T00-00-00Z/readme"] = b"kept"
    shell.run(f"covey backup remove {root}/{first}")
    assert directories() == {second, "notes", "2025-01-02T00-00-00Z"}
    shell.run(f"covey backup verify {root}/{second}")
