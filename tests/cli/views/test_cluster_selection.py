"""The advice of a command for another cluster than the default one selects that cluster."""

from __future__ import annotations

import pytest

from pvefleet.cli.views.cluster_selection import selected_cluster, with_cluster_selection
from pvefleet.core.errors import ExitCode
from pvefleet.core.task_call import TaskCall
from tests.advice.memory_backend import MemoryBackend
from tests.support.in_memory.world import World


@pytest.mark.parametrize(
    ("command", "selects"),
    [
        ("fab guest.start 100", True),
        ("fab run.resume 20261121-032104-0001", True),
        ("fab node.reboot dr1", False),
        ("fab -H @prod cluster.status", False),
        ("fab guest.list --offline file", False),
        ("fab explain NOD-E-0001", False),
        ("qm start 100", False),
    ],
)
def test_selection_is_added_only_where_the_command_would_use_the_default_cluster(command, selects):
    advised = TaskCall(command.removeprefix("fab ")) if command.startswith("fab ") else command

    with selected_cluster("dr"):
        assert with_cluster_selection(advised) == (command.replace("fab ", "fab -H @dr ") if selects else command)


@pytest.fixture
def backend(tmp_path):
    backend = MemoryBackend(tmp_path, World(3))
    other = World(names=("dr1", "dr2", "dr3"), name="dr")
    other.vm(100, "dr2", "memory: 128\nlock: backup\n")
    backend.add_cluster(other)
    return backend


@pytest.mark.slow
@pytest.mark.parametrize("selection", ["-H @dr", "-H dr2"])
def test_last_line_of_a_piped_report_acts_on_the_same_cluster(backend, selection):
    _, lines = backend.screen(f"pvefleet {selection} guest.list")
    finding = backend.pvefleet([*selection.split(), "guest.list"]).document["findings"][0]

    assert lines[-1] == "next: fab -H @dr guest.unlock 100"
    assert finding["commands"][0] == finding["advice"][0]["command"] == "fab -H @dr guest.unlock 100"
    assert "fab guest." not in finding["fix"] + "".join(lines)
    exit_code, plan = backend.screen(f"{lines[-1].removeprefix('next: ')} --plan")
    assert exit_code == ExitCode.OK
    assert plan[0].startswith("Plan for dr: ")


@pytest.mark.slow
def test_commands_of_a_page_act_on_the_same_cluster(backend):
    assert "fab -H @dr guest.unlock 100" in "".join(backend.screen("pvefleet -H @dr cluster.status --html")[1])


@pytest.mark.slow
def test_cluster_selection_agrees_only_with_node_arguments_of_that_cluster(backend):
    assert backend.screen("pvefleet -H @dr cluster.restart-corosync dr2 --plan")[1][0].startswith(
        "Plan for dr: restart corosync on dr2,"
    )
    assert backend.screen("pvefleet -H @dr cluster.restart-corosync pve02 --plan")[0] == ExitCode.USAGE
