"""Tests for the pvefleet agent: installation, operation while nodes are dead or hung, and complete removal."""

from __future__ import annotations

import gzip
import os
import subprocess
import sys
import zipfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab.client import Lab
from pvefleet.facts.agent.alerts import ALERTS_DIRECTORY, SETTINGS_FILE
from pvefleet.facts.agent.black_box import FOLDER, LAST_SEEN
from tests.support.alert_receiver import CANARY, Receiver, lab_receiver
from tests.support.console import run_on_console
from tests.support.corosync_lab import sh
from tests.support.labs import mark_lab_for_replacement, run_on_all_nodes, will_be_replaced
from tests.support.waiting import wait_until
from tests.system.conftest import ROOT, Operator

pytestmark = [pytest.mark.lab, pytest.mark.timeout(400)]

KEYS = "/etc/ssh/pvefleet/authorized_keys.root"
_TRACES = f"find /etc/ssh /etc/systemd /usr/local {FOLDER} {ALERTS_DIRECTORY} -path '*pvefleet*'"
_TRACES += "; systemctl list-timers | grep pvefleet"


def list_agent_files(lab: Lab) -> list[bytes]:
    return [out for _, out, _ in run_on_all_nodes(lab, "sh", "-c", _TRACES)]


@pytest.fixture
def installed(operator: Operator, lab: Lab) -> Iterator[None]:
    """Install the agent on all nodes. After the test, uninstall it and assert that nothing is left behind."""
    before = list_agent_files(lab)
    result = operator.fab("node.install", "--yes")
    assert result.exit == 0, result.out + result.err
    yield
    if not will_be_replaced(lab):
        lab.restore()
        result = run_on_console(lab, "pve01", "pvefleet", "node.uninstall", "--yes")
        assert (result.exit, list_agent_files(lab)) == (0, before), result.out + result.err


@pytest.fixture
def receiver(operator: Operator, lab: Lab) -> Iterator[Receiver]:
    """An alert receiver on pve03, with matching alert settings on the workstation."""
    with lab_receiver(lab, "pve03") as receiver, receiver.configured(operator.hosts):
        yield receiver


@pytest.mark.story
def test_agent_on_a_console_reads_all_nodes_while_pmxcfs_hangs_on_two_of_them(
    operator: Operator, lab: Lab, receiver: Receiver, installed: None
) -> None:
    tested = operator.fab("node.test-alert")
    assert tested.exit == 0, tested.out + tested.err
    assert sorted(alert["node"] for alert in receiver.alerts() if alert["state"] == "test") == list(lab.names)

    lab.hang("pve01")
    lab.hang("pve02")

    status = run_on_console(lab, "pve01", "pvefleet", "cluster.status", "--json")

    assert (status.exit, status.document["nodes_read"]) == (5, 3)
    assert [subject for code, subject in status.findings if code == "AGT-I-0001"] == ["pve01", "pve02"]


