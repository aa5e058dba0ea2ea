"""Run the native commands of the shipped runbooks in a shell with stubs of a node's programs."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from pvefleet.core.errors import UsageError
from pvefleet.features.runbooks.list_show_print_command import list_runbooks, printable_runbook
from pvefleet.features.runbooks.print_view import paper_markdown as printed
from tests.support.drain_stage import make_ceph_world, make_drain_world
from tests.support.failover_world import make_failover_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.world import World
from tests.support.rehearsals import SHIPPED_RUNBOOKS
from tests.support.runbook_shell import Shell, steps

DESTRUCTIVE = re.compile(r"\b(zfs (rename|destroy|rollback)|(qm|pct|osd) destroy|pvecm delnode|rm|mv|umount -f) ")
TEST = re.compile(r"(\btest |\[ |grep -q|is-active|safe-to-destroy|corosync -t|-checkend|stat -f).*(&&|\|\|)")
OWN_FILES = re.compile(r"rm /etc/pve/local/up|mv (-b )?\S+(authkey\.new|corosync\.tmp)")
"""These remove or move a file that the same line has just written."""

IMPORTS = (
    "11 /usr/bin/perl /usr/sbin/pvesm import local-zfs:vm-200-disk-0 zfs -",
    "12 /usr/bin/perl /usr/sbin/pvesm import local-zfs:vm-2000-disk-0 zfs -",
    "13 /usr/bin/perl /usr/sbin/pvesm export local-zfs:vm-200-disk-0 zfs -",
)


@pytest.fixture
def shell(tmp_path: Path) -> Shell:
    return Shell(tmp_path)


def printed_line(world: World, name: str, pattern: str, *settings: str) -> str:
    page = printed(printable_runbook(fleet_of(world), name, settings=settings, language="en"))
    return next(line.partition("# ")[2] for line in page.splitlines() if re.match(rf"pve0\d# .*{pattern}", line))


@pytest.mark.slow
def test_every_destructive_command_in_a_shipped_runbook_tests_a_precondition_first() -> None:
    world = make_ceph_world()
    world.guest(200, {"pve03": 60})
    fleet = fleet_of(world)
    lines = {
        OWN_FILES.sub("", command.line)
        for name in SHIPPED_RUNBOOKS
        for step in printable_runbook(fleet, name, settings=["node=pve02"] * (name == "lost-node"), language="en")
        .copies[0]
        .steps
        for command in step.native
    }

    guards = {line: line[: found.start()] for line in lines if (found := DESTRUCTIVE.search(line))}

    assert len(guards) > 15
    assert [line for line, guard in guards.items() if not TEST.search(guard)] == []


@pytest.mark.parametrize(
    ("owner", "owner_has_disk", "renamed"), [("pve03", True, True), ("pve03", False, False), ("pve02", True, False)]
)
def test_lost_node_runbook_renames_an_old_disk_only_if_the_guest_has_its_disk_on_another_node(
    shell: Shell, owner: str, *, owner_has_disk: bool, renamed: bool
) -> None:
    world = make_failover_world()
    world.guest(200, {"pve03": 60})
    world.add("vm:200", "pve02")
    shell.file(f"etc/pve/nodes/{owner}/qemu-server/200.conf")
    (shell.root / "etc/pve/local").symlink_to("nodes/pve02")
    shell.program("zfs", 'echo "$1"')
    shell.program("ssh", "true" if owner_has_disk else "false")

    result = shell.run(printed_line(world, "lost-node", "zfs rename", "node=pve02"))

    assert result.stdout == ("set\nrename\n" if renamed else "STOP\n")


def replicated_guest(*, ha: bool = False) -> World:
    world = make_failover_world()
    world.guest(200, {"pve03": 60, "pve01": 400})
    if ha:
        world.add("vm:200", "pve02")
    return world


@pytest.mark.parametrize("ha", [False, True])
def test_lost_node_runbook_kills_pending_imports_on_all_replica_nodes_right_after_the_power_off(*, ha: bool) -> None:
    after_power_off = steps(replicated_guest(ha=ha), "lost-node", "node=pve02")[2:4]

    assert {step.native[0].node for step in after_power_off if "pkill" in step.native[0].line} == {"pve01", "pve03"}


@pytest.mark.parametrize(("status", "killed"), [(0, "-STOP 11\n-9 21 11\n"), (1, "-STOP 11\n")])
def test_lost_node_runbook_kills_zfs_receive_only_while_its_pvesm_import_is_paused(
    shell: Shell, status: int, killed: str
) -> None:
    shell.file("pvesm", "".join(f"{line}\n" for line in IMPORTS))
    shell.file("zfs", "21 zfs recv -F -- rpool/data/vm-200-disk-0\n22 zfs recv -F -- rpool/data/vm-2000-disk-0\n")
    shell.program("pgrep", 'cat "$2"')
    line = printed_line(replicated_guest(), "lost-node", "kill -STOP", "node=pve02")

    result = shell.run(f'kill() {{ echo "$*"; return {status}; }}; {line}')

    assert (result.returncode, result.stdout) == (0, killed)


def test_printed_lost_node_runbook_has_no_regular_expression() -> None:
    page = printed(printable_runbook(fleet_of(replicated_guest(ha=True)), "lost-node", settings=(), language="en"))

    assert re.findall(r"\\S|\^|\[a-z|\$\)|grep -\w*E", page) == []


@pytest.mark.parametrize(
    ("process", "key", "result"),
    [(IMPORTS[1], "available", "moved"), (IMPORTS[0], "-", "STOP"), ("", "unavailable", "STOP")],
)
def test_lost_node_runbook_moves_a_guest_only_if_its_zfs_key_is_loaded_and_no_import_is_running(
    shell: Shell, process: str, key: str, result: str
) -> None:
    programs = {"corosync-quorumtool": "true", "ps": f"echo {process}", "zfs": f"echo disk {key}", "mv": "echo moved"}
    for name, script in programs.items():
        shell.program(name, script)

    assert shell.run(printed_line(replicated_guest(), "lost-node", "mv -n", "node=pve02")).stdout.split()[-1] == result


@pytest.mark.parametrize("command", ["pvesr enable", "ha-manager migrate"])
@pytest.mark.parametrize(
    ("listing", "result"), [("rpool/data", "ran"), ("", "STOP"), ("rpool/data rpool/data/vm-200-disk-0", "STOP")]
)
def test_lost_node_runbook_stops_the_failback_if_the_pool_cannot_be_listed_or_still_has_the_old_disk(
    shell: Shell, command: str, listing: str, result: str
) -> None:
    shell.program("zfs", f"printf '%s\\n' {listing}")
    shell.program(command.split(maxsplit=1)[0], "echo ran")

    line = printed_line(replicated_guest(ha=command.startswith("ha")), "lost-node", command, "node=pve02")

    assert shell.run(line).stdout.strip() == result


@pytest.mark.slow
def test_runbook_for_hanging_storage_is_not_suggested_for_a_local_zfs_pool_and_refuses_it() -> None:
    world = make_drain_world()
    status = "Name Type Status Total Used Available %\nlocal-zfs zfspool inactive 0 0 0 0.00%\n"
    world["pve01"].overrides["room-storages"] = (0, status, "")

    report = list_runbooks(fleet_of(world), "en")

    assert "STO-W-0002" in [finding.code for finding in report.findings]
    assert [row.name for row in report.runbooks if row.fits] == []
    with pytest.raises(UsageError, match="not a network share"):
        steps(world, "storage-hangs", "storage=local-zfs")


def test_storage_hangs_runbook_disables_a_storage_only_if_it_is_inactive_on_every_node(shell: Shell) -> None:
    (disable,) = (
        step for step in steps(make_drain_world(), "storage-hangs", "storage=nas") if "--disable 1" in repr(step)
    )

    assert [check.test.node for check in disable.when] == ["pve01", "pve02", "pve03"]
    for status in ("active", "inactive"):
        shell.program("pvesm", f"echo nas nfs {status} 0 0 0 0.00%")
        assert shell.passes(disable, "nas") is (status == "inactive")


@pytest.mark.parametrize("name", ["lost-quorum", "lost-quorum-two-nodes"])
def test_lost_quorum_runbooks_do_not_try_to_stop_pve_guests_which_refuses_a_manual_stop(
    shell: Shell, name: str
) -> None:
    shell.program("systemctl", 'case "$*" in stop*pve-guests*) exit 4 ;; esac')

    assert shell.run(printed_line(make_drain_world(), name, "systemctl stop", "node=pve01")).returncode == 0
