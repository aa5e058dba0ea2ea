"""A finding without a known cause shows what has changed and what the native probe says, on the first screen."""

from __future__ import annotations

import io
import re
from dataclasses import replace
from pathlib import Path

import pytest

from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import UnreachableReason
from pvefleet.core.finding import Severity
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.facts.changes.items import ItemKind, Key, Transition, plain_value
from pvefleet.features.status.check_command import check
from pvefleet.features.status.command import cluster_status
from pvefleet.features.status.reports import nodes_report
from pvefleet.features.status.sections import STATUS_SECTIONS
from tests.support.fleets import fleet_of
from tests.support.host_storage import STORAGE_CFG
from tests.support.in_memory.node import NOW
from tests.support.in_memory.state.machine_states import failed_start, machine_states_answer
from tests.support.in_memory.world import World
from tests.support.report_output import present

SCREEN_LINES = 24
DAEMONS = ("pvedaemon", "pveproxy", "pvestatd")
PERL_ERROR = "undefined subroutine at /usr/share/perl5/PVE/Tools.pm line 3"


def fleet(world: World, **settings: Path) -> Fleet:
    return replace(fleet_of(world), is_for_report=True, **settings)  # type: ignore[arg-type]


def screen(world: World) -> tuple[str, str]:
    """Return the first screen of the status, and its last line."""
    out = io.StringIO()
    present(cluster_status(fleet(world)), out=out, width=120)
    lines = out.getvalue().splitlines()
    return "\n".join(lines[:SCREEN_LINES]), lines[-1]


def change(world: World, name: str, before: str, after: str, *, age: float = 600, kind=ItemKind.FILE) -> None:
    """Add a change that pve02 knows."""
    old, new = plain_value(before.splitlines()), plain_value(after.splitlines())
    world["pve02"].transitions.append(Transition(Key(kind, name), old, new, NOW - age, NOW - age, "agent"))


def fail_start(world: World, *vmids: int, log: list[str], status: str, kind: str = "qemu", times: int = 2) -> None:
    starts = [failed_start(vmid, status, kind=kind) | {"log": log} for vmid in vmids]
    for start in starts:
        start["upid"] = str(start["upid"]).replace("6A000000", f"{int(NOW - 60):08X}")
    world["pve02"].overrides["machine-states"] = machine_states_answer({}, failed_starts=starts)
    index = "".join(
        f"{str(start['upid']).replace(':00000400:', f':{number:08X}:')} {int(NOW - 59):08X} {status}\n"
        for start in starts
        for number in range(times)
    )
    world["pve02"].overrides["guest-task-logs"] = (0, index, "")


def test_a_start_that_failed_for_a_volume_that_the_guest_no_longer_has_is_only_repeated() -> None:
    world = World()
    world.vm(100, "pve02", "onboot: 1\n")
    error = "volume 'local:100/vm-100-disk-0.raw' does not exist"
    fail_start(world, 100, log=[error], status=error, times=1)

    text, last = screen(world)

    assert "the cause has ended: the configuration no longer uses local:100/vm-100-disk-0.raw" in text
    assert last == "next: fab guest.start 100"


def fail_daemons(world: World, *units: str) -> None:
    for unit in units:
        world["pve02"].units[unit] = "failed"
        world["pve02"].unit_exits[unit] = (NOW - 60, PERL_ERROR)


@pytest.fixture
def upgraded() -> World:
    """A cluster in which an upgrade on pve02 has broken a Perl module."""
    world = World()
    fail_daemons(world, *DAEMONS)
    change(world, "libpve-common-perl", "9.2.0", "9.2.1", kind=ItemKind.PACKAGE)
    return world


def test_services_that_fail_with_the_same_error_are_one_finding_with_the_upgrade(upgraded: World) -> None:
    (finding,) = cluster_status(fleet(upgraded)).findings
    first, last = screen(upgraded)

    assert "same error: pveproxy, pvestatd [SVC-W-0001]" in finding.evidence
    assert finding.commands[-1] == "systemctl start pveproxy pvestatd"
    assert "suspect: package libpve-common-perl on pve02: 9.2.0 -> 9.2.1 (10m ago)" in first
    assert "apt install libpve-common-perl=9.2.0" in first
    assert PERL_ERROR in first
    assert last == "next: fab cluster.changes pve02"


def test_a_service_that_has_failed_only_once_is_started_again() -> None:
    world = World()
    fail_daemons(world, "pvestatd")

    assert "systemctl start pvestatd" in screen(world)[1]


@pytest.mark.parametrize(("times", "command"), [(1, "guest.start 104"), (2, "cluster.changes pve02")])
def test_a_start_that_has_failed_twice_is_not_the_next_command(times: int, command: str) -> None:
    world = World()
    world.vm(104, "pve02", "onboot: 1\n")
    fail_start(world, 104, log=[], status="start failed: QEMU exited with code 1", times=times)

    assert screen(world)[1] == f"next: fab {command}"


