"""Tests for guessed command lines: aliases, suggestions and native commands."""

from __future__ import annotations

import re
from itertools import product

import pytest
from invoke import Collection, Task

from fabfile import ns
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.command_line import with_task_first
from pvefleet.cli.guesses.aliases import NOUNS, REPORTS
from pvefleet.cli.guesses.native import EQUIVALENTS
from pvefleet.cli.guesses.suggestions import ELSEWHERE
from pvefleet.cli.guesses.topics import TOPICS
from pvefleet.cli.parse_errors import unknown_command_error
from pvefleet.core.program import PROGRAM
from tests.support.forked import pvefleet


def resolved(typed: str, tasks: Collection = ns) -> str:
    return " ".join(with_task_first(typed.split(), tasks, ()))


def hint(typed: str) -> str:
    assert resolved(typed) == typed
    return unknown_command_error(typed.split(), ns).hint.replace(PROGRAM, "pvefleet")


@pytest.mark.parametrize(
    ("typed", "command"),
    [
        ("check --only QUO", "cluster.check --only QUO"),
        ("doctor", "cluster.check"),
        ("node list", "cluster.nodes"),
        ("--json node.list", "cluster.nodes --json"),
        ("get nodes", "cluster.nodes"),
        ("guest show 100", "guest.list 100"),
        ("guest status 100", "guest.list 100"),
        ("guest config 100", "snapshot.config --name=current 100"),
        ("vm list", "guest.list"),
        ("vms", "guest.list"),
        ("vm.start 100", "guest.start 100"),
        ("ct shutdown 102 --yes", "guest.shutdown 102 --yes"),
        ("snapshots 100", "snapshot.list 100"),
        ("ha list", "ha.status"),
        ("cluster quorum", "cluster.status"),
        ("node logs pve01", "cluster.logs pve01"),
    ],
)
def test_alias_runs_its_command(typed: str, command: str) -> None:
    assert resolved(typed) == command


@pytest.mark.slow
def test_no_other_alias_runs_a_change() -> None:
    verbs = {name.partition(".")[2] for name in ns.task_names if "." in name and not ns[name].read_only}
    for noun, verb in product(("vms", "nodes", "snapshots"), verbs):
        assert resolved(f"{noun} {verb} 100") == f"{noun} {verb} 100"


def test_alias_does_not_hide_a_task_of_the_operator() -> None:
    backups = Collection("backups", make=Task(lambda _context: None, default=True))
    tasks = Collection(*ns.collections.values(), backups, check=Task(lambda _context: None, aliases=["health"]))

    assert [resolved(word, tasks) for word in ("check", "health", "backups")] == ["check", "health", "backups"]


@pytest.mark.parametrize(
    ("typed", "suggested"),
    [
        ("snapshot rm 100 old", "snapshot.delete"),
        ("snapshots delete 100 old", "snapshot.delete"),
        ("snapshot restore", "snapshot.rollback"),
        ("replication add", "replication.create"),
        ("replication sync", "replication.run"),
        ("cluster add", "cluster.join"),
        ("cluster add link", "cluster.add-link"),
        ("cluster qdevice", "cluster.qdevice-status"),
        ("cluster qdevice setup", "cluster.qdevice-setup"),
        ("link add", "cluster.add-link"),
        ("ha rule add", "ha.add-rule"),
        ("ha rule list", "ha.rules"),
        ("node delete pve03", "cluster.remove"),
        ("ct stop @all", "guest.stop"),
        ("restart vm 100", "guest.reboot"),
        ("cordon pve01", "node.drain"),
        ("guest strat", "guest.start"),
        ("guest stat", "guest.list"),
        ("gust.migrate", "guest.migrate"),
        ("stauts", "cluster.status"),
        ("explian", "explain"),
    ],
)
def test_unknown_command_gets_the_intended_command_as_a_suggestion(typed: str, suggested: str) -> None:
    assert hint(typed) == f"did you mean {suggested}?"


@pytest.mark.parametrize("typed", ["guest delete 100", "guest create", "guest clone 100"])
def test_request_without_a_command_gets_no_similar_change(typed: str) -> None:
    assert hint(typed) == "to list the commands: pvefleet help guest"


@pytest.mark.slow
@pytest.mark.parametrize(
    "verb", ["shwo", "stats", "lst", "updates", "reboots", "show-link", "list-group", "link list", "cert show"]
)
def test_request_for_a_report_is_never_answered_with_a_change(verb: str) -> None:
    hints = [unknown_command_error([noun, *verb.split()], ns).hint for noun in (*REPORTS, *NOUNS)]
    hints = [hint for hint in hints if not hint.endswith("--plan")]

    assert [name for name in re.findall(r"\w+\.[\w-]+", " ".join(hints)) if not ns[name].read_only] == []


@pytest.mark.parametrize(
    ("typed", "expected"),
    [
        ("pvesr status", "pvefleet replication.status"),
        ("qm listsnapshot 100", "pvefleet snapshot.list 100"),
        ("pct rollback 102", "pvefleet snapshot.rollback 102 NAME"),
        ("ha-manager migrate vm:100 pve02", "pvefleet ha.migrate 100 pve02"),
        ("pvecm add pve01", "pvefleet cluster.join NEW_NODE"),
        ("pvesr delete 100-0 --keep", "without --keep, the equivalent command is: pvefleet replication.delete 100-0"),
        ("qm clone 100 200", "pvefleet cluster.exec NODE -- qm clone 100 200"),
        ("backup.run 100", "pvefleet cluster.exec NODE -- vzdump VMID"),
        ("vm backup 100", "vzdump"),
        ("ceph status", "pvefleet cluster.check"),
        ("ha fencing", "pvefleet ha.status"),
        ("storage list", "pvefleet status --wide"),
    ],
)
def test_native_command_or_topic_gets_a_command_line_as_a_hint(typed: str, expected: str) -> None:
    assert expected in hint(typed)


def test_every_hinted_command_line_is_valid() -> None:
    assert {*ELSEWHERE.values(), *REPORTS.values()} <= set(ns.task_names)
    for line in {*EQUIVALENTS.values(), *(topic.command for topic in TOPICS)}:
        ChildCommands(ns).parse(resolved(line).split())


def test_job_is_accepted_as_an_argument_and_vmstate_means_ram() -> None:
    parse = ChildCommands(ns).parse

    assert parse(["replication.log", "101-0"]) == parse(["replication.log", "--job", "101-0"])
    assert parse(["snapshot.create", "100", "old", "--vmstate"])["ram"] is True
    assert [parse(["snapshot.create", "100", "old", "--vmstate", value])["ram"] for value in "01"] == [False, True]
    assert parse(["cluster.expected", "--yes", "1"])["votes"] == "1"


def test_error_for_a_missing_argument_explains_its_values() -> None:
    assert "on: move all guests off the node" in pvefleet("ha", "maintenance", "pve01").err
