"""The status and the check name what is absent, instead of a likely cause."""

import json
from unittest.mock import patch

import pytest

from pvefleet.core.inventory import BmcEntry, Endpoint, PasswordSource
from tests.support.drain_stage import make_drain_world
from tests.support.fleets import WorldEnvironment
from tests.support.in_memory.node import NOW
from tests.support.pasting import paste, run_pasted_command
from tests.walk.site import Guest, Site

pytestmark = pytest.mark.slow


def problems(world, command="cluster.status"):
    return [found for found in run_pasted_command(world, f"fab {command}").findings if "-I-" not in found.code]


def test_a_refused_start_lists_every_unmet_need_with_its_repair():
    world = make_drain_world()
    world.vm(200, "pve01", "net0: virtio=BC:24:11:00:00:01,bridge=vmbr9\nide2: local:iso/gone.iso,media=cdrom\n")

    (finding,) = (found for found in paste(world, "fab guest.start 200").findings if "-I-" not in found.code)

    assert all(name in finding.message for name in ("vmbr9", "gone.iso"))
    assert finding.commands == ("ifreload -a", "qm set 200 --ide2 none,media=cdrom")


@pytest.mark.parametrize("served", [(1, "", "shows no certificate"), (124, "", "")])
def test_the_status_reports_a_running_pveproxy_that_fails_its_handshake(served):
    world = make_drain_world()
    world["pve02"].overrides["failed-handshake"] = (0, "yes\n", "")
    assert problems(world) == [], "the second handshake has succeeded"

    world["pve02"].overrides["certificate-served"] = served

    assert [(found.code, found.subject) for found in problems(world)] == [("CRT-W-0007", "pve02")]


def test_a_pveproxy_that_is_still_starting_is_no_warning():
    world = make_drain_world()
    world["pve02"].uptime, world["pve02"].units["pveproxy"] = 40.0, "activating"
    world["pve02"].overrides["certificate-served"] = (1, "", "shows no certificate")

    assert problems(world, "cluster.check") == []


def test_a_pmxcfs_that_lists_its_own_node_as_offline_is_the_only_one_reported():
    world = make_drain_world()
    members = world.answer("pve03", "members")[1]
    world["pve03"].overrides["members"] = (0, members.replace('"online": 1', '"online": 0'), "")

    assert [found.subject for found in problems(world) if found.code == "PMX-W-0004"] == ["pve03"]


def test_the_check_ends_with_a_present_fault_and_not_with_advice_on_the_design():
    world = make_drain_world(2)
    world["pve02"].overrides["certificate-served"] = (1, "", "shows no certificate")

    assert [found.code for found in problems(world, "cluster.check")] == ["CRT-W-0007", "ARC-W-0001"]


def test_a_link_whose_address_a_node_lacks_is_not_blamed_on_the_cable():
    world = make_drain_world()
    world.cut.add(("pve02", 1))
    assert "cable" in problems(world)[0].fix

    interfaces = world.answer("pve02", "interfaces")[1]
    assert "10.78.0.2" in json.dumps(json.loads(interfaces))
    world["pve02"].overrides["interfaces"] = (0, interfaces.replace("10.78.0.2", "10.78.0.22"), "")

    (finding,) = problems(world)
    assert finding.evidence[0] == "cause: no interface of pve02 has the address 10.78.0.2 from corosync.conf"
    assert "cable" not in finding.fix


@pytest.mark.parametrize(
    ("tested", "ago", "is_flap"), [("pve01", 95, False), ("pve02", 95, False), ("pve02", 900, True)]
)
def test_a_link_test_is_no_flap(tested, ago, is_flap):
    world = make_drain_world()
    lines = (
        f"{NOW - ago:.1f} pve01 corosync[1]: [KNET  ] link: host: 2 link: 1 is {state}\n"
        for ago, state in ((100, "down"), (90, "up"))
    )
    logs = {"pve01": "".join(lines), "pve02": ""}
    logs[tested] = f"{NOW - ago:.1f} link test\n{logs[tested]}"
    for name, log in logs.items():
        world[name].overrides["corosync-log"] = (0, log, "")

    assert [found.code for found in problems(world, "cluster.check")] == ["LNK-W-0002"] * is_flap


@pytest.mark.parametrize(
    "error",
    ["cat: /etc/pve/.vmlist: Stale file handle", "tar: ./ha/crm_commands: Cannot stat: No such file or directory"],
)
def test_a_file_that_pmxcfs_replaces_during_the_poll_is_read_again(error):
    world = make_drain_world()
    failures, answer = [(1, "", error)], world.answer

    def fail_once(name, source):
        return failures.pop() if failures and source == "vmlist" else answer(name, source)

    with patch.object(world, "answer", fail_once):
        assert (problems(world), failures) == ([], [])


