"""Tests that every task prints a message and sets an exit code, never a traceback, while no node is reachable.

Each task is run as a new user would try it: with ``--help``, with a misspelled option and without arguments.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial

import pytest

from fabfile import ns
from tests.support.forked import ProcessResult, pvefleet

Command = Callable[..., ProcessResult]

HOSTS = """\
[clusters.one.nodes.pve01]
address = "127.0.0.1:1"
[clusters.one.nodes.pve02]
address = "127.0.0.1:2"
"""

WITHOUT_ARGUMENTS = {
    0: "alert-rules emergency runbook.lint",
    1: """
        cluster.acme-plugin cluster.acme-register cluster.create cluster.discover cluster.qdevice-setup
        completion explain node.power node.restore parse
        guest.console guest.reboot guest.restore guest.resume guest.shutdown guest.stop guest.unlock
        ha.add ha.add-group ha.add-rule ha.disable ha.enable ha.maintenance ha.migrate ha.recover ha.relocate
        ha.remove ha.remove-group ha.remove-rule ha.set ha.set-group ha.set-rule
        replication.apply replication.create replication.delete replication.disable replication.enable
        replication.explain-schedule replication.run replication.schedule replication.update
        run.pause runbook.print runbook.rehearse runbook.run runbook.show
        snapshot.apply snapshot.config snapshot.create snapshot.delete snapshot.prune snapshot.rollback snapshot.unlock
    """,
    2: """
        cluster.acme-order cluster.add-link cluster.cert-delete cluster.cert-set cluster.change-link cluster.exec
        cluster.expected cluster.join cluster.refresh-node cluster.remove cluster.remove-link cluster.reset
        cluster.test-link cluster.wizard
        guest.failback guest.failover guest.migrate guest.salvage guest.start guest.switchover
        ha.what-if ha.wizard node.drain node.evidence node.prepare node.reboot node.shutdown node.ssh node.undrain
        node.repair-db node.update node.why
    """,
    3: """
        ha.arm ha.disarm cluster.qdevice-remove cluster.renew-certs cluster.restart-corosync cluster.set-totem
        cluster.shutdown cluster.start node.install node.uninstall
    """,
    11: """
        cluster.acme-status cluster.backup cluster.certs cluster.check cluster.compare cluster.corosync cluster.links
        cluster.logs cluster.nodes cluster.preflight cluster.qdevice-status cluster.status cluster.trust
        cluster.list node.check-boot node.record node.test-alert guest.list ha.groups ha.rules ha.status
        guest.backups replication.list replication.log replication.status
        run.clean run.list run.report run.resume run.show run.undo runbook.drill runbook.list
        snapshot.list snapshot.orphans node.check-db
    """,
}
"""The tasks by the exit code that they return without arguments. Invoke returns 1 if an argument is missing."""
EXIT_CODES = {task: code for code, tasks in WITHOUT_ARGUMENTS.items() for task in tasks.split()}


@pytest.fixture(scope="module")
def command(tmp_path_factory: pytest.TempPathFactory) -> Command:
    directory = tmp_path_factory.mktemp("home")
    (directory / "hosts.toml").write_text(HOSTS)
    paths = {"HOME": directory, "PVEFLEET_HOSTS": directory / "hosts.toml", "PVEFLEET_STATE": directory / "state"}
    return partial(pvefleet, **{name: str(path) for name, path in paths.items()})


def first_line(result: ProcessResult) -> str:
    """Return the first line of output, after checking that it has several words and that there is no traceback."""
    assert "Traceback" not in result.out + result.err
    line = (result.out or result.err).partition("\n")[0]
    assert len(line.split()) > 1, line
    return line


def test_table_of_expected_exit_codes_covers_every_task() -> None:
    assert sorted(EXIT_CODES) == sorted(ns.task_names)


@pytest.mark.slow
@pytest.mark.parametrize("task", sorted(ns.task_names))
def test_task_handles_help_a_misspelled_option_no_arguments_and_a_closed_pipe(command: Command, task: str) -> None:
    for columns in (80, 200):
        with_help = command(task, "--help", columns=columns)
        assert (with_help.exit, with_help.err) == (0, "")
        assert first_line(with_help).startswith(f"Usage: pvefleet {task} ")
        assert [line for line in with_help.out.splitlines() if len(line) > 80] == []

    misspelt = command(task, "--jsn")
    assert (misspelt.exit, misspelt.err) == (1, f"error: {task} has no option --jsn\n  hint: did you mean --json?\n")

    without_arguments = command(task, columns=200)
    assert (without_arguments.exit, first_line(without_arguments) != "") == (EXIT_CODES[task], True)

    with_closed_pipe = command(task, head=True)
    assert (with_closed_pipe.exit, first_line(with_closed_pipe) != "") == (EXIT_CODES[task], True)
