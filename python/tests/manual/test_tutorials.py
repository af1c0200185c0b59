"""The tutorials work in an empty directory, with only the installed package."""

from support.guide_pages import CLUSTER_TUTORIAL, PYTHON_TUTORIAL, run_session
from support.manual import ROOT, commands


def test_the_examples_are_copied_once_and_edits_are_kept(shell):
    (copy,) = commands("docs/getting-started/installation.md#example-data")
    shell.run(copy)
    for name in ("quickstart/payments.csv", "fraud/run.py", "forecasting/data/NOTICE.md"):
        assert (shell.directory / "examples" / name).read_bytes() == (ROOT / "examples" / name).read_bytes()
    shell.write("examples/fraud/run.py", "edited")
    assert shell.run(copy).startswith("copied 0 files")
    assert (shell.directory / "examples/fraud/run.py").read_text() == "edited"
    assert "`elsewhere` is not supported" in shell.run(f"{copy} elsewhere", code=1)


def test_the_python_tutorial_ends_with_a_better_model_of_all_payments(shell):
    output = dict(run_session(shell, PYTHON_TUTORIAL))
    _, *payments = (ROOT / "examples/quickstart/payments.csv").read_text().splitlines()
    late = [it for it in payments if it.split(",")[1] >= "2026-01-22"]
    assert f"{len(late)} rows read, 0 rejected" in output["python follow.py"]
    assert f"{len(payments)} payments; serving version 1" in output["python team.py"]
    assert "serving version 2" in output["python retrain.py"]
    assert not any("Warning" in it for it in output.values())


def test_the_cluster_tutorial_predicts_the_same_after_a_failure_and_a_restore(shell):
    outputs = [
        it for command, it in run_session(shell, CLUSTER_TUTORIAL) if command.startswith("covey predict")
    ]
    scores = [float(line.split()[0]) for it in outputs for line in it.splitlines() if "card-7" in line]
    assert scores == [scores[0]] * 3
    assert scores[0] > 0.5
