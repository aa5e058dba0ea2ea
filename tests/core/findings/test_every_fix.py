"""Check that every fix ends in a command that can be pasted: it has real names, and pvefleet can parse it."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import pvefleet
from fabfile import ns
from pvefleet.cli.views.translation import translator
from pvefleet.core.advice import NextStep, fix_text, manual_step, native_step, pvefleet_step
from pvefleet.core.findings import catalogue
from pvefleet.core.findings.catalogue import CATALOGUE, kinds_in
from pvefleet.core.findings.guests import STALE_GUEST_LOCK
from pvefleet.core.findings.health import SERVICE_DOWN
from pvefleet.core.findings.kind import Kind
from pvefleet.core.task_call import TaskCall
from tests.support.fixes import fix_problem, last_command
from tests.support.procedures import PROCEDURES

EXAMPLE_VALUES = {
    "account": "staging",
    "mount": "/srv/data",
    "address": "10.78.0.2",
    "arguments": ("100", "--storage", "pbs"),
    "aside": "rpool/data/old-vm-100-disk-0",
    "change": ("ha-manager", "rules", "remove", "keep"),
    "cluster": "prod",
    "dataset": "rpool/data/vm-100-disk-0",
    "device": "/dev/sdb",
    "domains": ("--domain", "pve02.example.com"),
    "file": "/etc/pve/nodes/pve03/qemu-server/100.conf",
    "folder": "/etc/pve/nodes/pve02/qemu-server/",
    "guest": 100,
    "guests": "100,101",
    "here": "dr",
    "job": "100-0",
    "link": 1,
    "lost": "pve03",
    "member": "pve01",
    "name": "pve02",
    "node": "pve02",
    "nodes": "pve01,pve02",
    "option": "enforce=0,unique=1",
    "options": ("--map-bridge", "vmbr1=vmbr0"),
    "own": "10.78.0.1",
    "owner": "pve01",
    "peer": "pve01",
    "pool": "vms",
    "port": 5406,
    "program": "qm",
    "run": "20261125-021304-7f3a",
    "schedule": "mon..fri 22",
    "server": "192.0.2.9",
    "snapshot": "before-upgrade",
    "source": "pve01",
    "standby": "dr",
    "stop": ("systemctl", "stop", "100.scope"),
    "storage": "local-zfs",
    "target": "pve03",
    "time": "03:10",
    "tool": "syncoid",
    "unit": "pveproxy",
    "units": ("pve-ha-crm",),
    "upid": "UPID:pve02:00001F40:0001E240:6565A1B0:vzdump:100:root@pam:",
    "vmid": 100,
    "kernel": "6.14.8-2-pve",
    "nic": "eno1",
    "path": "/nodes/pve02/tasks/UPID:pve02:00001F40:0001E240:6565A1B0:vzdump:100:root@pam:",
    "since": "@1795000000",
    "until": "@1795000020",
    "vmids": "100,101",
    "votes": 2,
}
"""An example value for each placeholder other than ``{subject}``."""
PLACEHOLDER = re.compile(r"\{([a-z]+)\}")
STATUS = pvefleet_step("List the offline nodes", TaskCall("cluster.status"))


def on_pve02(command: str) -> NextStep:
    return native_step("Run on pve02", command, node="pve02")


def placeholders_of(kind: Kind) -> set[str]:
    return set(PLACEHOLDER.findall(fix_text(kind.fix)))


def is_translated(kind: Kind) -> bool:
    return all(translator("fr")(step.sentence) != translator("en")(step.sentence) for step in kind.fix)


@pytest.mark.parametrize(
    ("fix", "reason"),
    [
        ([manual_step("Check again in ten seconds")], "there is no command"),
        ([STATUS], ""),
        ([manual_step("List the offline nodes: fab cluster.status")], "a command is not marked"),
        ([pvefleet_step("", TaskCall("cluster.status lists nodes"))], "lists"),
        ([STATUS, manual_step("Then restart the node")], "does not end in a command"),
        ([pvefleet_step("", TaskCall("cluster.state"))], "there is no cluster.state"),
        ([pvefleet_step("", "systemctl start pve-cluster")], "does not run pvefleet"),
        ([on_pve02("systemctl start pve-cluster")], ""),
        ([on_pve02("systemctl start pve-cluster; journalctl -n 50")], ""),
        ([on_pve02("start pve-cluster")], "start is no program"),
        ([on_pve02("systemctl start pve-cluster.")], "ends in a full stop"),
        ([native_step("Start pmxcfs", "systemctl start pve-cluster", node="")], "has no node"),
        ([native_step("Start pmxcfs", "systemctl start pve-cluster", node="pve02")], "does not name pve02"),
        ([pvefleet_step("", TaskCall("replication.create GUEST NODE"))], "is no real name"),
        ([pvefleet_step("", TaskCall("cluster.qdevice-setup IP --install"))], ""),
        ([manual_step("Correct hosts.toml"), STATUS], ""),
    ],
)
def test_fix_validation_accepts_only_fixes_that_end_in_a_valid_command(fix: list[NextStep], reason: str) -> None:
    problem = fix_problem(SERVICE_DOWN.finding("pve02", "a message", fix=tuple(fix)))

    assert (reason in problem) if reason else problem == ""


@pytest.mark.parametrize("kind", CATALOGUE, ids=str)
def test_fix_of_every_finding_kind_ends_in_a_command_that_can_be_pasted(kind: Kind) -> None:
    assert placeholders_of(kind) <= {"subject", *EXAMPLE_VALUES}
    assert fix_problem(kind.finding("pve02", "it is so", **EXAMPLE_VALUES)) == ""


@pytest.mark.parametrize("kind", list(filter(is_translated, CATALOGUE)), ids=str)
def test_french_fix_of_a_finding_has_the_same_commands_as_the_english_fix(kind: Kind) -> None:
    english = kind.finding("pve02", "it is so", **EXAMPLE_VALUES)

    french = kind.translate_fix(english, translator("fr"))

    assert french.fix != english.fix
    assert "{" not in french.fix
    assert french.commands == english.commands
    assert last_command(french)


def test_fix_of_a_finding_stays_in_english_unless_all_its_steps_are_translated() -> None:
    for kind in CATALOGUE:
        english = kind.finding("pve02", "it is so", **EXAMPLE_VALUES)
        assert is_translated(kind) or kind.translate_fix(english, translator("fr")) == english


WITHOUT_PREREQUISITES = {
    # These act on a node that is not a member, or are advised only by the pre-checks of another change.
    *("cluster.acme-register", "cluster.change-link", "cluster.create", "cluster.join", "cluster.reset"),
    *("guest.migrate", "guest.salvage", "ha.disarm", "node.drain", "node.shutdown", "node.update"),
    *("snapshot.create", "snapshot.prune", "snapshot.rollback"),
    # These diagnose the state themselves, and wait for quorum or lead to it.
    *("cluster.start", "guest.failover", "ha.recover", "node.restore"),
}


def test_every_change_that_a_fix_advises_has_its_prerequisites_declared() -> None:
    advised = {step.task for kind in CATALOGUE for step in kind.generic_fix}

    assert {task for task in advised.intersection(PROCEDURES) if not ns[task].traits.needs} <= WITHOUT_PREREQUISITES


def test_finding_with_a_custom_fix_keeps_that_fix_untranslated() -> None:
    unlock = pvefleet_step("", TaskCall("snapshot.unlock {subject}"), condition="When {node} is online")
    finding = STALE_GUEST_LOCK.finding("100", "m", fix=(unlock,), node="pve02")

    assert STALE_GUEST_LOCK.translate_fix(finding, lambda _text: "anything:") == finding
    assert finding.fix == "When pve02 is online: fab snapshot.unlock 100"


def test_generic_fix_shows_unfilled_placeholders_in_upper_case() -> None:
    assert fix_text(SERVICE_DOWN.generic_fix).endswith(" on SUBJECT: systemctl start UNIT; journalctl -u UNIT -n 50")


@pytest.mark.slow
def test_every_call_that_creates_a_finding_passes_all_placeholders_of_its_fix() -> None:
    """The operator would see an unfilled placeholder as an upper-case word instead of a real name."""
    missing = [
        f"{path.name}:{call.lineno}: {kind.code} lacks {', '.join(sorted(unfilled))}"
        for path in sorted(Path(pvefleet.__file__).parent.rglob("*.py"))
        for call, kind in _finding_calls(ast.parse(path.read_text(encoding="utf-8")))
        if (unfilled := _placeholders(call, kind) - {keyword.arg for keyword in call.keywords})
    ]

    assert missing == []


KINDS = {
    name: kind
    for area in vars(catalogue).values()
    if getattr(area, "__name__", "").startswith("pvefleet.core.findings.") and kinds_in(area)
    for name, kind in vars(area).items()
    if isinstance(kind, Kind)
}


def _finding_calls(tree: ast.Module) -> Iterator[tuple[ast.Call, Kind]]:
    """Yield each call of ``finding()`` once for every finding kind that the call expression names."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "finding":
            for name in ast.walk(node.func.value):
                if isinstance(name, ast.Name) and name.id in KINDS:
                    yield node, KINDS[name.id]


def _placeholders(call: ast.Call, kind: Kind) -> set[str]:
    custom_fix = next((keyword.value for keyword in call.keywords if keyword.arg == "fix"), None)
    if custom_fix is None:
        return placeholders_of(kind) - {"subject"}
    texts = (str(node.value) for node in ast.walk(custom_fix) if isinstance(node, ast.Constant))
    return set(PLACEHOLDER.findall(" ".join(texts))) - {"subject"}


def test_every_option_that_introduces_a_command_or_is_given_as_an_example_is_in_the_command() -> None:
    """A separate manual step, or the clause before an "or", describes an alternative to the command."""
    missing = []
    for kind in CATALOGUE:
        advised: list[str] = []
        for step in kind.fix:
            advised += re.findall(r"(?:as in|such as|for example:?) (--[a-z-]+)", step.text)
            if step.command:
                advised += re.findall(r"(?<!without )--[a-z-]+", step.text.rpartition(", or ")[2])
                missing += [(kind.code, option) for option in advised if option not in step.command.split()]
                advised = []

    assert missing == []
