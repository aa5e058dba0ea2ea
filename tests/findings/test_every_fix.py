"""Every fix ends in a command to paste, with real names in it, and the tool takes every command of ours."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

import pvefleet
from fabfile import ns
from pvefleet.app.registry import PROCEDURES
from pvefleet.cluster.fix_prerequisites import NEED_LEASE
from pvefleet.core.advice import NextStep, fix_text, manual_step, native_step, pvefleet_step
from pvefleet.findings import catalogue
from pvefleet.findings.catalogue import CATALOGUE, kinds_in
from pvefleet.findings.guests import STALE_GUEST_LOCK
from pvefleet.findings.health import SERVICE_DOWN
from pvefleet.findings.kind import Kind
from pvefleet.views.translation import translator
from tests.support.fixes import last_command, objection

REAL = {
    "account": "staging",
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
"""For each placeholder, beside ``{subject}``, what it may stand for."""
PLACEHOLDER = re.compile(r"\{([a-z]+)\}")
STATUS = pvefleet_step("List the offline nodes", "pvefleet cluster.status")


def on_pve02(command: str) -> NextStep:
    return native_step("Run on pve02", command, node="pve02")


def placeholders_of(kind: Kind) -> set[str]:
    return set(PLACEHOLDER.findall(fix_text(kind.fix)))


def is_translated(kind: Kind) -> bool:
    return all(translator("fr")(step.sentence) != translator("en")(step.sentence) for step in kind.fix)


@pytest.mark.parametrize(
    ("fix", "why"),
    [
        ([manual_step("Check again in ten seconds")], "there is no command"),
        ([STATUS], ""),
        ([manual_step("List the offline nodes: fab cluster.status")], "a command is not marked"),
        ([pvefleet_step("", "pvefleet cluster.status lists nodes")], "lists"),
        ([STATUS, manual_step("Then restart the node")], "does not end in a command"),
        ([pvefleet_step("", "pvefleet cluster.state")], "there is no cluster.state"),
        ([pvefleet_step("", "systemctl start pve-cluster")], "does not run pvefleet"),
        ([on_pve02("systemctl start pve-cluster")], ""),
        ([on_pve02("systemctl start pve-cluster; journalctl -n 50")], ""),
        ([on_pve02("start pve-cluster")], "start is no program"),
        ([on_pve02("systemctl start pve-cluster.")], "ends in a full stop"),
        ([native_step("Start pmxcfs", "systemctl start pve-cluster", node="")], "has no node"),
        ([native_step("Start pmxcfs", "systemctl start pve-cluster", node="pve02")], "does not name pve02"),
        ([pvefleet_step("", "pvefleet replication.create GUEST NODE")], "is no real name"),
        ([pvefleet_step("", "pvefleet cluster.qdevice-setup IP --install")], ""),
        ([manual_step("Correct hosts.toml"), STATUS], ""),
    ],
)
def test_what_a_fix_has_to_be(fix: list[NextStep], why: str) -> None:
    found = objection(SERVICE_DOWN.finding("pve02", "a message", fix=tuple(fix)))

    assert (why in found) if why else found == ""


@pytest.mark.parametrize("kind", CATALOGUE, ids=str)
def test_every_fix_ends_in_a_command_to_paste(kind: Kind) -> None:
    assert placeholders_of(kind) <= {"subject", *REAL}
    assert objection(kind.finding("pve02", "it is so", **REAL)) == ""


@pytest.mark.parametrize("kind", list(filter(is_translated, CATALOGUE)), ids=str)
def test_a_fix_in_another_language_ends_in_the_same_command(kind: Kind) -> None:
    english = kind.finding("pve02", "it is so", **REAL)

    french = kind.translate_fix(english, translator("fr"))

    assert french.fix != english.fix
    assert "{" not in french.fix
    assert french.commands == english.commands
    assert last_command(french)


def test_a_fix_is_not_translated_in_part() -> None:
    for kind in CATALOGUE:
        english = kind.finding("pve02", "it is so", **REAL)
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

    assert advised.intersection(PROCEDURES) - NEED_LEASE - WITHOUT_PREREQUISITES == set()
    assert set(ns.task_names) >= NEED_LEASE


def test_a_fix_of_its_own_is_told_as_it_is() -> None:
    unlock = pvefleet_step("", "pvefleet snapshot.unlock {subject}", condition="When {node} is online")
    finding = STALE_GUEST_LOCK.finding("100", "m", fix=(unlock,), node="pve02")

    assert STALE_GUEST_LOCK.translate_fix(finding, lambda _text: "anything:") == finding
    assert finding.fix == "When pve02 is online: fab snapshot.unlock 100"


def test_what_nobody_has_named_is_a_word_in_capitals() -> None:
    assert fix_text(SERVICE_DOWN.generic_fix).endswith(" on SUBJECT: systemctl start UNIT; journalctl -u UNIT -n 50")


@pytest.mark.slow
def test_who_makes_a_finding_names_all_that_its_fix_has() -> None:
    """A placeholder that nobody fills is a word in capitals on the operator's screen."""
    missing = [
        f"{path.name}:{call.lineno}: {kind.code} lacks {', '.join(sorted(lacks))}"
        for path in sorted(Path(pvefleet.__file__).parent.rglob("*.py"))
        for call, kind in _made(ast.parse(path.read_text(encoding="utf-8")))
        if (lacks := _placeholders(call, kind) - {one.arg for one in call.keywords})
    ]

    assert missing == []


KINDS = {
    name: kind
    for area in vars(catalogue).values()
    if getattr(area, "__name__", "").startswith("pvefleet.findings.") and kinds_in(area)
    for name, kind in vars(area).items()
    if isinstance(kind, Kind)
}


def _made(tree: ast.Module) -> Iterator[tuple[ast.Call, Kind]]:
    """Yield each call that makes a finding, with each kind that it may be of, as far as the call itself names them."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) and node.func.attr == "finding":
            for name in ast.walk(node.func.value):
                if isinstance(name, ast.Name) and name.id in KINDS:
                    yield node, KINDS[name.id]


def _placeholders(call: ast.Call, kind: Kind) -> set[str]:
    own = next((one.value for one in call.keywords if one.arg == "fix"), None)
    if own is None:
        return placeholders_of(kind) - {"subject"}
    texts = (str(node.value) for node in ast.walk(own) if isinstance(node, ast.Constant))
    return set(PLACEHOLDER.findall(" ".join(texts))) - {"subject"}