def test_the_start_is_the_next_command_after_a_possible_repair(upgraded: World) -> None:
    change(upgraded, "/etc/motd", "one", "two", age=20)
    assert "cluster.changes" in screen(upgraded)[1]

    change(upgraded, "libpve-common-perl", "9.2.1", "9.2.0", age=10, kind=ItemKind.PACKAGE)
    first, last = screen(upgraded)

    assert "systemctl start pvedaemon" in last
    assert "suspect" not in first


def test_a_change_after_the_first_failure_is_no_suspect(upgraded: World) -> None:
    change(upgraded, "/etc/hosts", "one", "two", age=10)

    assert "suspect: /etc/hosts" not in screen(upgraded)[0]


def test_the_last_change_before_the_failure_is_a_suspect_even_if_no_rule_relates_it(upgraded: World) -> None:
    for name in ("/etc/hosts", "/etc/passwd", "/etc/group"):
        change(upgraded, name, "one", "two", age=3600)
    change(upgraded, "/etc/ld.so.preload", "", "/lib/broken.so", age=90)

    assert "+/lib/broken.so" in screen(upgraded)[0]


def test_a_deleted_storage_is_shown_with_its_former_lines() -> None:
    world = World()
    world.vm(108, "pve02", "onboot: 1\nscsi0: thin:vm-108-disk-0\n")
    change(world, "/etc/pve/storage.cfg", "dir: local\nlvmthin: thin\n\tthinpool data\n\tvgname pve", "dir: local")
    for number in range(4):
        change(world, f"/etc/unrelated-{number}", "one", "two", age=3600)
    fail_start(world, 108, log=[], status="storage 'thin' does not exist")
    (finding,) = cluster_status(fleet(world)).findings
    first, last = screen(world)

    assert re.search(r"suspect: /etc/pve/storage.cfg: changed \(10m ago\)\s+-lvmthin: thin\s+-  thinpool data", first)
    assert "unrelated" not in first
    assert "remove" not in finding.fix
    assert last == "next: fab cluster.changes pve02"


def test_a_container_with_only_generic_errors_leads_to_a_start_with_the_debug_log() -> None:
    world = World()
    world.ct(105, "pve02", "onboot: 1\n")
    log = ["run_buffer: 571 Script exited with status 25", "lxc_init: 845 Failed to run lxc.hook.pre-start"]
    fail_start(world, 105, log=log, status="startup for container '105' failed", kind="lxc", times=1)

    assert screen(world)[1] == "next: on pve02: pct start 105 --debug"


def test_a_bridge_that_differs_from_the_other_nodes_is_shown_for_all_vms_that_fail_on_it() -> None:
    world = World()
    for name, node in world.nodes.items():
        lines = ["iface vmbr0 inet manual", *(() if name == "pve02" else ("\tbridge-vlan-aware yes",))]
        node.items[Key(ItemKind.FILE, "/etc/network/interfaces")] = plain_value(lines)
    for vmid in (104, 106):
        world.vm(vmid, "pve02", "onboot: 1\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0,tag=20\n")
    log = ["no physical interface on bridge 'vmbr0'", "kvm: -netdev tap: network script /x failed with status 512"]
    fail_start(world, 104, 106, log=log, status="start failed: QEMU exited with code 1")
    (finding,) = cluster_status(fleet(world)).findings
    first, last = screen(world)

    assert "failed to start: no physical interface on bridge 'vmbr0'; 1 more" in finding.message
    assert finding.commands[1:] == ("fab guest.start 104", "fab guest.start 106")
    assert re.search(
        r"/etc/network/interfaces on pve02: differs from pve01, pve03\s+iface.*\s+-  bridge-vlan-aware yes", first
    )
    assert last == "next: fab cluster.changes pve02"


def test_an_offline_storage_has_the_error_of_pvesm_and_its_backup_jobs() -> None:
    world = World()
    error = "pbs: error fetching datastores - fingerprint 'AB:CD' not verified, abort!"
    for node in world.nodes.values():
        config = STORAGE_CFG.partition("nfs:")[0] + "pbs: pbs\n\tdatastore main\n\tserver 192.0.2.9\n"
        node.overrides["replication-storages"] = (0, config, "")
        table = "Name Type Status Total Used Available %\npbs pbs inactive 0 0 0 0.00%\n"
        node.overrides["room-storages"] = (0, table, f"{error}\n")
        node.overrides["backup-jobs"] = (0, "job nightly\nall 1\nstorage pbs\njob other\nstorage local\n", "")
    first, last = screen(world)

    assert f"pvesm status on pve01: {error}" in first
    assert "backup jobs that need this storage: nightly\n" in first
    assert "pvesm status" not in last


