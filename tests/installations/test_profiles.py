"""On each healthy installation, a command works or says why it does not apply. Changes are only planned."""

from __future__ import annotations

import json
import re
import shlex
import tomllib
from pathlib import Path

import pytest

from fabfile import ns
from tests.advice.follower import Reply
from tests.advice.memory_backend import MemoryBackend
from tests.commands.ha import NO_HA
from tests.commands.record import Coverage
from tests.commands.table import COMMANDS, profile_lines
from tests.installations.profiles import LINKED_CLONE, PROFILES, installed

pytestmark = pytest.mark.slow

REPORTS = [command.name for command in COMMANDS if command.profiles is Coverage.REPORT]
NOT_PLANNED = {command.name for command in COMMANDS if command.profiles is Coverage.NOT_PLANNED}
COMMAND_LINES, ON_THE_LAB = profile_lines(on_lab=False), profile_lines(on_lab=True)
WITH_A_SNAPSHOT = ("snapshot.config 101 before", "snapshot.delete 101 before", "snapshot.rollback 101 before")
WITH_A_RULE = ("ha.set-rule near --strict", "ha.remove-rule near")
FILES = {"ha.toml": 'guests = "100-102"\n', "jobs.toml": '[[copies]]\nguests = "100"\nnodes = ["pve01", "LAST"]\n'}
RUNBOOKS = sorted(path.stem for path in (Path(__file__).parents[2] / "runbooks").glob("*.md") if "." not in path.stem)
RUNBOOK_TASKS = ("runbook.show", "runbook.print", "runbook.run")
PARAMETERS = {"node": "LAST", "guest": "100", "job": "100-0", "storage": "guests", "backup": "file", "osd": "0"}
WITH_CEPH = {name for name in RUNBOOKS if name.startswith("ceph-")}
QUORUM_LOSS = {"lost-quorum", "lost-quorum-qdevice", "lost-quorum-two-nodes"}
WITH_PEERS = {
    *("change-corosync-addresses", "ha-failover-test", "lost-node", "replace-node", "rolling-reboot", "split-brain")
}
INAPPLICABLE = {
    "standalone": WITH_CEPH | QUORUM_LOSS | WITH_PEERS | {"replication-broken", "storage-hangs"},
    "two nodes": WITH_CEPH | (QUORUM_LOSS - {"lost-quorum-qdevice"}) | {"storage-hangs"},
    "nfs": WITH_CEPH | (QUORUM_LOSS - {"lost-quorum"}) | {"replication-broken"},
    "ceph": (QUORUM_LOSS - {"lost-quorum"}) | {"replication-broken", "storage-hangs"},
}
"""The runbooks that each profile refuses, besides the upgrade from Proxmox VE 8 and those for two sites."""
UNREAD = re.compile(r"could not (be )?read|internal error")


def run(backend: MemoryBackend, line: str) -> Reply:
    arguments = shlex.split(
        line.replace("LAST", list(backend.model.nodes)[-1]).replace("FOLDER", str(backend.directory))
    )
    return backend.pvefleet([*arguments, *(["--plan"] if ns[arguments[0]].changes else [])])


@pytest.mark.parametrize("profile", PROFILES)
def test_report_commands_exit_0_on_each_type_of_healthy_installation(profile: str, tmp_path: Path) -> None:
    backend = installed(tmp_path, PROFILES[profile])

    replies = {line: run(backend, line) for line in REPORTS}

    assert {line: reply.problems or reply.stderr for line, reply in replies.items() if reply.exit_code} == {}


@pytest.mark.parametrize("profile", PROFILES)
def test_each_command_plans_successfully_or_gives_the_expected_refusal_on_each_installation_type(
    profile: str, tmp_path: Path
) -> None:
    backend, unexpected = installed(tmp_path, PROFILES[profile]), {}
    backend.settings = '[clusters.lab.snapshots.daily]\nguests = "@all"\nkeep_daily = 7\n'
    for name, text in FILES.items():
        (tmp_path / name).write_text(text.replace("LAST", list(backend.model.nodes)[-1]))

    for line, reasons in COMMAND_LINES.items():
        reply, reason = run(backend, line), reasons.get(profile, "")
        output = f"{reply.stderr} {json.dumps([reply.document.get(key) for key in ('refusals', 'findings', 'guests')])}"
        if bool(reply.exit_code) != bool(reason) or reason not in output or UNREAD.search(output):
            unexpected[line] = f"exit {reply.exit_code}: {output}"

    assert unexpected == {}


