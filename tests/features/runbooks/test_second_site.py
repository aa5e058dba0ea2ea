"""Test the site-lost and site-return runbooks on ``dr``, the standby of ``prod``. Both clusters have two nodes."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from fabfile import ns
from pvefleet.cli.change import ChangeOptions
from pvefleet.cli.child_commands import ChildCommands
from pvefleet.cli.fleet import Fleet
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.inventory import ClusterEntry, Endpoint, Inventory, Standby
from pvefleet.facts.backup.takeovers import Takeover
from pvefleet.features.runbooks.execution_io_command import ClusterIO
from pvefleet.features.runbooks.filled import FilledRunbook, FilledStep
from pvefleet.features.runbooks.lint import command_errors, shell_errors
from pvefleet.features.runbooks.lint_command import ShellCheck
from pvefleet.features.runbooks.list_show_print_command import (
    list_runbooks,
    load_runbook_context,
    printable_runbook,
    show_runbook,
)
from pvefleet.features.runbooks.parameters import require_all_parameters
from pvefleet.features.runbooks.rehearse_command import rehearse_runbook
from pvefleet.features.runbooks.run_command import run_runbook
from tests.support.drain_stage import make_empty_world
from tests.support.fleets import fleet_of
from tests.support.in_memory.state.backups import vm_config
from tests.support.runbook_shell import Shell

TABLE = Standby("prod", "nas", (("local-zfs", "tank"),), (("vmbr0", "vmbr1"),))
RETURN = ("final_backups=local", "return_backups=offsite")
MAC = "BC:24:11:00:00:02"


def uuid(number: int) -> str:
    return f"00000000-0000-0000-0000-{number:012d}"


def vm(vmid: int, more: str = "", *, identity: int = 0) -> str:
    nic = f"net0: virtio=BC:24:11:00:01:{vmid % 100:02d},bridge=vmbr0\n"
    return vm_config(vmid, f"{nic}smbios1: uuid={uuid(identity or vmid)}\n{more}")


CONFIGS = {
    100: vm(100, "onboot: 1\nstartup: order=2\n"),
    101: vm(101),
    102: f"net0: name=eth0,bridge=vmbr0,hwaddr={MAC}\nonboot: 1\nrootfs: local-zfs:subvol-102-disk-0,size=4G\n"
    "startup: order=1,up=20\n",
    103: vm(103, "onboot: 1\n"),
}


class Sites:
    """``prod`` has the guests in CONFIGS. The standby has their backups, and a guest 103 of its own."""

    def __init__(self, table: Standby | None = TABLE) -> None:
        self.table, self.prod, self.standby = table, make_empty_world(2), make_empty_world(2)
        self.prod.name, self.standby.name = "prod", "dr"
        for vmid, text in CONFIGS.items():
            (self.prod.ct if vmid == 102 else self.prod.vm)(vmid, "pve02", text, status="running")
            self.standby.backup(vmid, text)
        self.prod.job("100-0", "pve01", on="pve02")
        self.prod.pools.snapshot("vm-100-disk-0", "__replicate_100-0_1__", 60, "pve01", "pve02")
        self.standby.vm(103, "pve01", vm(103, identity=999), status="running")

    def answer(self, source: str, text: str, status: int = 0) -> None:
        for node in self.standby.nodes.values():
            node.overrides[source] = (status, text, "")

    def lose_prod(self) -> Sites:
        for node in self.prod.nodes:
            self.prod.kill(node)
        return self

    def take_over(self) -> Sites:
        """Run 100, and 103 as 203, on the standby. Guest 101 is restored, but stays held."""
        records = []
        for old, new in ((100, 100), (101, 101), (103, 203)):
            self.standby.vm(new, "pve01", CONFIGS[old], status="stopped" if old == 101 else "running")
            records.append(Takeover(new, "prod", old, (f"uuid={uuid(old)}",), "nas:backup/x", 1, "1").text)
        self.answer("takeovers", "\n".join(records))
        self.answer(
            "held-guests",
            '{"format": 1, "disabled_jobs": [], "guests": {"101": {"by": "guest.restore", "since": 1, "complete": true,'
            '"ha_state": "", "onboot": false, "replication_jobs": [], "backup_jobs": {}, "site": {"name": "prod"}}}}',
        )
        return self

    def fleet(self, name: str = "dr") -> Fleet:
        fleets = {"prod": fleet_of(self.prod), "dr": fleet_of(self.standby)}
        entries = fleets["prod"].entries
        old = (replace(entries[0], endpoint=Endpoint("192.0.2.1", 22)), *entries[1:])
        tables = (self.table,) if self.table else ()
        clusters = (ClusterEntry("prod", True, old), ClusterEntry("dr", False, fleets["dr"].entries, standby=tables))
        inventory = Inventory(Path("hosts.toml"), clusters, (), (), Path("known_hosts"))
        return replace(fleets[name], inventory=inventory, _open_cluster=fleets.__getitem__)

    def shown(self, name: str, *settings: str) -> FilledRunbook:
        return show_runbook(self.fleet(), name, settings=settings, language="en").runbook

    def printed(self, name: str, *settings: str, language: str = "en") -> FilledRunbook:
        return printable_runbook(self.fleet(), name, settings=settings, language=language).copies[0]

    def suggested(self, name: str = "dr") -> list[str]:
        rows = list_runbooks(self.fleet(name), "en").runbooks
        return [row.command for row in rows if row.fits and row.name in ("site-lost", "site-return")]


def commands(runbook: FilledRunbook) -> list[str]:
    return [shlex.join(arguments) for step in runbook.steps for arguments in step.pvefleet]


def lines(runbook: FilledRunbook, text: str) -> list[str]:
    return [command.line for step in runbook.steps for command in step.native if text in command.line]


def step_of(runbook: FilledRunbook, title: str) -> FilledStep:
    return next(step for step in runbook.steps if step.title.startswith(title))


@pytest.mark.slow
def test_site_lost_runbook_takes_its_default_restore_options_from_the_standby_configuration() -> None:
    options = (
        "--from prod --backups nas --map-storage local-zfs=tank --map-bridge vmbr0=vmbr1 "
        "--off '@prod=confirmed in runbook site-lost'"
    )

    runbook = Sites().lose_prod().shown("site-lost", "new_vmids=103=203")

    assert commands(runbook)[1:] == [f"guest.restore @all,-103 {options}", f"guest.restore 103 --as 203 {options}"]
    assert list(command_errors(runbook, ChildCommands(ns).parse, ["pve01", "pve02"])) == []


def test_site_lost_runbook_without_a_standby_configuration_needs_only_the_source_and_backups_parameters() -> None:
    sites = Sites(None).lose_prod()
    context = load_runbook_context(sites.fleet(), "site-lost", (), "en")

    with pytest.raises(UsageError, match="requires the parameter source"):
        require_all_parameters(context.runbook, context.resolve_parameters())
    restore = commands(sites.shown("site-lost", "source=prod", "backups=nas"))[1]
    assert restore.startswith("guest.restore @all --from prod --backups nas --off")


@pytest.mark.parametrize(
    ("name", "settings", "message"),
    [
        ("site-lost", ["source=dr"], "must run on the standby"),
        ("site-lost", ["new_vmids=103=ABC"], "invalid list of VMIDs"),
        ("site-lost", ["new_vmids=101=203,103=203"], "invalid list of VMIDs"),
        ("site-return", ["vmids=100", "final_backups=nas"], "nas has the backups of prod"),
        ("site-return", ["vmids=150"], "no record of a takeover"),
        ("site-return", ["vmids=none"], "is empty"),
    ],
)
def test_site_lost_and_site_return_runbooks_refuse_invalid_parameters(
    name: str, settings: Sequence[str], message: str
) -> None:
    with pytest.raises(UsageError, match=message):
        Sites().shown(name, *settings)


def test_printed_site_lost_runbook_maps_vmid_storage_and_bridge_and_sets_onboot_only_after_the_start() -> None:
    page = Sites().printed("site-lost", "new_vmids=103=203")

    assert lines(page, "create 203")[0].endswith(
        f"--vmid 103 | grep -v ' backup *1 ' "
        f"| grep -o '^\\S*:backup/\\S*' | sort | tail -n 1) && pvesm extractconfig \"$a\" | grep -qF "
        f'{uuid(103)} && qm create 203 --archive "$a" --storage tank --onboot 0 '
        "--net0 virtio=BC:24:11:00:01:03,bridge=vmbr1"
    )
    assert lines(page, " start ") == [
        "pct start 102 && pct set 102 --onboot 1 && sleep 20",
        "qm start 100 && qm set 100 --onboot 1",
        "qm start 203 && qm set 203 --onboot 1",
    ]
    assert lines(page, "ping") == ["! ping -c 3 192.0.2.1"]


def test_printed_site_lost_runbook_neither_overwrites_nor_starts_a_standby_guest_with_the_same_vmid(
    tmp_path: Path,
) -> None:
    page, shell = Sites().printed("site-lost"), Shell(tmp_path)
    shell.file("etc/pve/.vmlist", '{"version": 100, "ids": {\n"103": { "node": "dr01" }}}')
    shell.program("qm", f"echo smbios1: uuid={uuid(999)}")

    assert shell.passes(step_of(page, "Restore guest 100"), "no guest has")
    assert not shell.passes(step_of(page, "Restore guest 103"), "no guest has")
    assert not shell.passes(step_of(page, "Start guest 103"), "the restored one")


def test_printed_site_lost_runbook_reports_a_missing_backup_and_a_missing_backup_storage() -> None:
    sites = Sites()
    sites.prod.vm(104, "pve01", vm(104))

    assert "cannot restore guest 104: no backup was found" in " ".join(sites.printed("site-lost").intro)
    assert "has an enabled backup storage gone" in " ".join(sites.printed("site-lost", "backups=gone").intro)


@pytest.mark.slow
def test_site_return_runbook_moves_back_only_the_guests_that_have_run_on_the_standby_cluster() -> None:
    runbook = Sites().take_over().shown("site-return", *RETURN)

    assert commands(runbook) == [
        "-H @prod guest.shutdown 100,103 --hold-for dr",
        "guest.shutdown 100,203 --hold-for prod",
        "-H @prod guest.restore 100 --from dr --backups offsite",
        "-H @prod guest.restore 203 --as 103 --from dr --backups offsite",
    ]
    assert [line.split("vzdump ")[1].split()[0] for line in lines(runbook, "vzdump")] == ["100", "203"]
    assert list(command_errors(runbook, ChildCommands(ns).parse, ["pve01", "pve02"])) == []


def test_site_return_runbook_stops_at_its_first_step_for_a_guest_that_belongs_to_the_standby_cluster(
    tmp_path: Path,
) -> None:
    runbook, shell = Sites().take_over().shown("site-return", "vmids=103", *RETURN), Shell(tmp_path)
    shell.program("qm", f"echo smbios1: uuid={uuid(999)}")

    assert not shell.passes(runbook.steps[0], "it is guest 103 of prod")


@pytest.mark.parametrize("settings", [(), ("vmids=VMIDS",)])
def test_site_return_runbook_requires_the_vmids_parameter_if_no_guest_was_taken_over(settings: Sequence[str]) -> None:
    context = load_runbook_context(Sites().fleet(), "site-return", (*settings, *RETURN), "en")

    with pytest.raises(UsageError, match="requires the parameter vmids"):
        require_all_parameters(context.runbook, context.resolve_parameters())


def test_site_return_runbook_is_refused_when_the_list_of_guests_blocked_from_starting_cannot_be_read() -> None:
    sites = Sites().take_over()
    sites.answer("held-guests", "", 124)

    with pytest.raises(Refused, match="RBK-E-0002"):
        sites.shown("site-return", *RETURN)


@pytest.mark.slow
def test_printed_site_return_runbook_renames_the_old_disks_and_replicas_before_the_restore() -> None:
    step = step_of(Sites().printed("site-return", *RETURN), "Restore guest 100")

    actions = ["mv /etc/pve/local", "zfs rename", "zfs rename", "qm create", "pvesr enable", "qm start", "ha-manager"]
    assert [action in command.line for action, command in zip(actions, step.native, strict=True)] == [True] * 7
    assert [command.node for command in step.native[1:3]] == ["pve01", "pve02"]
    assert step.native[3].line.endswith("--storage local-zfs --onboot 0 --net0 virtio=BC:24:11:00:01:00,bridge=vmbr0")


def test_printed_site_return_runbook_uses_a_node_placeholder_while_the_original_site_is_offline() -> None:
    step = step_of(Sites().take_over().lose_prod().printed("site-return", *RETURN), "Restore guest 103")

    assert "prod could not be read" in " ".join(step.prose)
    assert {command.node for command in step.native} == {"OLD_NODE"}


@pytest.mark.parametrize(
    ("config", "zstd", "status"),
    [(f"{MAC} onboot:_0", 0, 0), (f"{MAC} onboot:_0", 1, 1), (f"{MAC} onboot:_1", 0, 1), ("other onboot:_0", 0, 1)],
)
def test_printed_site_return_runbook_rejects_an_archive_that_is_corrupt_foreign_or_has_onboot_set(
    tmp_path: Path, config: str, zstd: int, status: int
) -> None:
    (line,) = lines(Sites().printed("site-return", "vmids=102", *RETURN), "zstd -qt")
    shell = Shell(tmp_path)
    shell.program("pvesm", f"[ $1 = list ] && echo offsite:backup/a.tar.zst || printf '%s\\n' {config} | tr _ ' '")
    shell.program("zstd", f"exit {zstd}")

    assert shell.run(line).returncode == status


@pytest.mark.slow
@pytest.mark.parametrize(("name", "settings"), [("site-lost", ()), ("site-return", RETURN)])
def test_shellcheck_accepts_the_printed_commands_of_the_site_lost_and_site_return_runbooks(
    name: str, settings: Sequence[str]
) -> None:
    sites, shellcheck = Sites(), ShellCheck({"PATH": "/usr/bin:/bin"})
    runbook = load_runbook_context(sites.fleet(), name, (), "en").runbook

    assert list(shell_errors(runbook, sites.printed(name, *settings), shellcheck.warnings)) == []
    if shellcheck.problem:
        pytest.skip(shellcheck.problem)


@pytest.mark.slow
def test_runbook_list_suggests_site_lost_after_a_site_loss_and_site_return_after_a_takeover() -> None:
    lost = "fab -H @dr runbook.run site-lost --set source=prod"

    assert Sites().suggested() == Sites().suggested("prod") == []
    assert Sites().lose_prod().suggested() == Sites().lose_prod().suggested("prod") == [lost]
    for sites in (Sites().take_over(), Sites().take_over().lose_prod()):
        (command,) = sites.suggested()
        assert command.startswith("fab -H @dr runbook.run site-return --set source=prod --set final_backups=")


def test_runbook_command_for_another_cluster_gets_confirmation_flags_after_the_task_name(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    started: list[Sequence[str]] = []
    monkeypatch.setattr(ChildCommands, "run", lambda self, _fleet, argv: started.append((*self.options, *argv)) or 0)
    io = ClusterIO(
        None, ChildCommands(ns), SimpleNamespace(header=SimpleNamespace(id="run")), None, ChangeOptions(yes=True), ()
    )

    io.run_command(FilledStep("1", "Restore", pvefleet=(("-H", "@prod", "guest.restore", "100"),)), 0, "text")

    assert started == [("-H", "@prod", "guest.restore", "--yes", "--confirm=text", "100")]


@pytest.mark.parametrize("name", ["site-lost", "site-return"])
def test_rehearsal_of_a_two_cluster_runbook_is_refused_before_a_lab_is_built(name: str) -> None:
    with pytest.raises(Refused, match="involves two clusters"):
        rehearse_runbook(Sites().fleet(), ChildCommands(ns), name, ())


@pytest.mark.parametrize("name", ["site-lost.md", "site-lost.fr.md"])
def test_site_lost_takes_zsync_jobs_from_the_cron_file_because_the_listing_shortens_them(name: str) -> None:
    text = (Path(__file__).parents[3] / "runbooks" / name).read_text()

    assert "/etc/cron.d/pve-zsync" in text
    assert "pve-zsync list" not in text


@pytest.mark.slow
def test_site_return_is_refused_before_its_first_step_if_the_old_site_is_read_only() -> None:
    fleet = Sites().take_over().fleet()
    prod, standby = fleet.inventory.clusters
    fleet = replace(fleet, inventory=replace(fleet.inventory, clusters=(replace(prod, read_only=True), standby)))

    with pytest.raises(Refused, match="read-only cluster"):
        run_runbook(fleet, ChildCommands(ns), "site-return", settings=RETURN, language="en", options=ChangeOptions())
