"""Reports, plans and the firewall check do work in proportion to their input."""

from __future__ import annotations

import inspect
import io
from functools import cache, partial
from unittest.mock import patch

import pytest

from benchmarks.firewall_workload import WORKSTATION, firewall_check
from benchmarks.growth import COMMAND_LINES, COMPLETED
from benchmarks.growth_cluster import GrowthCluster, forget_cached_results, unchanged
from fabfile import ns
from pvefleet.cli.views.console import console
from pvefleet.cli.views.findings import print_findings
from pvefleet.core.findings.guests import STALE_GUEST_LOCK
from pvefleet.features.migration import plan as migration_plan
from pvefleet.model.guests import ownership
from tests.support.operation_count import count_operations, count_product_lines

_INDEPENDENT_OF_GUESTS = {"cluster.logs", "node.why", "node.restore"}
"""The two reports read journals, and the option of node.restore lists VMIDs instead of a selector."""


@pytest.fixture(scope="module")
def cluster_of(tmp_path_factory: pytest.TempPathFactory):
    return cache(lambda situation, guests: GrowthCluster(tmp_path_factory.mktemp("growth"), 3, guests, situation))


def test_growth_benchmark_covers_every_report_and_every_task_with_a_selector() -> None:
    measured = {line.split()[0] for lines in COMMAND_LINES.values() for line in lines}
    tasks = {name: ns[name] for name in ns.task_names}
    wanted = {
        name for name, task in tasks.items() if task.records or "guests" in inspect.signature(task.body).parameters
    }

    assert wanted - measured == _INDEPENDENT_OF_GUESTS


@pytest.mark.parametrize(
    ("situation", "line"), [(situation, line) for situation, lines in COMMAND_LINES.items() for line in lines]
)
def test_no_line_of_the_product_runs_more_often_than_the_guests_explain(cluster_of, situation, line: str) -> None:
    """Five times the guests run a linear line 5 times as often, and a quadratic line 25 times as often."""
    code, output = cluster_of(situation, 50).run(line)
    assert code in COMPLETED, output
    assert "Nothing to do" not in output

    counts = []
    for guests in (50, 250):
        forget_cached_results()
        counts.append(count_product_lines(partial(cluster_of(situation, guests).run, line)))
    few, many = counts

    growing = [place for place, count in few.items() if many[place] > max(12 * count, 100)]
    assert not growing, " ".join(f"{module}:{number}" for module, number in growing)


def test_a_restore_plan_compares_the_guest_lists_of_the_nodes_only_once(cluster_of) -> None:
    """The line count does not show the cost of comparing two dictionaries."""
    with patch.object(ownership, "_agreed_owners", wraps=ownership._agreed_owners) as spy:
        cluster_of(unchanged, 50).run("guest.restore @tag-stopped --plan")

    assert spy.call_count == 1


def test_a_migration_plan_places_the_guests_only_once(cluster_of) -> None:
    with patch.object(migration_plan, "eligible_target_nodes", wraps=migration_plan.eligible_target_nodes) as spy:
        cluster_of(unchanged, 50).run("guest.migrate @node-pve02 --plan")

    assert spy.call_count == 1


def test_printing_a_finding_costs_no_more_among_thousands_than_among_hundreds() -> None:
    def operations(guests: int) -> int:
        findings = [STALE_GUEST_LOCK.finding(str(vmid), f"VM {vmid} is locked") for vmid in range(guests)]
        return count_operations(lambda: print_findings(findings, console(io.StringIO(), 80), if_none=""))

    assert operations(5000) <= 12 * operations(500)


def test_each_address_of_a_block_list_adds_few_operations_to_the_firewall_check() -> None:
    small, large = firewall_check(100), firewall_check(1100)
    assert firewall_check(1)() == [f"the firewall of pve01 blocks SSH for this workstation ({WORKSTATION})"]

    assert count_operations(large) - count_operations(small) < 1000 * 100