def test_alert_secrets_stay_in_one_root_only_file(
    operator: Operator, lab: Lab, tmp_path: Path, receiver: Receiver, installed: None
) -> None:
    settings = operator.hosts.with_name("alerts.toml")
    hook = "cat >/root/hook.log; env >>/root/hook.log; cat /proc/[0-9]*/cmdline >>/root/hook.log; true"
    settings.write_text(f'{settings.read_text()}[command]\nrun = ["/bin/sh", "-c", "{hook}"]\n')
    receiver.respond("403")

    outputs = [
        operator.fab("-d", "node.install", "--yes"),
        tested := operator.fab("-d", "node.test-alert", "--json"),
        checked := operator.fab("-d", "cluster.check", "--json", "--record", str(tmp_path / "recording")),
        operator.fab("-d", "node.record"),
        backup := operator.fab("cluster.backup", "--to", str(tmp_path / "backup")),
    ]

    results = {(row["channel"], row["state"], row["note"]) for row in tested.document["results"]}
    refused = ("failed", "HTTP 403 Forbidden")
    assert (tested.exit, results) == (4, {("heartbeat", *refused), ("webhook", *refused), ("command", "delivered", "")})
    assert {("AGT-W-0004", "heartbeat"), ("AGT-W-0004", "webhook")} <= set(checked.findings)
    assert backup.exit == 0, backup.err
    assert [result for result in outputs if CANARY in result.out + result.err] == []
    files = [file for file in (*tmp_path.rglob("*"), *settings.with_name("operator").rglob("*")) if file.is_file()]
    assert [file for file in files if CANARY.encode() in _unpacked(file)] == []
    (box := tmp_path / "blackbox.zip").write_bytes(lab.exec("pve01", ["cat", f"{FOLDER}/blackbox.zip"])[1])
    assert CANARY.encode() not in _unpacked(box)
    assert CANARY not in sh(lab, "pve01", "journalctl; cat /root/hook.log")[1]
    assert sh(lab, "pve01", f"grep -rls {CANARY} /var /etc /run /tmp /root")[1].split() == [SETTINGS_FILE]
    assert sh(lab, "pve01", f"stat -c %a {ALERTS_DIRECTORY} {SETTINGS_FILE}")[1].split() == ["700", "600"]


def _unpacked(file: Path) -> bytes:
    data = file.read_bytes()
    if file.suffix != ".zip":
        return gzip.decompress(data) if file.suffix == ".gz" else data
    with zipfile.ZipFile(file) as archive:
        return b"".join(map(archive.read, archive.namelist()))


def test_reinstalling_the_agent_disables_alerts_only_if_the_settings_say_so(
    operator: Operator, lab: Lab, receiver: Receiver, installed: None
) -> None:
    settings = operator.hosts.with_name("alerts.toml")
    settings.write_text(f'{settings.read_text()}[prometheus]\nfile = "/tmp/agent.prom"\n')
    assert operator.fab("node.install", "pve02", "--yes").exit == 0
    sh(lab, "pve02", "touch /tmp/agent.prom")
    settings.unlink()

    kept = operator.fab("node.install", "pve02", "--yes", "--json")

    assert "alerts: unchanged (heartbeat, webhook, prometheus)" in kept.node("pve02")["note"]
    assert operator.fab("node.test-alert", "pve02").exit == 0

    settings.touch(0o600)
    settings.write_text("enabled = false\n")
    assert operator.fab("node.install", "pve02", "--yes").exit == 0

    assert operator.fab("node.test-alert", "pve02").exit == 3
    assert sh(lab, "pve02", "[ -e /tmp/agent.prom ]")[0] == 1
    assert ("AGT-W-0006", "alerts") in operator.fab("cluster.check", "--json").findings


@pytest.mark.usefixtures("installed")
def test_black_box_keeps_recording_after_a_node_dies_and_reports_its_last_guests(operator: Operator, lab: Lab) -> None:
    assert operator.status().findings == []
    assert sh(lab, "pve02", f"stat -c %a {FOLDER} {FOLDER}/blackbox.zip")[1].split() == ["700", "600"]

    lab.kill("pve01")

    newer = f"[ {FOLDER}/blackbox.zip -nt {LAST_SEEN}/pve01.zip ]"
    assert wait_until(lambda: sh(lab, "pve03", newer)[0] == 0, 120), "a new membership is written down"
    for arguments in (
        ("cluster.status",),
        ("guest.list",),
        ("replication.status",),
        ("guest.failover", "pve01", "--plan"),
    ):
        found = operator.fab("-t", "3", *arguments, "--json").document["findings"]
        (last_seen,) = (finding for finding in found if finding["code"] == "AGT-I-0001")
        assert last_seen["message"].startswith("pve01 had 2 guests (2 running) ")
        assert last_seen["evidence"] == ["100 web01: running", "103 dns01: running"]
    recorded = operator.fab(*last_seen["commands"][0].split()[1:], "--json")
    assert [row["state"] for row in recorded.document["guests"] if row["node"] == "pve01"] == ["running"] * 2
    assert ("NOD-E-0001", "pve01") in run_on_console(
        lab, "pve03", "pvefleet", "cluster.status", "--offline", FOLDER, "--json"
    ).findings


