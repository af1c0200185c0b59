"""The short form of `make soak`."""

import json

from soak.__main__ import main


def test_ingestion_serving_and_all_maintenance_run_at_once_on_three_regions(tmp_path):
    code = main(["--minutes=2", f"--output={tmp_path}"])

    assert json.loads((tmp_path / "result.json").read_text())["failures"] == []
    assert code == 0
