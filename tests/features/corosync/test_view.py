"""Tests for the output of cluster.corosync: the text at several terminal widths, and the --json document."""

from __future__ import annotations

import io
import json
from pathlib import Path

import jsonschema
import pytest

from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import SETTINGS
from pvefleet.features.corosync.checks import corosync_report
from tests.support.corosync_texts import conf_text
from tests.support.in_memory.world import World, make_corosync_world
from tests.support.report_output import lines_that_must_fit, present, without_next_line

SCHEMA = Path(__file__).resolve().parents[3] / "docs/schemas/cluster.corosync.json"


def render_report(world: World, width: int) -> str:
    out = io.StringIO()
    present(corosync_report(world.facts(HA, SETTINGS)), as_json=False, out=out, width=width)
    return out.getvalue()


def make_drifted_world() -> World:
    """Return a cluster with a new token on all nodes, an ip_version that needs a restart, and a dead node."""
    world = make_corosync_world(3, links=1)
    written = conf_text(links=1, version=4, totem="token: 5000").replace("ipv4-6", "ipv4")
    world.write_conf(written)
    world.load_conf(written.replace("ip_version: ipv4", "ip_version: ipv4-6"))
    world.kill("pve03")
    return world


def test_corosync_report_matches_the_expected_text_at_80_columns() -> None:
    assert without_next_line(render_report(make_drifted_world(), 80)) == (
        """\
CRITICAL  lab: pve03 appears to be down, and 1 more

Config version  4 on all responding nodes
Read            2 of 3 nodes, 2026-11-21 03:21:04 UTC

SETTING               VALUE
totem.cluster_name    lab
totem.config_version  4
totem.ip_version      ipv4
totem.link_mode       passive
totem.secauth         on
totem.token           5000
totem.version         2
quorum.provider       corosync_votequorum
logging.debug         off
logging.to_syslog     yes

NODE   ID  VOTES  LINK 0
pve01   1      1  10.77.0.1
pve02   2      1  10.77.0.2
pve03   3      1  10.77.0.3

VERSIONS  /etc/pve  /etc/corosync  MATCH  RUNNING  LAST RELOAD  NOTE
pve01            4              4  yes          4  ok
pve02            4              4  yes          4  ok
pve03            ?              ?  ?            ?  ?            pve03: no answer

DIFFERING SETTING  /etc/pve  LOCAL  RUNNING  NEEDS    NODES
totem.ip_version   ipv4      ipv4   ipv4-6   restart  all responding

TIMER                                RUNNING  CONFIGURED  SOURCE
token                                5650 ms     5650 ms  5000 + 1 x 650
consensus                            6780 ms     6780 ms  1.2 x token
join                                   50 ms       50 ms  default
token_retransmit                     1345 ms     1345 ms  token / 4.2
token_retransmits_before_loss_const     4           4     default
hold                                 1066 ms     1066 ms  0.8 x 1345 - 10
interface.0.knet_ping_timeout        2825 ms     2825 ms  token / 2
interface.0.knet_ping_interval       1412 ms     1412 ms  token / 4
interface.0.knet_pong_count             2           2     default

EVENT             MAX TIME
node failure        12.9 s  until the other nodes form a new membership
link failure         6.2 s  until the link is reported as down
link recovery        9.1 s  until the link is reported as connected
config reload       10.7 s  until all members run the new version
faulty config       15.4 s  until a partition caused by a reload is detected
corosync restart    32.4 s  until the node is a member with writable /etc/pve

1 critical finding, 1 warning
CRITICAL  pve03 appears to be down: unreachable over SSH and offline in corosync
          [NOD-E-0001]
          pve03: no answer
          addresses tried: 192.0.2.1:22
          not in the corosync membership of pve01, pve02
          fix: It was not checked whether the return of pve03 would overwrite
          unreplicated data. Before you power pve03 on, check that risk:
            fab cluster.status
          To find the cause:
            fab node.why pve03
          If pve03 is permanently lost, remove it from the cluster:
            fab cluster.remove pve03 --dead
WARNING   corosync on pve01, pve02 must be restarted to apply changed settings
          [DRF-W-0002]
          totem.ip_version: ipv4 in corosync.conf, ipv4-6 at runtime
          fix: This needs pve03. Before you power pve03 on, check whether that
          would overwrite its data:
            fab cluster.status
          Restart corosync on one node at a time:
            fab cluster.restart-corosync
"""
    )


@pytest.mark.parametrize("width", [40, 60, 80, 100, 200])
def test_corosync_report_has_no_line_wider_than_the_terminal_except_commands(width: int) -> None:
    world = make_drifted_world()
    world.write_conf(conf_text(links=1, version=5).replace("10.77.0.1", "10.77.0.199"), "pve02")
    # Commands are never wrapped, so that they can be pasted.
    commands = {
        command for finding in corosync_report(world.facts(HA, SETTINGS)).findings for command in finding.commands
    }
    assert (
        max(len(line) for line in lines_that_must_fit(render_report(world, width)) if line.strip() not in commands)
        <= width
    )


def test_corosync_report_is_not_truncated_at_200_columns() -> None:
    shown = render_report(make_drifted_world(), 200)
    assert "…" not in shown
    assert "/etc/pve" in shown


def test_corosync_report_of_a_healthy_cluster_ends_with_no_problems_found() -> None:
    shown = render_report(make_corosync_world(3), 80)
    assert "DIFFERING SETTING" not in shown
    assert "…" not in shown
    assert shown.endswith("No problems found.\n")


def test_corosync_report_of_a_standalone_node_prints_not_in_a_cluster() -> None:
    world = make_corosync_world(1)
    world["pve01"].corosync = "absent"
    assert "not in a cluster" in render_report(world, 80)


@pytest.mark.parametrize("dead", [(), ("pve02",), ("pve01", "pve02", "pve03")])
def test_corosync_report_as_json_conforms_to_its_schema(dead: tuple[str, ...]) -> None:
    world = make_drifted_world()
    for name in dead:
        world.kill(name)
    out = io.StringIO()
    present(corosync_report(world.facts(HA, SETTINGS)), as_json=True, out=out)

    document = json.loads(out.getvalue())
    jsonschema.Draft202012Validator(json.loads(SCHEMA.read_text(encoding="utf-8"))).validate(document)
    assert document["kind"] == "CorosyncReport"