@pytest.mark.usefixtures("installed")
def test_outdated_agent_is_reported_and_can_be_updated_from_a_node_console(operator: Operator, lab: Lab) -> None:
    sh(lab, "pve02", f"echo 0.1.9 >{FOLDER}/version")
    status = operator.status()
    assert (status.exit, status.findings) == (0, [("AGT-I-0002", "pve02")])

    assert run_on_console(lab, "pve01", "pvefleet", "node.install", "pve02", "--yes").exit == 0

    assert operator.status().findings == []
    assert len({out for _, out, _ in run_on_all_nodes(lab, "sha256sum", "/usr/local/sbin/pvefleet")}) == 1
    assert sh(lab, "pve02", f"grep -c pvefleet-agent {KEYS}")[1].strip() == "3"


@pytest.mark.usefixtures("installed")
def test_agent_removes_the_ssh_key_of_a_former_member_and_keeps_the_operator_key(operator: Operator, lab: Lab) -> None:
    mark_lab_for_replacement()
    assert operator.fab("node.prepare", "pve02", "--yes").exit == 0
    before = sh(lab, "pve02", f"cat {KEYS}")
    sh(lab, "pve02", f"echo ssh-rsa AAAA pvefleet-agent:pve09 >>{KEYS}; sleep 1; touch /etc/corosync/corosync.conf")
    assert wait_until(lambda: sh(lab, "pve02", f"cat {KEYS}") == before, 60)

    assert operator.fab("node.uninstall", "pve02", "--yes").exit == 0

    assert "pvefleet-agent" not in sh(lab, "pve02", f"cat {KEYS}")[1]
    assert operator.fab("node.prepare", "pve02", "--plan", "--json").node("pve02")["state"] == "already"


def test_timer_starts_no_recording_while_the_installation_makes_the_first_one(operator: Operator, lab: Lab) -> None:
    """The installation ends before its recording, which leaves the node in the state of a slow installation."""
    without_recording = (
        "import os, pvefleet.features.agent.install_command as c; c.record_black_boxes = lambda _: os._exit(0)"
    )
    argv = [sys.executable, "-c", f"{without_recording}; from fabric.main import program; program.run()"]
    environment = os.environ | {"PVEFLEET_HOSTS": str(operator.hosts)}
    subprocess.run([*argv, "node.install", "pve02", "--yes"], cwd=ROOT, env=environment, check=True, timeout=120)

    status, files = sh(lab, "pve02", f"sh {FOLDER}/if-due && ls {FOLDER}")

    assert operator.fab("node.uninstall", "pve02", "--yes").exit == 0
    assert (status, "blackbox.zip" in files) == (0, False)


@pytest.mark.parametrize(
    ("fault", "repair", "message"),
    [
        ("mv /usr/bin/python3 /root", "mv /root/python3 /usr/bin", "python3 is not installed"),
        ("mount -t tmpfs -o size=1m full /usr/local/sbin", "umount /usr/local/sbin", "No space left on device"),
    ],
    ids=["no python3", "a full disk"],
)
def test_failed_agent_installation_leaves_no_files_on_the_node(
    operator: Operator, lab: Lab, fault: str, repair: str, message: str
) -> None:
    before = list_agent_files(lab)
    assert sh(lab, "pve02", fault)[0] == 0

    result = operator.fab("node.install", "pve02", "--yes", "--json")

    after = list_agent_files(lab)
    assert sh(lab, "pve02", repair)[0] == 0
    assert (result.exit, after) == (3, before)
    assert message in result.node("pve02")["note"]
