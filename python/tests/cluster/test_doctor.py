"""The findings of `covey doctor` about a cluster that has lost a node."""

from support.launcher import start_cluster_in


def test_every_idle_group_that_lost_a_replica_is_named(shell):
    start_cluster_in(shell, 3, "--groups 4")
    shell.kill(2)
    shell.wait_for("covey doctor || true", "fewer replicas than desired: g0, g1, g2, g3, g4\n")