def test_the_check_names_what_the_workstation_lacks_for_an_emergency(tmp_path):
    world = make_drain_world()
    password = PasswordSource("file", (str(tmp_path / "missing"),))
    world.inventory = {"pve02": {"bmc": BmcEntry("ipmitool", Endpoint("192.0.2.9", 623), "admin", password)}}
    world.inventory["pve01"] = {"endpoint": Endpoint("192.0.2.1", 22)}

    with patch.object(WorldEnvironment, "finds_program", return_value=False):
        found = problems(world, "cluster.check")

    assert [(finding.code, finding.subject) for finding in found] == [
        ("WKS-W-0001", subject) for subject in ("ping", "ipmitool", "pve02")
    ]


def log_errors(world, node, unit, message, ages):
    lines = "".join(f"{world[node].now - age:.6f} {node} {unit}[900]: {message}\n" for age in ages)
    world[node].overrides["recent-errors"] = (0, f"unit {unit}\n{lines}", "")


def test_a_pveproxy_whose_workers_keep_dying_is_reported_with_their_error():
    world = make_drain_world()
    error = "unable to open log file '/var/log/pveproxy/access.log' - No such file or directory"
    log_errors(world, "pve02", "pveproxy", error, (2, 1))
    assert problems(world, "cluster.check") == [], "a service that answers works, whatever it logs"

    world["pve02"].overrides["failed-handshake"] = (0, "yes\n", "")
    world["pve02"].overrides["certificate-served"] = (124, "", "")

    (finding,) = problems(world)
    assert finding.message == f"service pveproxy keeps failing on pve02: {error}"
    assert finding.commands == ("dpkg -S /var/log/pveproxy", "systemctl reload pveproxy")


@pytest.mark.parametrize(
    ("message", "ages", "is_reported"),
    [
        ("jobs: can't lock file '/var/lock/pve-manager/vzdump-nightly.lck' - can't open file", (70, 10), True),
        ("jobs: can't lock file '/var/lock/pve-manager/vzdump-nightly.lck' - can't open file", (10,), False),
        ("jobs: can't lock file '/var/lock/pve-manager/vzdump-nightly.lck' - can't open file", (170, 110), False),
        ("jobs: cfs-lock 'file-jobs_cfg' error: no quorum!", (70, 10), False),
    ],
)
def test_the_check_reports_a_scheduler_that_fails_in_every_minute(message, ages, is_reported):
    world = make_drain_world()
    log_errors(world, "pve02", "pvescheduler", message, ages)

    found = [finding.commands for finding in problems(world, "cluster.check")]

    assert found == [("systemctl reload pvescheduler",)] * is_reported


@pytest.mark.parametrize(
    ("error", "command"),
    [
        ("Can't locate Filesys/Df.pm in @INC (@INC entries checked: /etc/perl)", "dpkg -S Filesys/Df.pm"),
        ("syntax error at /usr/share/perl5/PVE/Tools.pm line 200", "dpkg -S /usr/share/perl5/PVE/Tools.pm"),
    ],
)
def test_the_first_failed_start_of_a_damaged_service_leads_to_its_package(error, command):
    world = make_drain_world()
    node = world["pve02"]
    node.units["pveproxy"], node.unit_restarts["pveproxy"], node.start_errors["pveproxy"] = (
        "activating",
        (1, 0.0),
        error,
    )

    (finding,) = problems(world)

    assert finding.commands[0] == command
    assert "/etc/perl" not in " ".join(finding.evidence)


def test_the_status_advises_no_start_on_a_node_that_is_shutting_down():
    world = make_drain_world()
    world["pve02"].units.update(pvestatd="inactive", pveproxy="inactive")
    world["pve02"].queued_units = {"pve-cluster"}

    (finding,) = problems(world)

    assert finding.message == "pve02 is stopping its services, as during a shutdown"
    assert "systemctl" not in finding.fix


def test_a_job_that_cannot_send_an_encrypted_disk_leads_to_the_upgrade(tmp_path):
    with Site(tmp_path).running() as site:
        site.add(Guest(100, "zfs"), "pve01", ("pve02",))
        site.model.pools.encrypted.add("pve01")
        site.model["pve01"].overrides["storage-version"] = (0, "8.3.6", "")
        site.model.obstacles["replication", 100] = "command 'zfs send' failed: exit code 1"
        site.replicate(100)

        site.type("pvefleet cluster.status")

        assert "cause: ZFS volume rpool/data/vm-100-disk-0 is encrypted" in " ".join(site.screen_text.split())
        assert "apt full-upgrade" in site.last
