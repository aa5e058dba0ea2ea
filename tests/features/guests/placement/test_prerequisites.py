"""A plan, a failed step and a report name the same unmet prerequisite, and give the same fix."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path

import pytest

from pvefleet.core.advice import fix_text
from pvefleet.core.findings.catalogue import CATALOGUE
from pvefleet.core.program import PROGRAM
from pvefleet.engine.reports.runs import RunState
from pvefleet.facts.advice_needs import NEEDS
from pvefleet.facts.pve.node_logins import NODE_LOGINS, TRANSFER_NETWORKS
from pvefleet.features.status.check import checked_sections
from tests.support.drain_stage import make_drain_world
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World
from tests.support.stage_operator import StageOperator
from tests.support.staged_fleet import fleet_for_stage
from tests.support.task_logs import add_task

pytestmark = pytest.mark.slow

DISK = "rpool/data/vm-120-disk-0"
MOVE_BACK = "mv -n /etc/pve/nodes/pve02/qemu-server/120.conf /etc/pve/nodes/pve01/qemu-server/"
DAMAGED_KEY = 'Load key "/root/.ssh/id_rsa": error in libcrypto root@10.77.0.1: Permission denied (publickey).'


@pytest.fixture
def world() -> World:
    """VM 120 is stopped on pve02, and has one disk on local ZFS."""
    world = make_drain_world()
    world.vm(120, "pve02", "onboot: 1\nscsi0: local-zfs:vm-120-disk-0,size=4G\n")
    world.add_disks(120)
    return world


@pytest.fixture
def stage(world: World, tmp_path: Path) -> Stage:
    return Stage(tmp_path, world)


@pytest.fixture
def run(stage: Stage, monkeypatch: pytest.MonkeyPatch) -> Callable:
    operator = StageOperator(stage, monkeypatch)

    def run(arguments: str):
        operator.type(f"{PROGRAM} {arguments}")
        return operator.last

    return run


def only(report, code: str):
    (finding,) = [finding for finding in report.findings if finding.code == code]
    return finding


def leave_disk_on_pve01(world: World) -> None:
    world.pools.volumes.setdefault("pve01", {})[DISK] = world.pools.volumes["pve02"].pop(DISK)


@pytest.mark.parametrize("is_storage_restricted", [False, True])
def test_status_start_and_migrate_lead_a_guest_back_to_its_disks(world, run, is_storage_restricted) -> None:
    leave_disk_on_pve01(world)
    world["pve02"].failed_starts[120] = "no such volume"
    if is_storage_restricted:
        world.storage_cfg = world.storage_cfg.replace("pool rpool/data\n", "pool rpool/data\n\tnodes pve01\n")

    for report in ("cluster.status", "guest.list"):
        assert only(run(report), "GST-W-0025").advice[0].command == MOVE_BACK
    for change in ("guest.start 120", "guest.migrate 120 pve01", "guest.migrate 120"):
        plan = run(f"{change} --plan")
        assert (plan.exit_code, plan.advice[0].command) == (3, MOVE_BACK)


def test_a_disk_on_lvm_is_found_on_another_node(world, run) -> None:
    world.vm(120, "pve02", "scsi0: local-lvm:vm-120-disk-0,size=4G\n")
    storage = ("local-lvm", "lvmthin")
    world.storage_contents = {"pve01": {storage: ("vm-120-disk-0",)}, "pve02": {storage: ("data",)}}

    assert run("guest.start 120 --plan").advice[0].command == MOVE_BACK


def test_a_replicated_guest_is_recovered_from_its_replica_and_not_moved_manually(world, run) -> None:
    world.guest(130, {"pve01": 60})
    world["pve02"].vms[130] = "stopped"
    world.pools.volumes["pve02"].pop("rpool/data/vm-130-disk-0", None)

    assert run("guest.start 130 --plan").next_command == f"{PROGRAM} guest.switchover --guests 130 --to pve01"


def test_a_missing_disk_is_not_called_lost_while_a_node_is_unread(world, run) -> None:
    leave_disk_on_pve01(world)
    world["pve01"].overrides["local-volumes"] = (124, "", "")

    assert "pve01 could not be searched" in only(run("guest.start 120 --plan"), "GST-W-0049").message


@pytest.mark.parametrize("answer", [(124, "", ""), (3, "", ""), (0, "\n@probe 1 storage-local-zfs\n", "")])
def test_a_storage_that_cannot_be_listed_is_a_doubt_that_does_not_block_a_start(world, run, answer) -> None:
    world["pve02"].overrides["local-volumes"] = answer

    plan = run("guest.start 120 --plan")

    assert plan.exit_code == 0
    assert "the volumes of" in only(plan, "OUT-W-0002").message


def test_a_guest_is_not_rebooted_if_it_would_not_start_again_unless_that_is_accepted(world, run) -> None:
    world.vm(121, "pve02", "ide2: local:iso/deleted.iso,media=cdrom\n", status="running")

    assert run("guest.reboot 121 --plan").next_command == "on pve02: qm set 121 --ide2 none,media=cdrom"
    assert run("guest.reboot 121 --plan --accept GST-W-0049=hookscript").exit_code == 0


def test_a_failed_start_names_a_cause_that_arose_after_the_plan(world, stage, run) -> None:
    stage.before("qm start 120", lambda _call: leave_disk_on_pve01(world))

    report = run("guest.start 120")

    assert [step.command for step in report.advice[:2]] == ["", MOVE_BACK]
    assert report.next_command == f"{PROGRAM} run.resume {report.id} --yes"


@pytest.mark.parametrize("moved_by_hand", [False, True])
def test_a_failed_return_of_an_ha_guest_names_the_login(world, stage, run, *, moved_by_hand: bool) -> None:
    def damage_keys(_call) -> None:
        world.obstacles["migrate", 103] = "migration aborted"
        world.login_errors.update({(source, "pve02"): DAMAGED_KEY for source in ("pve01", "pve03")})

    run("node.drain pve02")
    stage.before("node-maintenance disable", damage_keys, times=1)

    report = run("node.undrain pve02")

    assert report.advice[0].text.startswith("VM 103: "), report.advice
    assert report.advice[0].text.endswith("is damaged")

    world.login_errors.clear()
    world.obstacles.clear()
    if moved_by_hand:
        stage.run("pve01", "ha-manager migrate vm:103 pve02")
        stage.advance_time(120)
    assert run(report.next_command.removeprefix(PROGRAM)).exit_code == 0
    assert world.nodes_running(103) == ["pve02"]


def test_a_failed_start_in_ha_recover_names_the_missing_disk(world, stage, run) -> None:
    def lose_disk(_call) -> None:
        world.pools.volumes["pve02"]["rpool/data/renamed"] = world.pools.volumes["pve02"].pop(DISK)

    world.add("vm:120", "pve02", state="error", running=False, exists=False)
    stage.before("--state started", lose_disk, times=1)

    report = run("ha.recover 120 --way restart")

    assert report.state is not RunState.DONE
    assert "vm-120-disk-0" in report.advice[0].text, report.advice


def test_a_failure_without_a_known_cause_quotes_the_specific_line_of_the_output(stage, run) -> None:
    stage.fail("qm migrate", "the real reason\ncommand 'ssh' failed: exit code 255")

    report = run("guest.migrate 120 pve01")

    assert report.steps[0].why.startswith("the real reason")


def test_a_failed_migration_names_the_login_and_can_be_resumed_after_the_repair(world, stage, run) -> None:
    stage.fail("qm migrate", "Can't connect to destination address using public key", times=1)
    stage.before("qm migrate", lambda _call: world.login_errors.update({("pve02", "pve01"): DAMAGED_KEY}), times=1)

    report = run("guest.migrate 120 pve01")
    world.login_errors.clear()

    assert report.advice[0].text.endswith("/root/.ssh/id_rsa on pve02 is damaged")
    assert run(report.next_command.removeprefix(PROGRAM)).state is RunState.DONE


@pytest.mark.parametrize(
    ("error", "node", "command"),
    [
        (DAMAGED_KEY, "pve02", "ssh-keygen"),
        ('Load key "/root/.ssh/id_rsa": bad permissions', "pve02", "chmod 600"),
        ("root@10.77.0.1: Permission denied (publickey).", "pve02", "pvecm updatecerts"),
        ("kex_exchange_identification: read: Connection reset by peer", "pve02", "ssh -v"),
        ("Host key verification failed.", "pve01", "pvecm updatecerts"),
        ("ssh: connect to host 10.77.0.1 port 22: Connection refused", "pve01", "sshd -T"),
        ("ssh: connect to host 10.77.0.1 port 22: No route to host", "pve02", "ssh -v"),
    ],
)
def test_a_failing_job_and_its_plan_name_the_part_of_the_login_that_fails(world, run, error, node, command) -> None:
    world.job("120-0", "pve01", on="pve02", fails=1, error="command 'ssh' failed: exit code 255")
    world.login_errors["pve02", "pve01"] = error

    refusal = only(run("replication.run 120-0 --plan"), "NOD-W-0021")
    first = next(step for step in refusal.advice if step.command)

    assert (first.node, command in first.command) == (node, True)
    assert only(run("cluster.status"), "REP-W-0002").advice[:-1] == refusal.advice


def test_a_failing_job_has_its_long_error_only_once(world, run) -> None:
    ciphers = "chacha20-poly1305@openssh.com,aes128-gcm@openssh.com,aes256-gcm@openssh.com,aes128-ctr,aes256-ctr"
    error = f"Unable to negotiate with 10.77.0.1 port 22: no matching cipher found. Their offer: {ciphers}"
    world.job("120-0", "pve01", on="pve02", fails=1, error=error)
    world.login_errors["pve02", "pve01"] = error

    finding = only(run("cluster.status"), "REP-W-0002")

    assert finding.message.endswith("Their offer: chacha20-poly1305@openssh.com,...")
    assert sum(ciphers in line for line in finding.evidence) == 1
    assert finding.evidence[0] == "cause: pve02 cannot log in to pve01 at 10.77.0.1"


@pytest.mark.parametrize("change", ["guest.migrate 100 pve01", "ha.migrate 103 pve01", "node.drain pve02"])
def test_every_migration_is_refused_if_the_source_cannot_log_in(world, run, change) -> None:
    world.login_errors = {("pve02", target): DAMAGED_KEY for target in ("pve01", "pve03")}

    assert any(refusal.startswith("NOD-W-0021") for refusal in run(f"{change} --plan").refusals)


@pytest.mark.parametrize(
    ("row", "exit_code", "text"),
    [
        ("192.168.50.1\t255\t\tNo route to host", 3, "/etc/hosts"),
        ("10.77.0.1\t0\tWelcome\t", 3, "prints text"),
        ("truncated", 0, "could not be parsed"),
        ("10.77.0.1\t124\t\t", 0, "timed out"),
        ("10.77.0.1\t255\t\tConnection timed out during banner exchange", 0, "timed out"),
    ],
)
def test_a_wrong_address_or_a_greeting_blocks_a_migration_but_a_slow_login_does_not(
    world, run, row, exit_code, text
) -> None:
    world["pve02"].overrides["node-logins"] = (0, f"pve01\t\t{row}\n", "")

    plan = run("guest.migrate 100 pve01 --plan")

    assert (plan.exit_code, text in plan.findings[0].message) == (exit_code, True)


@pytest.mark.parametrize("source", ["node-logins", "local-volumes", "transfer-networks"])
def test_an_empty_answer_about_a_prerequisite_is_a_stated_doubt(world, run, source) -> None:
    world["pve02"].overrides[source] = (0, "", "")

    plan = run("guest.migrate 120 pve01 --plan")

    assert (plan.exit_code, only(plan, "OUT-W-0002").subject) == (0, "pve02")


def test_a_failure_without_a_known_cause_can_be_repeated_with_the_next_command(world, run) -> None:
    world.obstacles["start", 120] = "kvm: unheard-of error"
    failed = run("guest.start 120")
    assert "unheard-of error" in failed.steps[0].why

    del world.obstacles["start", 120]

    assert run(failed.next_command.removeprefix(PROGRAM)).state is RunState.DONE


@pytest.mark.parametrize(("network", "has"), [("10.99.0.0/24", "no address"), ("10.0.0.0/8", "2 addresses")])
def test_a_target_needs_exactly_one_address_in_the_migration_network(world, run, network, has) -> None:
    world.transfer_networks["migration"] = network

    assert f"pve01 has {has}" in run("guest.migrate 100 pve01 --plan").guests[0].why
    assert sum(finding.code == "NOD-W-0021" for finding in run("cluster.check").findings) == 3


def test_a_guest_without_a_job_migrates_although_the_replication_network_is_wrong(world, run) -> None:
    world.transfer_networks = {"migration": "10.78.0.2/24", "replication": "fd00::/64"}

    assert run("guest.migrate 100 pve01 --plan").exit_code == 0
    assert "replication network" in only(run("replication.create 120 pve01 --plan"), "NOD-W-0021").message


def test_the_snapshot_of_a_killed_migration_blocks_the_next_offline_migration(world, run) -> None:
    world.pools.volumes["pve02"][DISK].snapshots.append(("__migration__", 7, 900))

    assert run("guest.migrate 120 pve01 --plan").next_command == f"on pve02: zfs destroy {DISK}@__migration__"


def test_a_backup_that_a_leftover_snapshot_blocks_is_led_to_the_snapshot(world, run) -> None:
    world.ct(105, "pve03", "rootfs: local-zfs:subvol-105-disk-0,size=4G\n", status="running")
    world.add_disks(105)
    world.backup_jobs["nightly"] = "all 1;storage pbs"
    world.backup_task("pve03", 105, "dataset already exists")
    assert "zfs destroy" not in only(run("cluster.check"), "BKP-W-0006").fix

    world.disks(105)["rpool/data/subvol-105-disk-0"].snapshots.append(("vzdump", 7, 900))

    finding = only(run("cluster.check"), "BKP-W-0006")
    assert finding.advice[0].command == "zfs destroy rpool/data/subvol-105-disk-0@vzdump"


def test_a_backup_that_a_leftover_snapshot_on_rbd_blocks_is_led_to_its_removal(world, run) -> None:
    world.ct(105, "pve03", "rootfs: ceph:vm-105-disk-0,size=4G\n", status="running")
    world.storage_contents["pve03"] = {("ceph", "rbd"): ("vm-105-disk-0", "vm-105-disk-0@vzdump")}
    world.backup_jobs["nightly"] = "all 1;storage pbs"
    world.backup_task("pve03", 105, "snapshot create 'vzdump' error: File exists")

    advised = only(run("cluster.check"), "BKP-W-0006").advice[0].command

    (orphan,) = run(advised.partition(" ")[2]).orphans
    assert orphan.command.endswith("snap rm vm-105-disk-0@vzdump")


def test_what_if_names_every_obstacle_and_a_guest_that_no_failover_would_start(world, run) -> None:
    world.vm(103, "pve02", "hostpci0: 0000:01:00.0\nnet0: virtio,bridge=vmbr9\n", status="running")
    world["pve02"].vms[120] = "running"

    reasons = {guest.vmid: guest.why for guest in run("ha.what-if --lost pve02").guests}

    assert ("hostpci0" in reasons[103], "vmbr9" in reasons[103]) == (True, True)
    assert "no replica" in reasons[120]
    assert "guest.failover" in reasons[100]


@pytest.mark.parametrize(
    "command",
    [
        "guest.migrate 103 pve01 --plan",
        "ha.migrate 103 pve01 --plan",
        "node.drain pve02 --plan",
        "ha.what-if --lost pve02",
        "runbook.drill",
    ],
)
def test_plans_and_forecasts_state_that_huge_pages_were_not_checked(world, run, command) -> None:
    world.shared.confs[world.place(103)] += "hugepages: 1024\n"

    assert only(run(command), "FOV-I-0032").affected == ("103",)


@pytest.mark.parametrize(
    ("last_status", "age", "loops"),
    [("migration aborted", 5, True), ("OK", 5, False), ("migration aborted", 900, False)],
)
def test_an_ha_migration_that_keeps_failing_is_reported_with_its_cause(world, run, last_status, age, loops) -> None:
    """A leftover cloud-init volume on the target makes each attempt fail, and HA keeps trying."""
    world.shared.confs[world.place(103)] += "ide2: local-zfs:vm-103-cloudinit,media=cdrom\n"
    world.pools.volume("pve01", "vm-103-cloudinit")
    for number, status in enumerate((last_status, *["migration aborted"] * 3)):
        add_task(world["pve02"], "qmigrate", 103, status, age=age + 20 * number)
    world["pve02"].overrides["ha-tasks"] = world["pve02"].overrides["guest-task-logs"]
    remove = "zfs destroy rpool/data/vm-103-cloudinit"

    for report in ("cluster.status", "ha.status"):
        assert [found.commands for found in run(report).findings if found.code == "HAV-W-0013"] == [(remove,)] * loops
    assert run("ha.migrate 103 pve01 --plan").next_command == f"on pve01: {remove}"


def test_a_linked_clone_is_replicated_only_after_its_template(world, run) -> None:
    world.vm(120, "pve02", "scsi0: local-zfs:base-900-disk-0/vm-120-disk-0,size=4G\n")
    world.pools.volume("pve02", "base-900-disk-0")
    world.pools.volumes["pve02"]["rpool/data/base-900-disk-0"].snapshots.append(("__base__", 7, 900))
    template_first = f"{PROGRAM} replication.create 900 pve01"
    assert run("replication.create 120 pve01 --plan").next_command == template_first

    world.job("120-0", "pve01", on="pve02", fails=1, error="local origin for clone does not exist")
    assert only(run("replication.status"), "REP-W-0002").commands[0] == template_first

    world.pools.volume("pve01", "base-900-disk-0")
    assert run("replication.run 120-0 --plan").exit_code == 0


def test_a_backup_that_cannot_read_its_temporary_directory_is_led_to_tmpdir(world, run) -> None:
    world.backup_jobs["nightly"] = "all 1;storage pbs"
    world.backup_task("pve02", 102, "tar: /mnt/pve/nas/dump/x.tmp: Cannot open: Permission denied; exit code 2")

    assert "tmpdir" in only(run("cluster.check"), "BKP-W-0006").fix


def test_the_mount_of_a_crashed_pmxcfs_is_reported_as_a_stopped_pmxcfs(world, run) -> None:
    world["pve03"].overrides["pmxcfs"] = (1, "", "cat: /etc/pve/.version: Transport endpoint is not connected")

    assert only(run("cluster.status"), "PMX-E-0001").subject == "pve03"


def test_the_logins_start_only_after_every_node_has_answered_the_other_sources(
    world, stage, tmp_path, monkeypatch
) -> None:
    asked, answer = [], world.answer
    monkeypatch.setattr(world, "answer", lambda name, source: asked.append(source) or answer(name, source))

    facts = fleet_for_stage(stage, tmp_path).facts(NODE_LOGINS, TRANSFER_NETWORKS)

    assert set(asked[asked.index("node-logins") :]) == {"pmxcfs", "node-logins"}
    assert [login.node for login in facts.node("pve01")[NODE_LOGINS].value] == ["pve02", "pve03"]


def test_a_healthy_cluster_needs_no_further_poll(world) -> None:
    world.job("120-0", "pve01", on="pve02")
    facts = world.facts(*checked_sections())

    assert [need for need in NEEDS if need.occurs and need.occurs(facts)] == []


def test_no_finding_leaves_the_diagnosis_to_the_operator() -> None:
    assert [kind for kind in CATALOGUE if "fix the cause" in fix_text(kind.generic_fix).lower()] == []
