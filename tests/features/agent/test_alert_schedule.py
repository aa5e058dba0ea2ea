"""The timer's script starts an alert check only if alerts are configured and it is this node's turn."""

from __future__ import annotations

import os
import subprocess
import time
from pathlib import Path

import pytest

from pvefleet.features.agent.alerts.shared_state import RUNTIME_DIRECTORY
from pvefleet.features.agent.installation import if_due_script
from tests.support.waiting import HANG_TIMEOUT_SECONDS

pytestmark = pytest.mark.clocked


def write_file(file: Path, text: str = "", *, ago: float = 0) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)
    file.chmod(0o755)
    os.utime(file, (time.time() - ago,) * 2)


def set_first_run(root: Path, *, ago: int, boot_id: str = "") -> None:
    boot_id = boot_id or Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    write_file(root / "lib/pvefleet/agent/first-run", f"{int(time.time()) - ago} {boot_id}\n", ago=ago)


def run_timer_script(root: Path, program: str = "", members: range = range(2, 4)) -> list[str]:
    """Run the script on a node with these corosync members. Return the arguments of each start of pvefleet."""
    write_file(root / "bin/pvefleet", f'#!/bin/sh\n{program}\necho "$*" >>{root}/calls\n')
    rows = "".join(f"\n  {nodeid}  1 pve{nodeid:02}" for nodeid in members)
    write_file(root / "bin/corosync-quorumtool", f"#!/bin/sh\necho '    Nodeid Votes Name{rows}'\n")
    write_file(root / "calls")
    (root / "lib/pvefleet/agent").mkdir(parents=True, exist_ok=True)
    text = if_due_script("pvefleet", "keys").replace("/var/lib", f"{root}/lib").replace("/etc", str(root))
    argv = ["/bin/sh", "-c", text.replace(RUNTIME_DIRECTORY, f"{root}/run")]
    subprocess.run(argv, check=False, timeout=HANG_TIMEOUT_SECONDS, env={"PATH": f"{root}/bin:/usr/bin:/bin"})
    return (root / "calls").read_text().splitlines()


@pytest.fixture
def node(tmp_path: Path) -> Path:
    write_file(tmp_path / "lib/pvefleet/alerts/settings.json")
    set_first_run(tmp_path, ago=3600)
    return tmp_path


def test_agent_timer_only_writes_the_black_box_if_alerts_are_not_configured(tmp_path: Path) -> None:
    assert run_timer_script(tmp_path) == ["node.record"]
    assert not (tmp_path / "run").exists()


@pytest.mark.parametrize(
    ("schedule", "checked", "formed", "is_due"),
    [
        ("287 0", 100, 900, False),
        ("287 0", 290, 900, True),
        ("22 0", 25, 900, True),
        ("22 1 2", 25, 900, False),
        ("22 1 2", 55, 900, True),
        ("287 1 2", 100, 1, False),
        ("287 1 1", 100, 1, True),
        ("287 2 1 2", 100, 35, True),
        ("287 0", -3600, 900, True),
    ],
)
def test_agent_timer_staggers_alert_checks_by_node_and_does_not_wait_for_a_former_corosync_member(
    node: Path, schedule: str, checked: int, formed: int, is_due: bool
) -> None:
    write_file(node / "run/schedule", f"{schedule}\n")
    write_file(node / "run/begun", ago=checked)
    write_file(node / "lib/corosync/ringid_3", ago=formed)

    assert ("node.record --alerts" in run_timer_script(node)) is is_due


@pytest.mark.parametrize(
    ("turn", "seconds_since_boot", "calls"),
    [
        (0, 0, ["node.record", "node.record --alerts"]),
        (1, 0, []),
        (1, 35, ["node.record", "node.record --alerts"]),
        (2, 35, []),
        (31, 305, ["node.record --alerts"]),
    ],
)
def test_agents_take_turns_after_a_site_wide_boot(node: Path, turn: int, seconds_since_boot: int, calls: list) -> None:
    write_file(node / "lib/pvefleet/agent/turn", f"{turn}\n")
    write_file(node / "lib/pvefleet/agent/begun", ago=7200)
    write_file(node / "lib/corosync/ringid_3", ago=seconds_since_boot)
    set_first_run(node, ago=seconds_since_boot or 86400, boot_id="" if seconds_since_boot else "earlier")

    assert sorted(run_timer_script(node, members=range(1, 33))) == calls


@pytest.mark.parametrize(("members", "calls"), [(range(32, 33), 2), (range(0), 0)], ids=["alone", "no corosync yet"])
def test_agent_does_not_wait_after_a_boot_if_it_is_the_only_member(node: Path, members: range, calls: int) -> None:
    write_file(node / "lib/pvefleet/agent/turn", "31\n")
    write_file(node / "lib/pvefleet/agent/begun", ago=7200)
    set_first_run(node, ago=0)

    assert len(run_timer_script(node, members=members)) == calls


@pytest.mark.parametrize(("unreached", "is_due"), [("", True), ("1\n", True), ("1 2\n", False)])
def test_recording_after_a_partition_waits_for_the_returned_nodes(node: Path, unreached: str, is_due: bool) -> None:
    write_file(node / "lib/pvefleet/agent/unreached", unreached)
    write_file(node / "lib/pvefleet/agent/begun", ago=100)
    write_file(node / "lib/corosync/ringid_3", ago=1)

    assert ("node.record" in run_timer_script(node)) is is_due


@pytest.mark.parametrize("turn", ["2\n", "damaged text\n"])
def test_alert_check_is_not_postponed_forever_if_the_disk_is_unwritable(node: Path, turn: str) -> None:
    write_file(node / "lib/pvefleet/agent/turn", turn)
    (node / "lib/pvefleet/agent/first-run").unlink()
    (node / "lib/pvefleet/agent/first-run").symlink_to("/nonexistent/first-run")

    assert "node.record --alerts" in run_timer_script(node)


def test_agent_timer_retries_a_queued_alert_even_if_no_alert_check_is_due(node: Path) -> None:
    write_file(node / "run/begun")
    write_file(node / "lib/pvefleet/alerts/webhook/000000000001.json")

    assert "node.record --alerts" in run_timer_script(node)


@pytest.mark.parametrize("slow", ["node.record", "node.record --alerts"])
def test_agent_timer_runs_the_black_box_recording_and_the_alert_check_concurrently(node: Path, slow: str) -> None:
    wait_for_the_other = f'[ "$*" != "{slow}" ] || timeout 20 sh -c "until [ -s {node}/calls ]; do sleep 0.02; done"'

    assert run_timer_script(node, wait_for_the_other)[1:] == [slow]


def test_agent_timer_runs_the_alert_check_although_the_black_box_is_unwritable(node: Path) -> None:
    (node / "lib/pvefleet/agent/begun").symlink_to("/nonexistent/begun")

    assert "node.record --alerts" in run_timer_script(node)


@pytest.mark.parametrize(
    ("state", "has_rebooted", "starts"),
    [("requested", True, True), ("begun", True, True), ("requested", False, False), ("manual", True, False)],
)
def test_agent_timer_starts_the_cluster_only_on_request_and_after_a_reboot(
    tmp_path: Path, state: str, has_rebooted: bool, starts: bool
) -> None:
    boot_id = "earlier" if has_rebooted else Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    write_file(tmp_path / "lib/pvefleet/last-shutdown", f"20261121-032104-0001 {state} {boot_id} 0\n")
    write_file(tmp_path / "bin/systemd-run", '#!/bin/sh\nshift 4\nexec "$@"\n')

    assert ("cluster.start --auto" in run_timer_script(tmp_path)) is starts
