"""On an overloaded node, a stopped or blocked daemon is reported as hung, and a slow one is not."""

from __future__ import annotations

import signal
import subprocess
from pathlib import Path

import pytest

from pvefleet.core.finding import Finding
from pvefleet.facts.sources import Source, compose_script, decode_answers
from pvefleet.facts.stalls import parse_stalls
from pvefleet.features.status.reports import status_report
from tests.support.in_memory.world import World
from tests.support.local_sources import NONCE, PASSING_PROBE
from tests.support.waiting import HANG_TIMEOUT_SECONDS, wait_until

STOPPED, BLOCKED = "T (stopped)", "D (disk sleep)"


def sample(state: str, uptime: int, *, switches: int = 7, daemon: str = "pmxcfs") -> str:
    counters = f"voluntary_ctxt_switches: {switches} nonvoluntary_ctxt_switches: 2"
    return f"stalled {daemon} {uptime}.00 State: {state} Pid: 812 {counters}"


def findings_with(*samples: str, late: str = "pmxcfs") -> tuple[Finding, ...]:
    world = World(3)
    world["pve02"].load = "\n".join(("2 37.77 36 99.10 0.00", *samples))
    world["pve02"].delays = {late: 999} if late else {}
    return status_report(world.facts()).findings


@pytest.mark.parametrize(("state", "command"), [(STOPPED, "systemctl restart pve-cluster"), (BLOCKED, "dmesg")])
def test_a_stopped_or_blocked_pmxcfs_on_an_overloaded_node_is_reported_as_hung(state: str, command: str) -> None:
    (finding,) = findings_with(sample(state, 100), sample(state, 130))

    assert finding.code == "PMX-E-0002"
    assert f"(state {state[0]}) and has not run for at least 30 s" in finding.evidence[1]
    assert finding.commands[0].startswith(command)


def test_a_stopped_corosync_process_on_an_overloaded_node_is_reported_as_hung() -> None:
    samples = (sample(STOPPED, uptime, daemon="corosync") for uptime in (100, 130))

    (finding,) = findings_with(*samples, late="quorum")

    assert finding.message == "corosync on pve02 is unresponsive"


@pytest.mark.parametrize(
    "samples",
    [
        (),
        (sample(BLOCKED, 100),),
        (sample(BLOCKED, 100), sample(BLOCKED, 103)),
        (sample(BLOCKED, 100), sample(BLOCKED, 130, switches=8)),
        (sample(STOPPED, 100), sample(STOPPED, 130, switches=8)),
        (sample(STOPPED, 100, daemon="corosync"), sample(STOPPED, 130, daemon="corosync")),
    ],
)
def test_a_slow_pmxcfs_on_an_overloaded_node_is_not_reported_as_hung(samples: tuple[str, ...]) -> None:
    assert [finding.code for finding in findings_with(*samples)] == ["NOD-W-0015"]


def test_a_responding_pmxcfs_is_not_reported_as_hung_despite_blocked_samples() -> None:
    assert findings_with(sample(BLOCKED, 100), sample(BLOCKED, 130), late="") == ()


def test_the_poll_script_for_a_busy_node_detects_a_stopped_daemon_process(tmp_path: Path) -> None:
    script = compose_script([Source("wait", "sleep 0.05", HANG_TIMEOUT_SECONDS)], PASSING_PROBE, slowdown=2)
    for name in ("pve-cluster.pid", "corosync.pid"):
        script = script.replace(f"/run/{name}", str(tmp_path / name))
    with subprocess.Popen(["sleep", str(HANG_TIMEOUT_SECONDS)]) as daemon:
        try:
            (tmp_path / "pve-cluster.pid").write_text(f"{daemon.pid}\n")
            daemon.send_signal(signal.SIGSTOP)
            wait_until(lambda: STOPPED in Path(f"/proc/{daemon.pid}/status").read_text())
            output = subprocess.check_output(
                ["/bin/sh", "-s", "--", NONCE], input=script.encode(), timeout=HANG_TIMEOUT_SECONDS
            )
        finally:
            daemon.kill()

    (stall,) = parse_stalls(decode_answers(output, NONCE).load_samples)
    assert (stall.daemon, stall.thread_id, stall.stopped) == ("pmxcfs", str(daemon.pid), True)
