"""Tests that guest.list and snapshot.list stay complete when nodes are down, and reject invalid selectors."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from tests.support.report_output import lines_that_must_fit
from tests.system.conftest import CommandResult, Operator, repair_lab, wait_until_healthy

pytestmark = [pytest.mark.lab, pytest.mark.timeout(240)]

SNAPSHOTS = """\

[our-first]
#vor dem Update
cores: 1
snaptime: 1795000000

[our-second]
cores: 1
parent: our-first
snaptime: 1795100000
vmstate: local:{vmid}/vm-{vmid}-state-our-second.raw
"""


def guests(result: CommandResult) -> dict[int, dict[str, object]]:
    return {row["vmid"]: row for row in result.document["guests"]}


def owned(result: CommandResult, node: str) -> set[int]:
    return {vmid for vmid, row in guests(result).items() if row["node"] == node}


@pytest.fixture
def vmid(operator: Operator, lab: Lab) -> Iterator[int]:
    """A guest on pve02 with two additional snapshots in its configuration, which is restored after the test."""
    row = next(row for row in guests(operator.fab("guest.list", "--json")).values() if row["node"] == "pve02")
    path = f"/etc/pve/nodes/pve02/{'qemu-server' if row['type'] == 'qemu' else 'lxc'}/{row['vmid']}.conf"
    code, before, _ = lab.exec("pve01", ["cat", path])
    assert code == 0
    more = SNAPSHOTS.format(vmid=row["vmid"]).encode()
    lab.exec("pve01", ["sh", "-c", 'cat >"$1"', "sh", path], stdin=bytes(before) + more)
    yield int(str(row["vmid"]))
    repair_lab(lab)
    # The guest's replication job fails as long as a snapshot has its RAM state on a storage without replication.
    lab.exec("pve01", ["sh", "-c", 'cat >"$1"', "sh", path], stdin=bytes(before))
    assert wait_until_healthy(operator, lab)


def test_guest_list_reads_each_configuration_from_the_node_that_owns_the_guest(operator: Operator) -> None:
    result = operator.fab("guest.list", "--json")

    assert (result.exit, result.findings) == (0, [])
    rows = guests(result)
    assert len(rows) == result.document["guests_total"] >= 6
    assert {row["node"] for row in rows.values()} == {"pve01", "pve02", "pve03"}
    for row in rows.values():
        assert row["config_from"] == row["node"]
        assert row["state"] in ("running", "stopped")
        assert row["name"]
        assert isinstance(row["memory_mib"], int)


def test_guest_list_filters_by_state_selector_node_selector_and_hosts_option(operator: Operator) -> None:
    everything = guests(operator.fab("guest.list", "--json"))
    running = {vmid for vmid, row in everything.items() if row["state"] == "running"}
    on_two = {vmid for vmid, row in everything.items() if row["node"] == "pve02"}

    assert set(guests(operator.fab("guest.list", "--json", "--guests", "@running"))) == running
    assert (
        set(guests(operator.fab("guest.list", "--json", "--guests", "@all,-@node-pve02"))) == set(everything) - on_two
    )
    assert set(guests(operator.fab("-H", "pve02", "guest.list", "--json"))) == on_two


@pytest.mark.parametrize(
    ("selector", "message"),
    [
        ("", "the guest selector is empty"),
        ("@runing", "did you mean @running?"),
        ("99", "guest 99 does not exist"),
        ("@node-pve77", "the cluster has no such node"),
        ("@all,-nobody", "there is no guest named 'nobody'"),
    ],
)
@pytest.mark.parametrize("command", ["guest.list", "snapshot.list"])
def test_invalid_guest_selector_exits_with_code_2_and_explains_the_error(
    operator: Operator, command: str, selector: str, message: str
) -> None:
    result = operator.fab(command, "--guests", selector)

    assert (result.exit, result.out) == (2, "")
    assert message in result.err


def test_guests_and_snapshots_of_a_dead_node_are_listed_from_its_peers(operator: Operator, lab: Lab, vmid: int) -> None:
    before = operator.fab("guest.list", "--json")
    lab.kill("pve02")
    operator.until(("NOD-E-0001", "pve02"))

    result = operator.fab("guest.list", "--json")

    assert (result.exit, result.findings) == (5, [("NOD-E-0001", "pve02")])
    assert set(guests(result)) == set(guests(before))
    for guest_id in owned(result, "pve02"):
        row = guests(result)[guest_id]
        assert row["state"] == "unknown"
        assert row["config_from"] in ("pve01", "pve03")
        assert (row["name"], row["memory_mib"]) == (
            guests(before)[guest_id]["name"],
            guests(before)[guest_id]["memory_mib"],
        )
    snapshots = guests(operator.fab("snapshot.list", "--json", "--guests", str(vmid)))[vmid]["snapshots"]
    assert isinstance(snapshots, list)
    added = {
        snapshot["name"]: (snapshot["parent"], snapshot["ram"])
        for snapshot in snapshots
        if snapshot["name"].startswith("our-")
    }
    assert added == {"our-first": (None, False), "our-second": ("our-first", True)}


def test_guest_list_reads_every_guest_from_the_last_node_without_quorum(operator: Operator, lab: Lab) -> None:
    before = set(guests(operator.fab("guest.list", "--json")))
    lab.kill("pve01")
    lab.kill("pve02")
    operator.until(("QUO-E-0001", "lab"), ("NOD-E-0001", "pve01"), ("NOD-E-0001", "pve02"), others=True)

    result = operator.fab("guest.list", "--json")

    assert set(guests(result)) == before
    assert {row["config_from"] for row in guests(result).values()} == {"pve03"}


def test_guest_list_is_complete_when_two_of_three_nodes_have_sshd_stopped(operator: Operator, lab: Lab) -> None:
    """The two nodes that are chosen to read all configurations are unreachable, so the third is queried again."""
    before = set(guests(operator.fab("guest.list", "--json")))
    lab.exec("pve01", ["systemctl", "stop", "ssh"])
    lab.exec("pve02", ["systemctl", "stop", "ssh"])

    result = operator.fab("guest.list", "--json")

    assert set(guests(result)) == before
    assert {row["config_from"] for row in guests(result).values()} == {"pve03"}
    assert {code for code, _ in result.findings} == {"NOD-W-0002"}


def test_snapshot_list_replay_gives_the_same_report_without_the_descriptions(
    operator: Operator, vmid: int, tmp_path: Path
) -> None:
    result = operator.fab("snapshot.list", "--json", "--record", str(tmp_path / "rec"))
    again = operator.fab("snapshot.list", "--json", "--replay", str(tmp_path / "rec"))

    assert "vor dem Update" in result.out
    assert "vor dem Update" not in again.out
    shown, replayed = result.document, again.document
    for guest in (*shown["guests"], *replayed["guests"]):
        for snapshot in guest["snapshots"]:
            del snapshot["description"]
    assert replayed == shown
    assert vmid in guests(again)


def test_snapshot_tree_shows_names_and_descriptions_within_80_columns(operator: Operator, vmid: int) -> None:
    result = operator.fab("snapshot.list", "--guests", str(vmid), COLUMNS="80")

    assert "our-first " in result.out
    assert "vor dem Update" in result.out
    assert max(map(len, lines_that_must_fit(result.out))) <= 80


def test_snapshot_list_shows_parents_and_ram_state_of_snapshots_made_by_qm_and_pct(operator: Operator) -> None:
    found = guests(operator.fab("snapshot.list", "--json"))

    trees = {
        vmid: {snapshot["name"]: (snapshot["parent"], snapshot["ram"]) for snapshot in row["snapshots"]}  # type: ignore[attr-defined]
        for vmid, row in found.items()
        if vmid in (100, 102)
    }
    assert trees == {
        100: {"base": (None, False), "pre-upgrade": ("base", True)},
        102: {"before-update": (None, False), "after-update": ("before-update", False)},
    }


def test_check_parses_every_source_while_pvestatd_runs_its_temporary_vm(operator: Operator, lab: Lab) -> None:
    assert lab.exec("pve01", ["sh", "-c", "echo 1 >/run/qemu-server/-1.pid"])[0] == 0
    try:
        findings = operator.fab("cluster.check", "--json").document["findings"]
    finally:
        lab.exec("pve01", ["rm", "/run/qemu-server/-1.pid"])

    assert [finding for finding in findings if finding["code"] == "OUT-E-0001"] == []
