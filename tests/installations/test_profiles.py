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
from tests.installations.lab_commands import ON_THE_LAB
from tests.installations.profiles import LINKED_CLONE, PROFILES, installed

pytestmark = pytest.mark.slow

ALONE = {"standalone": "this command needs a cluster, but pve01 is a standalone host"}
CLONE = {"two nodes": "is a linked clone of base-900-disk-0"}
ARMED = dict.fromkeys(("nfs", "ceph"), "the HA watchdog on pve01 is armed")
NO_HA = dict.fromkeys(("standalone", "two nodes"), "is not an HA resource")
NO_GROUPS = dict.fromkeys(PROFILES, "has replaced HA groups with HA rules")
NO_JOB = ALONE | dict.fromkeys(("nfs", "ceph"), "replication job '100-0' does not exist")


def in_clusters(reason: str) -> dict[str, str]:
    return dict.fromkeys(("two nodes", "nfs", "ceph"), reason)


REPORTS = (
    *("cluster.acme-status", "cluster.certs", "cluster.check", "cluster.compare", "cluster.links", "cluster.list"),
    *("cluster.nodes", "cluster.status", "guest.backups", "guest.list", "ha.groups", "ha.rules", "ha.status"),
    *("node.check-boot", "node.check-db", "replication.list", "replication.status", "run.list", "runbook.list"),
    *("run.clean", "run.resume", "run.show", "run.undo", "snapshot.list", "snapshot.orphans"),
)
COMMANDS: dict[str, dict[str, str]] = {
    "cluster.acme-order pve01": dict.fromkeys(PROFILES, "no ACME domain is configured"),
    "cluster.acme-register admin@example.com": {},
    "cluster.cert-delete pve01": {},
    "cluster.create lab pve01": in_clusters("a cluster named lab already exists"),
    "cluster.expected 1": ALONE | in_clusters("all nodes are online"),
    "cluster.refresh-node pve01": ALONE,
    "cluster.remove pve01 --drain": ALONE | in_clusters("no BMC is configured"),
    "cluster.renew-certs": {},
    "cluster.reset pve01": {"standalone": "already standalone"} | in_clusters("still a member"),
    "cluster.restart-corosync": ALONE | ARMED,
    "cluster.set-totem --set token=5000": ALONE,
    "cluster.shutdown": {},
    "cluster.shutdown --emergency --deadline 300": {},
    "cluster.start --plan": {},
    "cluster.test-link pve01 --link 0": ALONE | ARMED,
    "guest.failback pve01": {},
    "guest.failover pve01": ALONE | in_clusters("pve01 is still running"),
    "guest.migrate 100,102": ALONE,
    "guest.migrate 101": ALONE | CLONE,
    "guest.reboot 100-102": {},
    "guest.restore 100 --as 200": {},
    "guest.restore 101 --as 200": {},
    "guest.restore 102 --as 200": {},
    "guest.restore 900": {},
    "guest.restore 100-102 --test": {},
    "guest.resume 100": {},
    "guest.salvage pve01": ALONE,
    "guest.shutdown 100-102": {},
    "guest.start 100-102": {},
    "guest.stop 100-102": {},
    "guest.switchover 102 LAST": {},
    "guest.unlock 100": {},
    "ha.add 101,102": {},
    "ha.add-rule near --guests 100 --prefer pve01": dict.fromkeys(NO_HA, "are not HA resources"),
    "ha.arm": {},
    "ha.add-group web --guests 100 --prefer pve01": NO_GROUPS,
    "ha.disable 100": NO_HA,
    "ha.disarm": {},
    "ha.enable 100": NO_HA,
    "ha.maintenance pve01 on": ALONE | CLONE,
    "ha.migrate 100 LAST": NO_HA,
    "ha.recover 100 --plan": NO_HA,
    "ha.relocate 100 LAST": NO_HA,
    "ha.remove 100": {},
    "ha.remove-group web": NO_GROUPS,
    "ha.set 100 --failback no": NO_HA,
    "ha.set-group web --add-guests 100": NO_GROUPS,
    "ha.what-if --lost pve01": ALONE,
    "ha.wizard --answers FOLDER/ha.toml --plan": {},
    "node.drain pve01": ALONE | CLONE,
    "node.evidence pve01": dict.fromkeys(PROFILES, "it shows signs of life"),
    "node.power pve01 off --plan": dict.fromkeys(PROFILES, "no BMC is configured"),
    "node.reboot pve01 --update --stop-rest": ALONE,
    "node.repair-db pve01": {},
    "node.restore pve01": {},
    "node.shutdown pve01 --stop-rest": ALONE,
    "node.undrain pve01": ALONE,
    "node.update pve01": {},
    "replication.apply FOLDER/jobs.toml": ALONE | dict.fromkeys(("nfs", "ceph"), "no volume on local ZFS"),
    "replication.create 100 LAST": ALONE | in_clusters("no volume on local ZFS") | {"two nodes": "already replicates"},
    "replication.delete 100-0": NO_JOB,
    "replication.disable 100-0": NO_JOB,
    "replication.enable 100-0": NO_JOB,
    "replication.run 100-0": NO_JOB,
    "replication.schedule 100-0 */5": NO_JOB,
    "replication.update 100-0 --rate 10": NO_JOB,
    "runbook.drill": ALONE,
    "snapshot.apply daily": {},
    "snapshot.create 101 before": {},
    "snapshot.prune @all --keep-daily 7": {},
    "snapshot.unlock 100": {},
}
"""Each command line, with the reason for its refusal by profile. LAST stands for the last node."""
WITH_A_SNAPSHOT = ("snapshot.config 101 before", "snapshot.delete 101 before", "snapshot.rollback 101 before")
WITH_A_RULE = ("ha.set-rule near --strict", "ha.remove-rule near")
FILES = {"ha.toml": 'guests = "100-102"\n', "jobs.toml": '[[copies]]\nguests = "100"\nnodes = ["pve01", "LAST"]\n'}
NOT_PLANNED = {
    *("alert-rules", "completion", "emergency", "explain", "parse", "replication.explain-schedule", "runbook.lint"),
    *("guest.console", "node.record", "node.ssh", "node.test-alert", "run.pause", "run.report", "runbook.rehearse"),
}
"""Commands that read no node, or that have no plan and need a terminal, the agent, a run or their own lab."""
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

    for line, reasons in COMMANDS.items():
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
    lines = (*REPORTS, *COMMANDS, *WITH_A_SNAPSHOT, *WITH_A_RULE, *ON_THE_LAB, "cluster.discover", *RUNBOOK_TASKS)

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
