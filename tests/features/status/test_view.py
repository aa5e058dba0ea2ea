"""Tests for the cluster.status output: line widths, colours, JSON, and the display of unknown values."""

from __future__ import annotations

import io
import json
import re

import pytest

from pvefleet.features.status.reports import links_report, nodes_report, status_report
from tests.support.in_memory.state.qdevice import QDeviceModel
from tests.support.in_memory.world import World
from tests.support.report_output import lines_that_must_fit, present, without_next_line


def text(report: object, monkeypatch: pytest.MonkeyPatch, width: int = 80) -> str:
    monkeypatch.setenv("COLUMNS", str(width))
    out = io.StringIO()
    present(report, as_json=False, out=out)
    return out.getvalue()


def faulty_cluster() -> World:
    world = World(3)
    world.vm(100, "pve01", status="running")
    world.vm(101, "pve01")
    world.ct(110, "pve02", status="running")
    world.kill("pve02")
    world.cut.add(("pve03", 1))
    return world


def test_status_prints_the_expected_text_for_a_faulty_cluster_at_80_columns(monkeypatch: pytest.MonkeyPatch) -> None:
    assert without_next_line(text(status_report(faulty_cluster().facts()), monkeypatch)) == (
        """\
CRITICAL  lab: pve02 appears to be down, and 1 more

Quorum  yes (2 of 3 votes, 2 needed)
Read    2 of 3 nodes, 2026-11-21 03:21:04 UTC

NODE   STATE    QUORUM  VMS     CTS     UPTIME  VERSION  ADDRESSES
pve01  online   yes     1/2 up  -       1d      9.2.11   10.77.0.1  10.78.0.1
pve02  offline  ?       -       ?/1 up  ?       ?        10.77.0.2  10.78.0.2
pve03  online   yes     -       -       1d      9.2.11   10.77.0.3  10.78.0.3

LINKS  pve01  pve02  pve03
pve01  -      x x    0 x
pve02  ? ?    -      ? ?
pve03  0 x    x x    -
from row to column: 0 1 = link connected, x = down, ? = unknown

1 critical finding, 1 warning
CRITICAL  pve02 appears to be down: unreachable over SSH and offline in corosync
          [NOD-E-0001]
          pve02: no answer
          addresses tried: 192.0.2.1:22
          not in the corosync membership of pve01, pve03
          guests on pve02: 110 (lxc)
          fix: If pve02 stays down, fail over those of its guests that are not
          HA resources:
            fab guest.failover pve02
          It was not checked whether the return of pve02 would overwrite
          unreplicated data. Before you power pve02 on, check that risk:
            fab cluster.status
          To find the cause:
            fab node.why pve02
WARNING   corosync link 1 between pve01 and pve03 is down  [LNK-W-0001]
          pve01 reports the link to pve03 as down
          pve03 reports the link to pve01 as down
          fix: Check the cable, the switch port and the firewall (UDP port 5405
          and above). Test the link on pve01:
            ping -c 3 -I 10.78.0.1 10.78.0.3
"""
    )


