"""Test the runbooks for planned work: their steps for cluster models, and their checks in a shell with stubs."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable
from pathlib import Path

import pytest

from pvefleet.features.runbooks.filled import Condition, FilledStep
from pvefleet.features.runbooks.list_show_print_command import printable_runbook
from tests.support.drain_stage import SHARED_DISK_CONF, make_ceph_world, make_drain_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.paper_runbook import output_matches
from tests.support.recorded_ceph import ok_to_stop
from tests.support.rehearsals import printed
from tests.support.runbook_shell import Shell, steps

REBOOTING = ("rolling-reboot", "upgrade-8-to-9")
CLEAN = "32 pgs: 32 active+clean; 0 B data"
DEGRADED = "32 pgs: 32 active+undersized+degraded; 0 B data"


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    return Shell(tmp_path)


def printed_steps(world: World, name: str, *settings: str) -> tuple[FilledStep, ...]:
    return printable_runbook(fleet_of(world), name, settings=settings, language="en").copies[0].steps


def step_titled(runbook_steps: Iterable[FilledStep], title: str) -> FilledStep:
    return next(step for step in runbook_steps if step.title.startswith(title))


def matching_commands(runbook_steps: Iterable[FilledStep], pattern: str) -> list[str]:
    return [str(command) for step in runbook_steps for command in step.native if re.search(pattern, command.line)]


def conditions_hold(shell: Shell, conditions: Iterable[Condition], label: str) -> bool:
    results = [shell.run(condition.test.line).returncode for condition in conditions if label in condition.words]
    assert results
    return not any(results)


def steps_that_stop_pve01(world: World) -> list[FilledStep]:
    reboots = [step_titled(printed_steps(world, name), "Reboot pve01") for name in REBOOTING]
    return [*reboots, step_titled(printed_steps(world, "ha-failover-test", "node=pve01"), "Cut the power")]


@pytest.mark.slow
@pytest.mark.parametrize("state", ["healthy", "osd-down", "mon-down", "mgr-down", "mgr-and-mon-down"])
def test_printed_runbooks_take_a_node_down_only_if_ceph_reports_ok_to_stop(shell: Shell, state: str) -> None:
    shell.file("var/lib/ceph/osd/ceph-0/whoami", "0\n")
    shell.file("var/lib/ceph/mon/ceph-pve01/store.db")
    osds, monitors = (ok_to_stop(state, daemons)[0] for daemons in ("osds", "monitors"))
    shell.program(
        "ceph", f'case "$*" in "osd ok-to-stop 0") exit {osds} ;; "mon ok-to-stop pve01") exit {monitors} ;; esac'
    )

    assert [conditions_hold(shell, step.before, "Ceph") for step in steps_that_stop_pve01(make_ceph_world())] == [
        state == "healthy"
    ] * 3


@pytest.mark.parametrize("name", REBOOTING)
def test_reboot_runbooks_skip_the_ceph_ok_to_stop_check_for_a_node_without_ceph_daemons(
    shell: Shell, name: str
) -> None:
    world = make_ceph_world(4)
    assert world.ceph is not None
    world.ceph.osds = {osd: host for osd, host in world.ceph.osds.items() if host != "pve04"}
    shell.program("ceph", "exit 22")

    reboot = step_titled(printed_steps(world, name), "Reboot pve04")

    assert conditions_hold(shell, reboot.before, "Ceph")
    assert not any("ok-to-stop" in check.command for condition in reboot.before for check in condition.checks)


@pytest.mark.slow
@pytest.mark.parametrize(("total", "passes"), [("3", True), ("2", False), ("", False)])
def test_runbooks_take_a_node_down_only_if_the_remaining_nodes_keep_quorum(
    shell: Shell, total: str, *, passes: bool
) -> None:
    status = f"Quorate:          Yes\nExpected votes:   3\nTotal votes:      {total}\nQuorum:           2  \n"
    shell.program("corosync-quorumtool", f"printf %s {shlex.quote(status if total else '')}")
    guarded = [
        steps(make_drain_world(), "ha-failover-test", "node=pve01")[0],
        *steps_that_stop_pve01(make_drain_world()),
    ]

    assert [conditions_hold(shell, step.before, "keeps quorum") for step in guarded] == [passes] * 4


@pytest.mark.parametrize(
    ("name", "title"), [*((name, "Reboot pve01") for name in REBOOTING), ("site-power", "Switch the site")]
)
def test_runbook_wait_for_ceph_ignores_overdue_scrubs_but_fails_when_ceph_times_out(
    shell: Shell, name: str, title: str
) -> None:
    waits = step_titled(printed_steps(make_ceph_world(), name), title).after
    overdue = "HEALTH_WARN\n[WRN] PG_NOT_DEEP_SCRUBBED: 32 pgs not deep-scrubbed in time"
    # A dead disk must prevent the next reboot, but not the start of the guests.
    answers = {f"echo '{CLEAN}'": True, f"echo '{DEGRADED}'": name == "site-power", "exit 124": False}

    for answer, is_over in answers.items():
        shell.program("ceph", f"case \"$1\" in health) echo '{overdue}' ;; *) {answer} ;; esac")
        assert conditions_hold(shell, waits, "placement groups") is is_over


@pytest.mark.parametrize("name", REBOOTING)
def test_runbook_check_after_a_reboot_fails_until_the_node_has_actually_rebooted(shell: Shell, name: str) -> None:
    reboot = step_titled(printed_steps(make_drain_world(), name), "Reboot pve01")
    (shell.root / "run").mkdir()
    touch, check = (line.replace(" /run", " run") for line in (reboot.native[0].line, reboot.after[0].test.line))

    assert [shell.run(line).returncode for line in (check, touch, check)] == [0, 0, 1]


@pytest.mark.parametrize(
    ("change", "passes"),
    [
        ("Inst pve-manager [9.2.11] (9.2.12 Proxmox:stable [all])", True),
        ("Inst pve-manager [9.2.11] (10.0.1 Proxmox:stable [all])", False),
        ("Remv proxmox-ve [9.2.0]", False),
    ],
)
def test_printed_rolling_reboot_refuses_a_major_upgrade_and_the_removal_of_proxmox_ve(
    shell: Shell, change: str, *, passes: bool
) -> None:
    shell.program("apt-get", f"echo '1 upgraded, 0 newly installed, 0 to remove'; echo '{change}'")

    assert (
        conditions_hold(
            shell, step_titled(printed_steps(make_drain_world(), "rolling-reboot"), "Review").after, "update"
        )
        is passes
    )


@pytest.mark.parametrize("failures", [0, 1, 10])
def test_upgrade_runbook_reads_the_pve8to9_failure_count_despite_color_codes(shell: Shell, failures: int) -> None:
    shell.program("pve8to9", rf"printf '\033[33mWARNINGS: 1\n\033[0mFAILURES: {failures}\n'")
    shell.file("root/pve8to9.txt")
    checklist = step_titled(steps(make_drain_world(), "upgrade-8-to-9"), "Run the upgrade checklist")

    output = shell.run(checklist.native[0].line).stdout

    assert conditions_hold(shell, checklist.after, "pve8to9") is (failures == 0)
    assert output_matches("shows `FAILURES: 0`", 0, output) is (failures == 0)


def test_upgrade_runbook_replaces_an_old_ceph_repository_on_a_cluster_without_ceph(shell: Shell) -> None:
    entry = "deb [signed-by=/keys/release-bookworm.gpg] https://example.org/ceph-{} {} {}\n"
    source = shell.file("etc/apt/sources.list.d/ceph.list", entry.format("quincy", "bookworm", "pvetest"))

    for command in step_titled(steps(make_drain_world(), "upgrade-8-to-9"), "Switch pve01").native[:2]:
        assert shell.run(command.line.replace(" /etc/apt", " etc/apt")).returncode == 0

    assert source.read_text() == entry.format("squid", "trixie", "pve-test")


def test_upgrade_runbook_runs_pve8to9_before_each_upgrade_and_reboot_and_keeps_noout_set() -> None:
    runbook_steps = printed_steps(make_ceph_world(), "upgrade-8-to-9")
    commands = [
        line.split()[1:4] for line in matching_commands(runbook_steps, "^(pve8to9|apt-get dist|reboot|ceph osd)")
    ]
    node = ["pve8to9", "apt-get", "pve8to9", "reboot"]

    assert [command[0] for command in commands] == ["pve8to9"] * 3 + ["ceph", *node * 3, "ceph"]
    assert (commands[3][2], commands[-1][2]) == ("set", "unset")
    assert all(
        "pve8to9" in repr(step_titled(runbook_steps, title).after) for title in ("Switch pve01", "Upgrade pve01")
    )


@pytest.mark.slow
def test_site_power_runbook_powers_ceph_monitor_nodes_off_last_and_on_first() -> None:
    runbook_steps = printed_steps(make_ceph_world(4), "site-power")

    assert matching_commands(runbook_steps, "poweroff") == [f"pve0{number}# poweroff" for number in (4, 1, 2, 3)]
    world = make_ceph_world(4)
    assert world.ceph is not None
    world.ceph.mons = ["pve02", "pve03", "pve04"]
    assert "pve02, pve03, pve04, pve01." in step_titled(printed_steps(world, "site-power"), "Switch the site").human


def test_printed_site_power_runbook_stops_and_starts_guests_by_their_startup_order() -> None:
    world = make_drain_world()
    world.vm(120, "pve03", SHARED_DISK_CONF.format(120) + "startup: order=10,down=600\n", status="running")
    world.vm(121, "pve01", SHARED_DISK_CONF.format(121) + "startup: order=2\n", status="running")
    world.vm(122, "pve01", SHARED_DISK_CONF.format(122) + "startup: order=1\nonboot: 1\n", status="running")

    runbook_steps = printed_steps(world, "site-power")

    stops, starts = (matching_commands(runbook_steps, verb) for verb in ("shutdown|crm-command stop", " start"))
    assert [re.findall(r"\d{3}", line)[0] for line in stops] == ["103", "110", "102", "100", "120", "121", "122"]
    assert "pve03# qm shutdown 120 --timeout 600" in stops
    assert [re.findall(r"\d{3}", line)[0] for line in starts] == ["121", "120", "100", "102", "103", "110"]


def test_site_power_run_uses_cluster_shutdown_and_cluster_start_instead_of_native_commands() -> None:
    runbook_steps = steps(make_ceph_world(), "site-power")

    assert [step.pvefleet for step in runbook_steps if step.pvefleet][1:] == [
        (("cluster.shutdown",),),
        (("cluster.start",),),
    ]
    assert [step.title for step in runbook_steps if step.native and not step.pvefleet] == []


@pytest.mark.slow
def test_ha_failover_test_runbook_migrates_stopped_ha_guests_and_suspends_their_failback() -> None:
    world = make_drain_world()
    world.add("vm:101", "pve02", state="stopped", wanted="stopped", running=False, exists=False)
    world.node_affinity("home", "vm:101", "pve02:2,pve03:1")

    runbook_steps = matching_commands(printed_steps(world, "ha-failover-test", "node=pve02"), "vm:101")

    assert [line.removeprefix("pve02# ha-manager ") for line in runbook_steps] == [
        "set vm:101 --failback 0",
        "migrate vm:101 pve03",
        "migrate vm:101 pve02",
        "set vm:101 --failback 1",
    ]


@pytest.mark.parametrize(("name", "output"), [("ha-test", "stop\ndestroy\n"), ("payroll", "")])
def test_ha_failover_test_runbook_destroys_only_its_own_test_vm(shell: Shell, name: str, output: str) -> None:
    shell.program("qm", f'[ "$1" = config ] && echo "name: {name}" || echo "$1"')

    destroy = step_titled(steps(make_drain_world(), "ha-failover-test", "node=pve02"), "Destroy")

    assert shell.run(destroy.native[0].line).stdout == output


@pytest.mark.parametrize(("setting", "passes"), [("", True), ("crs: ha=dynamic,ha-auto-rebalance=1\n", False)])
def test_ha_failover_test_runbook_stops_if_automatic_rebalancing_is_enabled(
    shell: Shell, setting: str, *, passes: bool
) -> None:
    shell.file("etc/pve/datacenter.cfg", f"keyboard: fr\n{setting}")

    assert (
        conditions_hold(shell, steps(make_drain_world(), "ha-failover-test", "node=pve02")[0].before, "rebalancing")
        is passes
    )


_BOOT = """\
-rw-r--r-- 1 root root {} May 1 10:00 initrd.img-6.17.2-1-pve
-rw-r--r-- 1 root root 9 May 1 10:00 vmlinuz-6.17.2-1-pve
"""


@pytest.mark.parametrize(
    ("command", "healthy", "faulty"),
    [
        ("ls -lv /boot", _BOOT.format(9), _BOOT.format(0)),
        (
            "proxmox-boot-tool status",
            "E: /etc/kernel/proxmox-boot-uuids does not exist.",
            "WARN: /dev/disk/by-uuid/1A2B-0001 does not exist - clean '/etc/kernel/proxmox-boot-uuids'! - skipping",
        ),
        (
            "findmnt --verify",
            "Success, no errors or warnings detected",
            "/srv\n   [E] unreachable on boot required source: UUID=2222\n\n0 parse errors, 1 error, 0 warnings",
        ),
        ("cat /etc/hostname", "pve01", "localhost"),
        ("getent ahosts", "10.77.0.1       STREAM pve01.example", "127.0.1.1       STREAM pve01"),
        ("find /etc", "", "/etc/network/interfaces.new"),
    ],
)
@pytest.mark.parametrize("name", REBOOTING)
def test_printed_reboot_runbooks_stop_at_a_fault_that_would_break_the_next_boot(
    name: str, command: str, healthy: str, faulty: str
) -> None:
    text = printed(printable_runbook(fleet_of(make_drain_world()), name, settings=(), language="en"))
    (result,) = re.findall(rf"^- `+ ?pve01# {command}.* → (.+)", text[: text.index("pve01# reboot")], re.MULTILINE)

    assert (output_matches(result, 0, healthy), output_matches(result, 0, faulty)) == (True, False)
