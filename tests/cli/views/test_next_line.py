"""The last line of a screen is one command, and it comes from the finding that has a cause."""

from __future__ import annotations

import io
import json

import pytest

from pvefleet.cli.views.console import console, print_next_steps
from pvefleet.cli.views.findings import print_findings
from pvefleet.cli.views.translation import translator
from pvefleet.core.advice import fix_text, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.findings.ha import IN_MAINTENANCE
from pvefleet.core.findings.node import CLUSTER_HOST_KEY_OUTDATED, NODE_DOWN
from pvefleet.core.findings.output import SOURCE_UNREAD
from pvefleet.core.findings.replication import REPLICATION_FAILED, REPLICATION_KEEPS_FAILING
from pvefleet.core.task_call import TaskCall
from pvefleet.features.status.command import cluster_status
from pvefleet.model.advice.last_line import last_line
from pvefleet.model.unread_sources import merge_timeouts
from tests.support.fleets import fleet_of
from tests.support.host_network import link
from tests.support.in_memory.world import World

CABLE = manual_step("Repair the cable")
LINKS = pvefleet_step("Then check the links", TaskCall("cluster.links"))


def ending(finding, *, is_shown=True, language="en"):
    out = io.StringIO()
    screen = console(out, 60)
    print_findings([finding] if is_shown else [], screen, if_none="")
    start = out.tell()
    print_next_steps(last_line([finding]), screen, translator(language))
    return out.getvalue()[start:].splitlines()


@pytest.mark.parametrize(
    ("fix", "line"),
    [
        ((remark("The link is down"), LINKS), "fab cluster.links"),
        ((native_step("Read the log on pve02", "journalctl -b", node="pve02"),), "on pve02: journalctl -b"),
        ((native_step("Check on any node", "pvecm status", node=""),), "check on any node: pvecm status"),
        (
            (native_step("reboot pve02", "reboot", node="pve02", condition="If this persists"),),
            "if this persists, on pve02: reboot",
        ),
        ((CABLE, LINKS), "after the manual step of NOD-E-0001: fab cluster.links"),
        ((CABLE,), "Repair the cable."),
    ],
)
def test_next_line_keeps_the_conditions_of_its_command_and_repeats_no_text(fix, line):
    assert ending(NODE_DOWN.finding("pve02", "pve02 is down", fix=fix)) == [f"next: {line}"]


def test_next_line_of_a_wizard_refers_to_the_manual_step_in_its_language():
    finding = NODE_DOWN.finding("pve02", "pve02 is down", fix=(CABLE, LINKS))

    assert ending(finding, language="fr") == ["next: après l'étape manuelle de NOD-E-0001: fab cluster.links"]


def test_manual_step_that_is_not_on_the_screen_is_printed_above_the_next_line():
    assert ending(NODE_DOWN.finding("pve02", "pve02 is down", fix=(CABLE, LINKS)), is_shown=False) == [
        "hint: Repair the cable.",
        "next: after the manual step above: fab cluster.links",
    ]


@pytest.mark.slow
def test_every_kind_of_finding_ends_the_screen_with_one_line_and_one_command():
    for kind in CATALOGUE:
        finding = kind.finding("pve02", "a message")
        last = ending(finding)[-1]

        assert last.startswith("next: "), kind
        assert last.endswith(f": {last_line([finding])[-1].command}"), kind


def test_several_timeouts_on_a_node_lead_to_a_command_on_that_node():
    timeouts = [SOURCE_UNREAD.finding("pve02", "timed out").from_timeouts([source]) for source in ("lvs", "zpool list")]

    (merged,) = merge_timeouts(timeouts)

    assert ending(merged) == ["next: on pve02: uptime; systemctl --failed"]


def test_symptom_gives_way_to_a_finding_with_a_cause():
    maintenance = IN_MAINTENANCE.finding("pve01", "pve01 is in maintenance mode, but is not drained yet")
    host_key = CLUSTER_HOST_KEY_OUTDATED.finding("pve02", "the cluster has no SSH host key for pve02")

    assert fix_text(last_line([maintenance, host_key])) == "on pve02: pvecm updatecerts"
    assert last_line([maintenance])[-1].command == "fab node.undrain pve01"


def test_symptom_stays_first_if_its_cause_is_known_or_the_other_finding_is_less_severe():
    host_key = CLUSTER_HOST_KEY_OUTDATED.finding("pve02", "the cluster has no SSH host key for pve02")
    diagnosed = REPLICATION_FAILED.finding("100-0", "job 100-0 failed", fix=(LINKS,))
    critical = REPLICATION_KEEPS_FAILING.finding("100-0", "job 100-0 keeps failing")

    assert last_line([diagnosed, host_key]) == last_line([diagnosed])
    assert last_line([critical, host_key]) == last_line([critical])


@pytest.mark.parametrize(("configured", "task"), [("10.99.0", "cluster.add-link"), ("10.77.0", "runbook.run")])
def test_nodes_that_were_all_moved_to_a_new_subnet_get_a_link_there(configured, task):
    world = World(3, links=1)
    for number, node in enumerate(world.nodes.values(), 1):
        config = f"auto eno1\niface eno1 inet static\naddress {configured}.{number}/24\n"
        node.partition = number
        node.overrides |= {
            "interfaces": (0, json.dumps([link("eno1", f"10.99.0.{number}")]), ""),
            "network-config": (0, f"#current\n#in /etc/network/interfaces\n{config}", ""),
        }

    findings = cluster_status(fleet_of(world)).findings

    assert [step.task for step in last_line(findings)] == [task]
    assert all(len(set(finding.commands)) == len(finding.commands) for finding in findings)
