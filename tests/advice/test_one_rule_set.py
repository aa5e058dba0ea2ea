"""Reports and plans share the rules that adapt a fix and that choose the last line."""

from __future__ import annotations

from dataclasses import replace

from pvefleet.core.advice import Ending, accept_step, remark, suggest
from pvefleet.core.finding import Finding
from pvefleet.core.findings.failover import DATA_LOSS_EXCEEDS_RPO
from pvefleet.core.findings.node import NODE_DOWN
from pvefleet.core.task_call import TaskCall
from pvefleet.model.advice.last_line import last_line


def down(node: str, command: TaskCall, message: str = "") -> Finding:
    return NODE_DOWN.finding(node, message, fix=(suggest(command),))


def test_acceptable_risk_comes_last_only_in_a_refusal() -> None:
    risk = replace(down("pve01", TaskCall("cluster.links")), acceptable=True)
    fault = down("pve02", TaskCall("cluster.nodes"))

    assert last_line([risk, fault])[-1].task == "cluster.links"
    assert last_line([risk, fault], is_refusal=True)[-1].task == "cluster.nodes"


def test_last_line_covers_every_node_with_the_same_fix_whatever_the_messages_say() -> None:
    alike = [down(node, TaskCall("-H", node, "node.prepare"), why) for node, why in (("pve01", "a"), ("pve03", "b"))]
    other = down("pve02", TaskCall("-H pve02 node.install"))

    assert last_line([alike[0], other, alike[1]]) == (suggest(TaskCall("-H pve01,pve03 node.prepare")),)


def test_default_is_used_if_no_finding_asks_for_an_action_and_never_ends_with_a_risk() -> None:
    idle = NODE_DOWN.finding("pve01", "", fix=(remark("No action is needed"),))
    accept = accept_step(DATA_LOSS_EXCEEDS_RPO, condition="If that loss is tolerable")

    assert last_line([idle], {Ending.DEFAULT: (accept,)})[-1].command == TaskCall("explain", DATA_LOSS_EXCEEDS_RPO)


def test_protection_of_data_ends_a_refusal_below_the_fix_for_its_blocker() -> None:
    blocker, hazard = down("pve01", TaskCall("cluster.nodes")), down("pve02", TaskCall("replication.disable 100-0"))

    steps = last_line([blocker], is_refusal=True, hazards=[hazard])

    assert [step.task for step in steps] == ["cluster.nodes", "replication.disable"]
