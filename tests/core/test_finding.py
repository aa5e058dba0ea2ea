"""Tests for the commands of a fix, which a finding stores in a field of their own."""

from pvefleet.core.advice import fix_parts, native_step, pvefleet_step
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall

KIND = Kind(
    "NOD-E-9999",
    "node is slow",
    "The node responds slowly.",
    native_step("Check the uptime on {subject}", "uptime", node="{subject}"),
    pvefleet_step("Then drain the node", TaskCall("node.drain {subject}")),
)


def test_a_finding_lists_the_commands_of_its_fix():
    finding = KIND.finding("pve02", "pve02 is slow")
    assert finding.fix == "Check the uptime on pve02: uptime. Then drain the node: fab node.drain pve02"
    assert finding.commands == ("uptime", "fab node.drain pve02")


def test_backtick_in_a_finding_subject_is_quoted_and_does_not_start_a_command():
    assert KIND.finding("`id`", "slow").commands == ("uptime", "fab node.drain '`id`'")


def test_fix_text_is_split_at_its_commands_and_not_at_the_same_word_in_its_prose():
    finding = KIND.finding("pve02", "pve02 is slow")
    assert fix_parts(finding.advice) == [
        ("Check the uptime on pve02:", False),
        ("uptime", True),
        ("Then drain the node:", False),
        ("fab node.drain pve02", True),
    ]
