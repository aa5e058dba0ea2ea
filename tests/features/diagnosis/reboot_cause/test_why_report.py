"""The report of node.why: real journals, a node that is down, clocks, guests, unread sources and the output forms."""

from __future__ import annotations

import json
import subprocess
import uuid
from collections import defaultdict
from pathlib import Path

import pytest

from pvefleet.core.errors import UnreachableReason, UsageError
from pvefleet.facts.agent.black_box import LastGuest, LastSeen
from pvefleet.features.diagnosis.reboot_cause import sources
from pvefleet.features.diagnosis.reboot_cause.report import Cause, NodeState, Origin
from pvefleet.features.diagnosis.reboot_cause.view import reboot_cause_page
from tests.support.in_memory.node import NOW
from tests.support.outages import END, IDLE, LEFT_WITHOUT_NOTICE, OutageWorld
from tests.support.report_output import present
from tests.support.waiting import HANG_TIMEOUT_SECONDS

CAPTURES = Path(__file__).with_name("captures")
"""What the sources printed for the journals of a genuine Proxmox VE 9.2 cluster, without unused fields.

Each line has the node, the source and one line of its output.
"""


def captured(name: str) -> OutageWorld:
    """Return a cluster with the captured journals, moved in time so that they end now."""
    world, answers = OutageWorld(), defaultdict[tuple[str, str], list[str]](list)
    for line in (CAPTURES / f"{name}.txt").read_text().splitlines():
        node, source, output = line.split(" ", 2)
        answers[node, source].append(output)
    boots = {node: json.loads(answers.pop((node, "boots"))[0]) for node in world.nodes}
    shift = round(NOW * 1e6) - max(own[-1]["last_entry"] for own in boots.values())
    for node, own in boots.items():
        moved = [boot | {key: boot[key] + shift for key in ("first_entry", "last_entry")} for boot in own]
        world.set_output(node, "boots", json.dumps(moved))
        world.set_output(
            node, "machine", f"{node}\n{uuid.UUID(own[-1]['boot_id'])}\n{NOW - moved[-1]['first_entry'] / 1e6} 1\n"
        )
    for (node, source), lines in answers.items():
        rows = (
            row | {"__REALTIME_TIMESTAMP": int(row["__REALTIME_TIMESTAMP"]) + shift} for row in map(json.loads, lines)
        )
        world.set_output(node, source, "".join(f"{json.dumps(row)}\n" for row in rows))
    return world


def with_guests(world: OutageWorld) -> OutageWorld:
    """Give pve02 the guests 100 to 102. The first two ran before the outage, and only 101 is running now."""
    for vmid in (100, 101, 102):
        world.vm(vmid, "pve02", "memory: 128\n", status="running" if vmid == 101 else "stopped")
    guests = tuple(LastGuest(vmid, "", "running", ()) for vmid in (100, 101))
    world.set_output("pve01", "boot-records", LastSeen("pve02", END - 100, "", guests, "old", 86000).line)
    return world


def test_a_genuine_fence_is_explained_by_the_links_that_failed() -> None:
    report = captured("fence").why("pve03")

    (boot,) = report.boots
    assert (boot.verdict.cause, boot.verdict.confirmed, report.exit_code) == (Cause.FENCE, True, 4)
    assert boot.verdict.summary.endswith("lost quorum: corosync links 0, 1 to pve01, pve02 went down")
    assert boot.verdict.details == ("pve01, pve02 logged no quorum loss, so check the network connection of pve03",)
    assert [event.nodes for event in boot.timeline if "Members left: 3" in event.message] == [("pve01", "pve02")]


def test_a_genuine_power_cut_is_unknown_and_is_dated_by_the_peers() -> None:
    report = captured("power-cut-and-shutdown").why()

    assert [boot.verdict.cause for boot in report.boots] == [Cause.SHUTDOWN, Cause.UNKNOWN]
    cut = report.boots[1]
    assert cut.back_at - cut.ended == pytest.approx(12.6, abs=0.1)  # type: ignore[operator]
    assert cut.verdict.details[0].startswith("pve03 went down at about the same time")
    assert report.exit_code == 0


def test_node_why_exits_0_for_a_node_that_never_rebooted() -> None:
    report = OutageWorld().why()

    assert (report.exit_code, report.guests, report.unread) == (0, (), ())


def test_node_why_timeline_merges_all_sources_by_clock_corrected_time() -> None:
    world = with_guests(OutageWorld())
    world["pve02"].clock, world["pve01"].clock = 500.0, -90.0
    world.reboot().with_peer_log().with_bmc_events((3, "Watchdog2 #0x03 | Hard reset | Asserted"), ahead=7200)
    # The node's own clock dates the record, and is also the reference for its BMC.
    world.with_pstore_record(502, "<0>[ 917.402610] Kernel panic - not syncing: Fatal exception")

    report = world.why()

    assert [(round(event.when - END), event.origin) for event in report.boots[0].timeline] == [
        (-100, Origin.BLACK_BOX),
        (0, Origin.JOURNAL),
        (2, Origin.PSTORE),
        (3, Origin.BMC),
        (6, Origin.PEER),
        (6, Origin.PEER),
    ]
    assert len(report.notes) == 3


