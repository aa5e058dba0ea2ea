"""The follower passes only if the printed advice repairs the cluster."""

from __future__ import annotations

import shlex
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Any

import pytest

from tests.advice.follower import (
    MAX_COMMANDS,
    EarlyOk,
    Loop,
    NoWayForward,
    Reply,
    Scenario,
    TooManyCommands,
    follow_advice,
)

OK = Reply(0, {"findings": []})
RUNNING = Scenario(guest_problems=lambda: [])
START = "pvefleet guest.start 104"


def step(kind: str, command: str = "", *, text: str = "", condition: str = "") -> dict[str, str]:
    return {"kind": kind, "text": text, "command": command, "node": "pve02", "condition": condition}


def finding(*advice: dict[str, str], subject: str = "104", **fields: Any) -> dict[str, Any]:
    usual = {"code": "GST-W-0004", "severity": "warning", "message": "a problem", "acceptable": False}
    return usual | {"subject": subject, "advice": advice} | fields


def report(*findings: dict[str, Any]) -> Reply:
    return Reply(4, {"findings": findings})


def plan(*blocking: dict[str, Any], confirmation: str = "") -> Reply:
    refusals = [f"{blocker['code']}:{blocker['subject']}" for blocker in blocking]
    document = {"procedure": "", "steps": [{}], "findings": blocking, "refusals": refusals, "next_command": ""}
    return Reply(3 if blocking else 0, document | {"confirmation": confirmation})


def run(next_command: str = "") -> Reply:
    return Reply(0, {"procedure": "", "next_command": next_command})


@dataclass
class Scripted:
    """A cluster whose status is OK once *repair* has been run. Changes succeed unless *replies* says otherwise."""

    status: Callable[[], Reply]
    repair: str = ""
    replies: dict[str, Reply] = field(default_factory=dict)
    log: list[str] = field(default_factory=list)

    def pvefleet(self, arguments: Sequence[str]) -> Reply:
        line = shlex.join(arguments)
        if line == "cluster.status":
            return OK if self.repair in self.log else self.status()
        self.log.append(line)
        return self.replies.get(line) or (plan() if "--plan" in arguments else run())

    def native(self, node: str, command: str) -> int:
        self.log.append(command)
        return 0

    def wait(self, seconds: float) -> None:
        pass


def advising(*steps: dict[str, str]) -> Callable[[], Reply]:
    return lambda: report(finding(*steps))


def test_advice_follower_reports_a_loop_with_a_transcript_if_the_advice_changes_nothing() -> None:
    with pytest.raises(Loop, match=r"(?s)GST-W-0004:104: a problem.*pve02# journalctl"):
        follow_advice(Scripted(advising(step("native", "journalctl"))), RUNNING)


def test_advice_follower_reports_a_loop_if_two_problems_cause_each_other() -> None:
    cluster = Scripted(lambda: report(finding(step("native", "toggle"), subject=str(len(cluster.log) % 2))))
    with pytest.raises(Loop):
        follow_advice(cluster, RUNNING)
    assert cluster.log == ["toggle", "toggle"]


@pytest.mark.parametrize(
    "refusal",
    [
        plan(finding(step("pvefleet", START))),
        plan(finding(step("pvefleet", "pvefleet guest.list"))),
        Reply(3, stderr="error: refused\n  hint: pvefleet cluster.status"),
    ],
    ids=["advises itself", "advises a report", "advises the status"],
)
def test_advice_follower_fails_on_a_refusal_that_offers_no_usable_next_step(refusal: Reply) -> None:
    cluster = Scripted(advising(step("pvefleet", START)), replies={"guest.start 104 --plan": refusal, "guest.list": OK})
    with pytest.raises(NoWayForward):
        follow_advice(cluster, RUNNING)


def test_advice_follower_fails_if_the_status_is_ok_while_a_guest_is_down() -> None:
    with pytest.raises(EarlyOk, match="VM 104 is stopped"):
        follow_advice(Scripted(lambda: OK), Scenario(guest_problems=lambda: ["VM 104 is stopped"]))


def test_advice_follower_fails_if_the_repair_needs_more_than_ten_commands() -> None:
    steps = [step("native", f"step {number}") for number in range(1, MAX_COMMANDS + 2)]
    assert len(follow_advice(Scripted(advising(*steps[:-1]), "step 10"), RUNNING).commands) == 10
    with pytest.raises(TooManyCommands):
        follow_advice(Scripted(advising(*steps), "step 11"), RUNNING)


def test_advice_follower_confirms_a_change_with_the_text_from_its_plan() -> None:
    replies = {"guest.start 104 --plan": plan(confirmation="start 104")}
    cluster = Scripted(advising(step("pvefleet", START)), "guest.start 104 --yes --confirm 'start 104'", replies)
    assert follow_advice(cluster, RUNNING).commands == [START]


def test_advice_follower_takes_a_conditional_step_only_if_its_condition_holds() -> None:
    status = advising(step("native", "repair", condition="If pve03 is confirmed down"))
    with pytest.raises(Loop):
        follow_advice(Scripted(status, "repair"), RUNNING)
    follow_advice(Scripted(status, "repair"), Scenario(lambda: [], conditions=["confirmed down"]))


def test_advice_follower_performs_a_manual_action_only_when_a_step_asks_for_it() -> None:
    cluster = Scripted(advising(step("manual", text="Check the power supply.")), "cable")
    scenario = Scenario(lambda: [], manual_actions={"cable": lambda: cluster.log.append("cable")})
    with pytest.raises(Loop):
        follow_advice(cluster, scenario)
    cluster.status = advising(step("manual", text="Repair the cable."))
    follow_advice(cluster, scenario)


def test_advice_follower_accepts_a_risk_only_if_the_scenario_lists_it() -> None:
    replies = {"guest.start 104 --plan": plan(finding(acceptable=True))}
    accepted = "guest.start 104 --accept GST-W-0004:104=checked --yes"
    cluster = Scripted(advising(step("pvefleet", START)), accepted, replies)
    with pytest.raises(NoWayForward):
        follow_advice(cluster, RUNNING)
    follow_advice(cluster, Scenario(lambda: [], accepted_risks=["GST-W-0004"]))


def test_advice_follower_takes_next_steps_from_reports_refusals_and_runs() -> None:
    replies = {
        "ha.status": report(finding(step("pvefleet", START))),
        "guest.start 104 --plan": plan(finding(step("pvefleet", "pvefleet guest.unlock 104"))),
        "guest.unlock 104 --yes": run("pvefleet guest.reboot 104"),
    }
    cluster = Scripted(advising(step("pvefleet", "pvefleet ha.status")), "guest.reboot 104 --yes", replies)
    assert len(follow_advice(cluster, RUNNING).commands) == 4


def test_advice_follower_handles_only_the_first_problem_before_the_next_status() -> None:
    cluster = Scripted(lambda: report(finding(step("native", "first")), finding(step("native", "second"))), "first")
    assert follow_advice(cluster, RUNNING).commands == ["pve02# first"]


def test_advice_follower_skips_progress_events_when_it_parses_json_output() -> None:
    assert Reply.parse(0, '{"event": "begun"}\n{\n "exit_code": 0\n}\n', "").document == {"exit_code": 0}