@pytest.mark.parametrize("profile", PROFILES)
def test_snapshot_config_delete_and_rollback_accept_a_linked_clone_on_each_installation_type(
    profile: str, tmp_path: Path
) -> None:
    backend = installed(tmp_path, PROFILES[profile])
    backend.model.add_snapshot(LINKED_CLONE, "before")

    replies = {line: run(backend, line) for line in WITH_A_SNAPSHOT}

    assert {line: reply.problems or reply.stderr for line, reply in replies.items() if reply.exit_code} == {}


@pytest.mark.parametrize("profile", PROFILES)
def test_ha_set_rule_and_remove_rule_plan_successfully_only_on_installation_types_with_ha_guests(
    profile: str, tmp_path: Path
) -> None:
    backend = installed(tmp_path, PROFILES[profile])
    backend.pvefleet(["ha.add-rule", "near", "--guests", "100", "--prefer", "pve01", "--yes"])

    for line in WITH_A_RULE:
        reply = run(backend, line)

        assert "HA rule near does not exist" in reply.stderr if profile in NO_HA else reply.exit_code == 0


def test_every_command_is_covered_by_the_installation_type_tests_or_explicitly_exempt() -> None:
    lines = (*REPORTS, *COMMAND_LINES, *WITH_A_SNAPSHOT, *WITH_A_RULE, *ON_THE_LAB, "cluster.discover", *RUNBOOK_TASKS)

    assert {line.split()[0] for line in lines} ^ set(ns.task_names) == NOT_PLANNED


@pytest.mark.parametrize("profile", PROFILES)
def test_runbook_show_renders_each_runbook_or_says_that_it_does_not_apply_to_the_installation_type(
    profile: str, tmp_path: Path
) -> None:
    backend, refusals = installed(tmp_path, PROFILES[profile]), {}

    for name in RUNBOOKS:
        front_matter = (Path(__file__).parents[2] / f"runbooks/{name}.md").read_text().split("+++")[1]
        declared = tomllib.loads(front_matter).get("parameters", {})
        keys = [key for key in PARAMETERS if key in declared and (key == "node" or "default" not in declared[key])]
        reply = run(backend, f"runbook.show {name} " + " ".join(f"--set {key}={PARAMETERS[key]}" for key in keys))
        if refusal := reply.stderr if reply.exit_code else reply.document.get("refusal"):
            refusals[name] = refusal

    assert refusals.keys() == INAPPLICABLE[profile] | {"upgrade-8-to-9", "site-lost", "site-return"}
    assert [text for text in refusals.values() if not re.search("does not apply|no such job", text)] == []


@pytest.mark.parametrize("language", ["en", "fr"])
@pytest.mark.parametrize("task", RUNBOOK_TASKS)
@pytest.mark.parametrize(
    "runbook",
    [
        "restore-node --set node=pve01",
        "cluster-lost --set backup=file",
        "guest-from-backup --set guest=100",
        "nodes-rebooted",
    ],
    ids=lambda line: line.split()[0],
)
def test_a_runbook_for_a_standalone_host_does_not_wait_for_corosync(
    runbook: str, task: str, language: str, tmp_path: Path
) -> None:
    plan = " --plan" if task == "runbook.run" else ""

    reply = run(installed(tmp_path, PROFILES["standalone"]), f"{task} {runbook} --language {language}{plan}")

    assert reply.exit_code == 0, reply.stderr
    assert not re.findall(
        r"corosync-quorumtool -[sl]\b[^\"]*|start corosync|corosync is running|corosync links",
        json.dumps(reply.document),
    )
