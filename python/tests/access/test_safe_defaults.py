"""Clear-text warnings, authenticated backups, private directories and escaped terminal output."""

from __future__ import annotations

import json
import os
import stat
from collections.abc import Iterator

import pyarrow as pa
import pytest
from support.lake_tables import VIEW
from support.launcher import start_in
from support.manual import Shell

from covey import errors
from covey.frame import Frame

KEY = "--backup-key-file backup.key"
HOSTILE = "\x1b[31m\r\n\x7f\x9b\u202e."
ESCAPED = r"\u001b[31m\r\n\u007f\u009b\u202e."


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Shell]:
    """A shell without a umask, and an encrypted node that has one row and an encrypted backup in `vault`."""
    shell = Shell(tmp_path_factory.mktemp("safe"))
    umask = os.umask(0)
    try:
        shell.run("openssl rand -hex 32 > backup.key && openssl rand -hex 32 > disk.key")
        allowed = shell.directory / "scheduled"
        start_in(shell, 1, f"--init cards --init-groups 1 --key-file disk.key --allow-backup {allowed}")
        shell.write("all.yaml", VIEW)
        row = {"card_id": "c1", "event_time": "2026-01-01T00:00:00Z", "amount": 5, "shop": HOSTILE}
        shell.write("rows.jsonl", json.dumps(row))
        shell.run("covey apply -f all.yaml && covey feature push payments --file rows.jsonl")
        assert "clear text" not in shell.run(f"covey backup create vault {KEY} 2>&1")
        yield shell
    finally:
        os.umask(umask)
        shell.stop()


def warning(shell: Shell, command: str) -> str:
    """The clear-text warning on the standard error of a successful command, if any."""
    lines = shell.run(f"{command} 2>&1 >/dev/null").splitlines()
    return "".join(line for line in lines if "clear text" in line)


def test_clear_text_copies_are_announced_with_the_flag_that_encrypts_them(node: Shell) -> None:
    assert "--backup-key-file" in warning(node, "covey backup create clear")
    schedule = f"covey backup schedule set nightly {node.directory}/scheduled --cron '0 3 1 1 *' --plaintext"
    assert "omit --plaintext" in warning(node, schedule)
    node.run("covey backup schedule remove nightly")
    assert "--key-file" in warning(node, f"covey restore vault {KEY} --data-dir decrypted")
    assert not warning(node, f"covey restore vault {KEY} --data-dir encrypted --key-file disk.key")
    assert "--key-file" in warning(node, "covey node add")
    assert "not authenticated" in node.run(f"covey backup verify clear {KEY} 2>&1")
    node.run("covey mirror follow --data-dir mirror &")
    node.wait_for("cat node-1.log", "the mirror will be stored in clear text; pass --key-file")
    node.kill(1)


def test_nothing_is_erased_without_the_key_of_the_backups_to_replace(node: Shell) -> None:
    erase = "covey feature erase --entity card_id=c1 --replace-backups vault"
    assert "nothing was erased" in node.run(erase, code=2)
    assert node.json("covey sql 'select card_id from history.payments'") == [{"card_id": "c1"}]


def test_manifest_is_checked_if_the_key_is_given(node: Shell) -> None:
    assert node.json(f"covey backup list vault {KEY}")[0]["manifest"] == "authenticated"
    assert node.json("covey backup list vault")[0]["manifest"] == "unchecked"
    assert "not authenticated" not in node.run(f"covey backup verify vault {KEY} 2>&1")


@pytest.mark.parametrize(
    ("name", "changes"),
    [
        ("edited", {"cut_micros": 1}),
        ("stripped", {"mac": None}),
        ("downgraded", {"mac": None, "cluster_version": 2}),
        ("keyless", {"mac": None, "key": None}),
        ("redated", {"begun_at": "2099-01-01T00:00:00Z"}),
    ],
)
def test_changed_manifest_is_rejected(node: Shell, name: str, changes: dict[str, object]) -> None:
    node.run(f"cp -r vault {name}")
    (path,) = (node.directory / name).glob("*/backup.json")
    path.write_text(json.dumps(json.loads(path.read_text()) | changes))
    for command in (f"backup verify {name}", f"backup list {name}", f"restore {name} --data-dir never"):
        assert "failed authentication" in node.run(f"covey {command} {KEY}", code=1)
    assert not (node.directory / "never").exists()


def test_renamed_backup_is_authentic_and_keeps_its_place(node: Shell) -> None:
    node.run("cp -r vault renamed")
    (path,) = (node.directory / "renamed").glob("*/backup.json")
    path.parent.rename(path.parent.with_name("before-upgrade"))
    node.wait_for(f"covey backup create renamed {KEY} >/dev/null 2>&1 && echo written || true", "written")
    older, newer = node.json(f"covey backup list renamed {KEY}")
    assert (older["backup"], older["manifest"]) == ("before-upgrade", "authenticated")
    assert newer["manifest"] == "authenticated"
    node.run(f"covey restore renamed/before-upgrade {KEY} --data-dir earlier --key-file disk.key")


def test_swapped_files_are_detected(node: Shell) -> None:
    node.run("cp -r vault swapped")
    one, other, *_ = (node.directory / "swapped").glob("files-*/*/*")
    content = one.read_bytes()
    one.write_bytes(other.read_bytes())
    other.write_bytes(content)
    assert "is corrupt" in node.run(f"covey backup verify swapped {KEY}", code=1)


def test_new_directories_are_private_and_an_existing_one_is_reported(node: Shell) -> None:
    for name in ("n1", "n1/raft", "n1/state", "n1/artifacts", "vault"):
        assert stat.S_IMODE((node.directory / name).stat().st_mode) == 0o700, name
    assert stat.S_IMODE((node.directory / "n1/keyring.json").stat().st_mode) == 0o600
    assert "other users" not in node.run("cat node-0.log")
    node.run("mkdir -m 755 n2")
    start_in(node, 2, "--init shared --init-groups 1")
    assert "other users can access the data directory" in node.run("cat node-*.log")
    assert stat.S_IMODE((node.directory / "n2").stat().st_mode) == 0o755


def test_control_characters_are_escaped_and_json_is_lossless(node: Shell) -> None:
    query = "covey sql 'select shop from payments'"
    assert node.run(query).splitlines()[1:] == [ESCAPED]
    printed = node.run(f"{query} --output json")
    assert ESCAPED in printed
    assert json.loads(printed) == [{"shop": HOSTILE}]
    assert r"\u001b[31m" in node.run(r"covey backup verify $'\e[31m'", code=1)


def test_python_escapes_printed_text_only() -> None:
    frame = Frame(pa.table({HOSTILE: [HOSTILE]}))
    assert repr(frame).splitlines()[:2] == [ESCAPED, ESCAPED]
    assert frame.to_pylist() == [{HOSTILE: HOSTILE}]
    error = errors.InvalidError("bad \x1b[2J", "retry")
    assert (str(error), error.reason) == ("bad \\u001b[2J\nnext: retry", "bad \x1b[2J")
    with pytest.warns(UserWarning, match=r"bad \\u001b"):
        errors.warn(error.reason)