def test_the_guests_that_stayed_off_are_listed_with_the_command_that_starts_them() -> None:
    report = with_guests(OutageWorld().reboot()).why()

    assert [guest.vmid for guest in report.guests or ()] == [100]
    assert report.next[0].command.endswith("guest.start 100 --was-running")


def test_a_node_that_is_still_down_is_reported_from_its_peers() -> None:
    world = with_guests(OutageWorld().with_peer_log())
    world.kill("pve02")

    report = world.why()

    (boot,) = report.boots
    assert (report.state, report.exit_code, boot.verdict.cause) == (NodeState.DOWN, 5, Cause.UNKNOWN)
    assert (boot.ended, boot.back_at) == (END + 6, None)
    assert [guest.vmid for guest in report.guests or ()] == [100, 101]


@pytest.mark.parametrize(("task", "cause"), [("stopall", Cause.SHUTDOWN), ("vzdump", Cause.UNKNOWN)])
def test_an_orderly_departure_alone_proves_no_shutdown(task: str, cause: Cause) -> None:
    world = OutageWorld().with_peer_log(LEFT_WITHOUT_NOTICE[:1])
    world.kill("pve02")
    message = f"starting task UPID:pve02:00001000:00002000:6B000000:{task}::root@pam:"
    entry = {"uid": 1, "time": int(END) - 30, "pri": 6, "tag": "pvesh", "pid": 1, "node": "pve02", "user": "root@pam"}
    world.set_output("pve01", "cluster-log", json.dumps({"data": [entry | {"msg": message}]}))

    assert world.verdict().cause is cause


def test_node_why_exits_11_with_an_unknown_cause_if_no_node_is_reachable() -> None:
    world = OutageWorld()
    for name in world.nodes:
        world[name].unreachable = UnreachableReason.TIMEOUT

    report = world.why()

    assert (report.exit_code, report.guests, report.boots[0].verdict.cause) == (11, None, Cause.UNKNOWN)


@pytest.mark.parametrize("answer", [(124, "", ""), (0, "garbage\n", "")], ids=["timeout", "garbage"])
@pytest.mark.parametrize(
    ("node", "source"),
    [("pve02", "boots"), ("pve02", "boot-end-1"), ("pve01", "membership-log"), ("pve03", "peer-log-1")],
)
def test_node_why_names_a_failed_source_and_exits_with_a_warning(
    node: str, source: str, answer: tuple[int, str, str]
) -> None:
    world = OutageWorld().reboot([(0, "systemd-logind", "System is rebooting."), (0, "systemd", "Shutting down.")])
    assert world.why().exit_code == 0
    world[node].overrides[source] = answer

    report = world.why()

    assert report.exit_code == 4
    assert [line for line in report.unread if f" on {node}: " in line]


@pytest.mark.parametrize(("last", "boot"), [("0", "1"), ("x", "1"), ("5", "-1"), ("5", "2")])
def test_node_why_rejects_an_invalid_boot_number(last: str, boot: str) -> None:
    with pytest.raises(UsageError):
        OutageWorld().reboot().why(last=last, boot=boot)


def test_node_why_shows_its_verdict_as_text_json_and_html(capsys: pytest.CaptureFixture[str]) -> None:
    report = with_guests(OutageWorld().reboot([IDLE, (0, "kernel", "<script>")]).with_peer_log()).why()

    present(report, width=80)
    text = capsys.readouterr().out
    present(report, as_json=True)
    page = reboot_cause_page(report)

    assert "Boot 1  unknown" in text
    assert max(map(len, text.splitlines())) <= 80
    assert json.loads(capsys.readouterr().out)["boots"][0]["verdict"]["cause"] == "unknown"
    assert "&lt;script&gt;" in page
    assert "vm100" in page


def test_the_pstore_source_reads_the_records_that_systemd_archived(tmp_path: Path) -> None:
    record = tmp_path / "1795601165/001/dmesg-efi_pstore-179560116501001"
    record.parent.mkdir(parents=True)
    record.write_text("Panic#1 Part1\n<6>[    1.0] usb 1-1: new device\n<0>[   13.06] Kernel panic - not syncing: x\n")
    shell = sources.PSTORE.shell.replace("/sys/fs/pstore /var/lib/systemd/pstore", str(tmp_path))

    output = subprocess.run(
        ["/bin/sh", "-c", shell], capture_output=True, text=True, check=True, timeout=HANG_TIMEOUT_SECONDS
    ).stdout

    events = sources.parse_pstore(output, node="pve02").events
    assert [event.message for event in events] == ["Kernel panic - not syncing: x", "Panic#1 Part1"]
    assert events[0].when == pytest.approx(record.stat().st_mtime, abs=1)