def test_a_rejected_login_is_explained_by_the_journal_of_its_target() -> None:
    world = World()
    world.job("100-0", "pve02", fails=3, tried=60, error="command 'ssh' failed: exit code 255")
    world["pve01"].overrides["node-logins"] = (0, "pve02\t\t10.77.0.2\t255\t\tPermission denied (publickey).\n", "")
    refusal = "Authentication refused: bad ownership or modes for directory /root"
    world["pve02"].overrides["ssh-journal"] = (0, f"{refusal}\n", "")
    change(world, "/etc/ssh/sshd_config", "StrictModes no", "StrictModes yes")
    first, _ = screen(world)

    assert f"journal of sshd on pve02: {refusal}" in first
    assert "-StrictModes no" in first


def test_check_shows_the_suspects_too(upgraded: World) -> None:
    assert "9.2.0 -> 9.2.1" in str(check(fleet(upgraded), only="SVC"))


def test_a_derived_report_does_not_repeat_the_fallback(upgraded: World) -> None:
    (finding,) = nodes_report(upgraded.facts(*STATUS_SECTIONS)).findings

    assert finding.fix == cluster_status(fleet(upgraded)).findings[0].fix


def test_a_replay_shows_the_same_suspects(upgraded: World, tmp_path: Path) -> None:
    live = cluster_status(fleet(upgraded, record=tmp_path / "recording"))

    assert live.findings[0].suspects
    assert cluster_status(fleet(World(), replay=tmp_path / "recording")) == live


def test_a_recording_without_changes_replays_without_suspects(upgraded: World, tmp_path: Path) -> None:
    fleet(upgraded, record=tmp_path / "old").facts(*STATUS_SECTIONS)
    (finding,) = cluster_status(fleet(upgraded, replay=tmp_path / "old")).findings

    assert (finding.suspects, finding.commands[0]) == ((), "fab cluster.changes pve02")


def test_changes_are_read_only_for_a_failure_and_only_from_responding_nodes(monkeypatch: pytest.MonkeyPatch) -> None:
    world, asked, read_nodes = World(), [], Fleet.read_nodes

    def note(self, script, nodes):
        asked.extend(node.name for node in nodes if script.probe.name == "changes")
        return read_nodes(self, script, nodes)

    monkeypatch.setattr(Fleet, "read_nodes", note)
    cluster_status(fleet(world))
    assert asked == []

    fail_daemons(world, "pvestatd")
    world["pve03"].unreachable = UnreachableReason.TIMEOUT
    cluster_status(fleet(world))
    assert asked == ["pve01", "pve02"]


def test_slow_changes_are_reported_as_unknown(upgraded: World) -> None:
    upgraded["pve02"].delays["changes"] = 8
    (finding,) = cluster_status(fleet(upgraded)).findings

    assert finding.evidence[-1].startswith("the changes on pve02 are unknown")


READS_OR_REPEATS = re.compile(
    r"systemctl (?:start|restart|status)|journalctl -(?:b -n 30 -)?u|cluster\.logs|replication\.log"
    r"|pvesm status|task log"
)
WITHOUT_SUSPECTS = {
    "a process hangs, and a further poll would wait for it": "NOD-W-0006 REP-W-0022 SNP-W-0006",
    "it passes, or follows from a fault that has its own finding": "QUO-W-0004 LNK-W-0002 LNK-W-0005 PMX-W-0003"
    " HAV-E-0007 HAV-W-0010 HAV-W-0011 HAV-W-0016 HAV-W-0029 REP-W-0011 REP-W-0012 BKP-W-0008 BKP-W-0020 DRL-W-0006",
    "the finding names its cause": "DRF-W-0004 HAV-W-0022 GST-E-0020 STO-E-0008 STO-W-0010 SBY-E-0003 GRT-W-0002",
    "it is a pre-check of a change": "CDB-E-0005 CDB-E-0006 JOB-E-0002 GRS-W-0011 GRS-W-0015 SNT-W-0025 GRT-W-0004"
    " FOV-W-0021 PFL-W-0027",
}


def test_every_kind_whose_fix_only_reads_a_log_or_repeats_a_start_names_its_failing_object() -> None:
    first_commands = {kind: next((step.command for step in kind.fix if step.command), "") for kind in CATALOGUE}
    without_cause = {kind for kind, command in first_commands.items() if READS_OR_REPEATS.search(command)}
    uncovered = {kind.code for kind in without_cause if kind.fails is None and kind.severity is not Severity.INFO}

    assert sorted(uncovered) == sorted(" ".join(WITHOUT_SUSPECTS.values()).split())


def change_unrelated_files(world: World) -> None:
    for number in range(3):
        change(world, f"/etc/unrelated-{number}", "one", "two", age=90)