@pytest.mark.parametrize("width", [40, 60, 80, 120, 200])
@pytest.mark.parametrize("build", [status_report, nodes_report, links_report])
def test_no_line_of_the_status_nodes_or_links_report_is_wider_than_the_terminal(
    build: object, width: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    report = build(faulty_cluster().facts())  # type: ignore[operator]
    # A command is never wrapped, so that it can be pasted.
    commands = {command for finding in report.findings for command in finding.commands}
    lines = [line for line in lines_that_must_fit(text(report, monkeypatch, width)) if line.strip() not in commands]

    assert max(len(line) for line in lines) <= width
    assert not [line for line in lines if line != line.rstrip()]


@pytest.mark.slow
def test_status_lists_only_disconnected_links_if_the_link_matrix_does_not_fit(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(32)
    world.cut.add(("pve03", 1))

    printed = text(status_report(world.facts()), monkeypatch)

    assert "1922 of 1984 link directions connected" in printed
    assert "link 1 pve01 -> pve03 down" in printed
    assert "link 0 pve01 -> pve03" not in printed


def test_status_run_on_one_node_states_that_the_other_nodes_were_not_checked(monkeypatch: pytest.MonkeyPatch) -> None:
    printed = text(status_report(World(3).facts(here="pve01")), monkeypatch)

    assert "No problems found from pve01; the other nodes were not checked." in printed
    assert "pve02: not queried from this node; in the corosync membership of pve01" in printed
    assert printed.count("online") == 1


@pytest.mark.parametrize("count", [1, 3])
def test_status_shows_no_quorum_or_config_version_for_standalone_nodes(count: int) -> None:
    world = World(0)
    for number in range(1, count + 1):
        world.add_standalone_node(f"pve0{number}")
    out = io.StringIO()

    present(status_report(world.facts()), as_json=False, out=out)

    assert "standalone" in out.getvalue()
    assert [text for text in ("Quorum", "Config version", "?") if text in out.getvalue()] == []


def test_quorum_is_unknown_while_an_unreachable_node_may_be_in_a_cluster() -> None:
    world = World(1)
    world.kill("pve01")
    world.add_standalone_node("pve02")
    out = io.StringIO()

    present(status_report(world.facts()), as_json=False, out=out)

    assert "unknown: no node reported its quorum state" in out.getvalue()


def test_status_json_is_one_document_with_null_for_unknown_values() -> None:
    out = io.StringIO()
    present(status_report(faulty_cluster().facts()), as_json=True, out=out)

    document = json.loads(out.getvalue())
    assert (document["kind"], document["version"], document["exit_code"]) == ("StatusReport", 1, 5)
    dead = next(node for node in document["nodes"] if node["name"] == "pve02")
    assert (dead["state"], dead["version"], dead["quorate"]) == ("offline", None, None)
    assert dead["addresses"][0] == {"link": 0, "address": "10.77.0.2"}
    assert document["findings"][0]["code"] == "NOD-E-0001"


def test_status_prints_separate_lines_for_the_qdevice_and_for_overrides(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(2)
    world.device = QDeviceModel(states={"pve02": "Connecting"})
    world.expected = 2

    printed = text(status_report(world.facts()), monkeypatch, 100)

    assert printed.startswith(
        """\
WARNING  lab: expected votes is 2, but corosync.conf defines 3 votes, and 1 more

Quorum     yes (3 of 2 votes, 2 needed)
QDevice    partly connected (192.0.2.100:5403, ffsplit; 1 of 1 vote cast), pve02: Connecting
Links      0, 1: connected between all nodes
Overrides  expected votes is 2, but corosync.conf defines 3 votes
Read       2 of 2 nodes, 2026-11-21 03:21:04 UTC

NODE     STATE             QUORUM  UPTIME  VERSION  ADDRESSES
pve01    online            yes     1d      9.2.11   10.77.0.1  10.78.0.1
pve02    online            yes     1d      9.2.11   10.77.0.2  10.78.0.2
qdevice  partly connected  -       -       -        192.0.2.100:5403
"""
    )


def test_status_prints_the_reason_for_an_unread_node_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(2)
    for name in ("pve01", "pve02"):
        world.kill(name)

    assert text(status_report(world.facts()), monkeypatch).count("pve02: no answer") == 1


def test_coloured_status_output_equals_the_plain_output_without_escape_codes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("FORCE_COLOR", "1")
    coloured = text(status_report(faulty_cluster().facts()), monkeypatch)
    monkeypatch.delenv("FORCE_COLOR")

    plain = re.sub(r"\x1b\[[0-9;]*m", "", coloured)
    assert plain != coloured
    assert plain == text(status_report(faulty_cluster().facts()), monkeypatch)


def test_an_ok_status_states_its_scope_and_points_to_the_complete_check(monkeypatch: pytest.MonkeyPatch) -> None:
    lines = text(status_report(World(3).facts()), monkeypatch).splitlines()

    assert lines[0] == "OK  lab: 3 of 3 nodes, quorate, no problems found with basic checks"
    assert lines[-2:] == [
        "No problems found.",
        "Backups and failover were not checked. Daily check: fab cluster.check",
    ]
