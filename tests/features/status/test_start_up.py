"""``cluster.status`` logs in and polls before it imports its checks, and imports no module of a rare case."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[3]
HOSTS = """\
known_hosts = "known_hosts"
[clusters.lab]
identity = "id_ed25519"
[clusters.lab.nodes.pve01]
address = "127.0.0.1:1"
"""
PROGRAM = """\
import importlib, json, os, sys, threading
from pvefleet.__main__ import main
from pvefleet.core.errors import Unreachable, UnreachableReason
from pvefleet.transport.ssh.node import SshNode

loaded, polled, exit_process = {}, threading.Event(), os._exit

def note(moment):
    loaded.setdefault(moment, [name for name in list(sys.modules) if name.startswith(("pvefleet.", "parsers."))])

def run(node, *_args, **_options):
    note("poll")
    polled.set()
    raise Unreachable(node.name, "no answer", reason=UnreachableReason.TIMEOUT)

def delay_checks_until_poll(event, arguments):
    if event == "import" and arguments[0] == "pvefleet.features.status.follow_up_command" and "login" in loaded:
        polled.wait(30)

def import_module(name, package=None, original=importlib.import_module):
    # This function raises no audit event.
    if name == "pvefleet.model.cluster":
        delay_checks_until_poll("import", ["pvefleet.features.status.follow_up_command"])
    return original(name, package)

def report(code):
    note("exit")
    with open(os.environ["LOADED"], "w") as file:
        json.dump(loaded, file)
    exit_process(code)

SshNode.connect_in_background, SshNode.run, os._exit = lambda _node: note("login"), run, report
sys.addaudithook(delay_checks_until_poll)
importlib.import_module = import_module
main()
"""
"""Runs the command line with a node that opens no connection, and notes the loaded modules at each moment."""

CHECKS = (
    "pvefleet.model.",
    "pvefleet.features.diagnosis.",
    "pvefleet.core.findings.",
    "pvefleet.features.guests.",
    "pvefleet.features.ha.",
)
RARE_CASES = (
    "pvefleet.features.anonymize.command",
    "pvefleet.cli.node_inventory",
    "pvefleet.cli.other_clusters",
    "pvefleet.model.ceph.faults",
    "pvefleet.core.evidence",
    "pvefleet.features.certificates.sources.certificates",
    "pvefleet.features.anonymize",
    "pvefleet.transport.ssh.system_node",
    "pvefleet.features.guests.selector",
)


def modules_of_status(directory: Path, *options: str) -> dict[str, list[str]]:
    """Return the project's modules that are loaded at the first login, at the first poll and at the exit."""
    hosts, loaded = directory / "hosts.toml", directory / "loaded.json"
    hosts.write_text(HOSTS)
    variables = {"PVEFLEET_HOSTS": str(hosts), "XDG_STATE_HOME": str(directory), "LOADED": str(loaded)}
    argv = [sys.executable, "-c", PROGRAM, "cluster.status", "--json", *options]
    result = subprocess.run(argv, cwd=ROOT, env=os.environ | variables, capture_output=True, text=True, check=False)
    assert '"kind": "StatusReport"' in result.stdout, result.stderr
    return dict(json.loads(loaded.read_text()))


@pytest.fixture(scope="module")
def live(tmp_path_factory: pytest.TempPathFactory) -> dict[str, list[str]]:
    return modules_of_status(tmp_path_factory.mktemp("live"))


def test_login_starts_before_facts_parsers_and_checks_are_imported(live: dict[str, list[str]]) -> None:
    assert [name for name in live["login"] if name.startswith(("pvefleet.facts.", "parsers.", *CHECKS))] == []


def test_poll_starts_before_the_checks_are_imported(live: dict[str, list[str]]) -> None:
    assert [name for name in live["poll"] if name.startswith(CHECKS) and ".sources" not in name] == []


def test_live_status_imports_no_module_of_a_rare_case(live: dict[str, list[str]]) -> None:
    assert set(live["exit"]) & {*RARE_CASES, "pvefleet.facts.replay.recording"} == set()


def test_replay_imports_only_the_sections_that_a_live_status_reads(live: dict[str, list[str]], tmp_path: Path) -> None:
    replayed = modules_of_status(tmp_path, "--replay", "docs/recordings/healthy")

    additional = {name for name in replayed["exit"] if name.startswith("pvefleet.facts.")} - set(live["exit"])
    assert additional == {
        # The redaction needs the document format of the changes, but not their section.
        "pvefleet.facts.changes",
        "pvefleet.facts.changes.document",
        "pvefleet.facts.changes.file_content",
        "pvefleet.facts.changes.items",
        # The conversion of old outputs needs the list of sshd's messages.
        "pvefleet.facts.pve.ssh_journal",
        "pvefleet.facts.replay",
        "pvefleet.facts.replay.file_limits",
        "pvefleet.facts.replay.older_outputs",
        "pvefleet.facts.replay.recording",
        "pvefleet.facts.replay.redaction",
    }