def suspect_items(world: World) -> list[str]:
    lines = (line for finding in cluster_status(fleet(world)).findings for line in finding.suspects)
    return [line.removeprefix("suspect: ").partition(" on pve02")[0] for line in lines if line.startswith("suspect")]


def fail_pvestatd(error: str) -> World:
    world = World()
    world["pve02"].units["pvestatd"] = "failed"
    world["pve02"].unit_exits["pvestatd"] = (NOW - 60, error)
    change_unrelated_files(world)
    return world


def test_a_missing_file_that_the_error_names_comes_before_later_changes() -> None:
    world = fail_pvestatd("cannot open /etc/metrics.key: No such file or directory")
    for name in ("pve01", "pve03"):
        world[name].items[Key(ItemKind.FILE, "/etc/metrics.key")] = plain_value(["key"])

    assert suspect_items(world) == ["/etc/metrics.key"]


def test_the_package_of_a_library_that_the_error_names_is_the_only_suspect() -> None:
    world = fail_pvestatd("error while loading shared libraries: librrd.so.8: cannot open shared object file")
    change(world, "librrd8t64", "1.7.2", "1.9.0", kind=ItemKind.PACKAGE)

    assert suspect_items(world) == ["package librrd8t64"]


def test_a_changed_value_that_the_error_quotes_comes_before_later_changes() -> None:
    world = fail_pvestatd("cannot connect to metrics.example.com")
    change(world, "/etc/exporter.conf", "server localhost", "server metrics.example.com")

    assert suspect_items(world)[0] == "/etc/exporter.conf"


def test_a_new_drop_in_is_a_suspect_without_its_directory() -> None:
    world, directory = fail_pvestatd("failed"), "/etc/systemd/system/pvestatd.service.d"
    for name, line in ((directory, "directory"), (f"{directory}/user.conf", "User=nobody")):
        created = Transition(Key(ItemKind.FILE, name), None, plain_value([line]), NOW - 600, NOW - 600, "agent")
        world["pve02"].transitions.append(created)

    assert [item for item in suspect_items(world) if item.startswith(directory)] == [f"{directory}/user.conf"]


def test_the_hook_of_a_container_comes_before_later_changes() -> None:
    world = World()
    world.ct(105, "pve02", "onboot: 1\nlxc.hook.pre-start: /usr/local/bin/prepare\n")
    fail_start(world, 105, log=[], status="startup for container '105' failed", kind="lxc")
    change(world, "/usr/local/bin/prepare", "one", "two")
    change_unrelated_files(world)

    assert suspect_items(world)[0] == "/usr/local/bin/prepare"


def test_the_link_matrix_is_omitted_if_only_a_stopped_corosync_explains_it() -> None:
    world = World()
    world["pve02"].corosync = "stopped"
    first, _ = screen(world)

    assert "LINKS" not in first
    assert "corosync is not running on pve02  [COR-E-0001]" in first


@pytest.mark.parametrize("unit", ["pvescheduler", "pve-firewall", "watchdog-mux"])
def test_a_failed_daemon_without_another_finding_is_reported(unit: str) -> None:
    world = World()
    fail_daemons(world, unit)
    (finding,) = cluster_status(fleet(world)).findings

    assert finding.message == f"service {unit} is not running on pve02"


def test_a_stopped_scheduler_is_reported_only_if_it_is_also_disabled() -> None:
    world = World()
    world["pve02"].units["pvescheduler"] = "inactive"
    assert cluster_status(fleet(world)).findings == ()

    world["pve02"].disabled_units.add("pvescheduler")
    assert [finding.affected for finding in cluster_status(fleet(world)).findings] == [("pvescheduler",)]


@pytest.mark.parametrize(
    ("path", "error", "is_suspect"),
    [
        ("pve02/pve-ssl.key", "failed", True),
        ("pve03/pve-ssl.key", "failed", False),
        ("pve03/config", "failed", False),
        ("pve03/pve-ssl.pem", "cannot read /etc/pve/nodes/pve03/pve-ssl.pem", True),
        ("pve03/ssh_known_hosts", "failed", True),
    ],
)
def test_a_file_of_another_node_is_a_suspect_only_if_the_failing_node_reads_it(
    path: str, error: str, is_suspect: bool
) -> None:
    world = fail_pvestatd(error)
    world["pve02"].transitions.clear()
    change(world, f"/etc/pve/nodes/{path}", "one", "two")

    assert [path in item for item in suspect_items(world)] == [True] * is_suspect


def test_a_new_tls_key_of_another_node_is_no_possible_repair(upgraded: World) -> None:
    change(upgraded, "/etc/pve/nodes/pve03/pve-ssl.key", "one", "two", age=20)

    assert "cluster.changes" in screen(upgraded)[1]
