"""Every command that places a guest gives the same answer for the same guest and node.

In each case guest 100 runs on pve02. The other nodes either all lack or all have what the guest needs.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import pytest

from pvefleet.core.report import ClusterReport
from pvefleet.engine import planning
from pvefleet.engine.reports.runs import PlanReport
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA
from pvefleet.features.drill import predict as drill
from pvefleet.features.drill.report import DrillMethod
from pvefleet.features.failover.decide import FailoverOptions, StartPolicy, decide_failover
from pvefleet.features.guests.placement.node_fit import can_migrate
from pvefleet.features.guests.selection import select_single_guest
from pvefleet.features.ha import rules_command
from pvefleet.features.ha.forecast import OutcomeKind
from pvefleet.features.ha.manage_groups import AddGroup
from pvefleet.features.ha.manage_rules import AddRule
from pvefleet.features.ha.what_if import Scenario, simulate_scenario
from pvefleet.features.maintenance.drain_node import Drain
from pvefleet.features.migration.ha_migrate import MigrateGuest
from pvefleet.features.migration.migrate_and_failback import Migrate
from pvefleet.model.cluster import reconcile
from tests.support.drain_stage import make_empty_world, with_storages
from tests.support.in_memory.world import World
from tests.support.plans import facts_for

UNKNOWN_CODE = "FOV-W-0026"
TIMED_OUT = (124, "", "")
Answers = Mapping[str, tuple[int, str, str]]


def qemu(version: str, running: str = "") -> Answers:
    text = f"installed QEMU emulator version {version} (pve-qemu-kvm)\n"
    if running:
        text += f"/run/qemu-server/100.pid:77\n77/exe 1-2\nbinary 1-2 QEMU emulator version {running} (pve-qemu-kvm)\n"
    return {"room-qemu": (0, text, "")}


def files(line: str) -> Answers:
    return {"room-files": (0, f"{line}\nstorage local\n", "")}


@dataclass(frozen=True)
class Case:
    """A guest, and the expected answers: ``yes``, ``unknown``, or a part of the reason for a no."""

    line: str
    migrates: str
    starts: str
    kind: str = "vm"
    targets: Answers = field(default_factory=dict)
    source: Answers = field(default_factory=dict)


HOOK, ISO = "hookscript: local:snippets/hook.sh", "ide2: local:iso/debian.iso,media=cdrom"
MOUNT = "lxc.mount.entry: /srv/data srv none bind,create=dir 0 0"
ABSENT = {"room-host-paths": (0, "absent /srv/data\n", "")}
CLIPBOARD = "vga: std,clipboard=vnc"
IDENTITY = f"meta: ctime=1,rtime=2,uid={'a' * 20}"
UPGRADED = {"pveversion": (0, "pve-manager/9.3.1/0000000000000000 (running kernel: 7.0.14-30-pve)\n", "")}
CASES = {
    "VM with an identity, older target": Case(IDENTITY, "needs Proxmox VE 9.2.33", "yes", source=UPGRADED),
    "VM with an identity, upgraded target": Case(IDENTITY, "yes", "yes", source=UPGRADED, targets=UPGRADED),
    "VM with an identity between older nodes": Case(IDENTITY, "yes", "yes"),
    "VM without an identity, older target": Case("", "yes", "yes", source=UPGRADED),
    "container without an identity, older target": Case("", "yes", "yes", "ct", source=UPGRADED),
    "container with pending changes, older target": Case(
        "[pve:pending]\nswap: 0", "needs Proxmox VE 9.2.33", "yes", "ct", source=UPGRADED
    ),
    "container with an identity, older target": Case(IDENTITY, "needs Proxmox VE 9.2.33", "yes", "ct", source=UPGRADED),
    "plain VM": Case("", "yes", "yes"),
    "plain container": Case("", "yes", "yes", "ct"),
    "bind mount": Case("mp0: /srv/data,mp=/srv", "/srv/data", "/srv/data", "ct"),
    "raw mount missing": Case(MOUNT, "/srv/data", "/srv/data", "ct", ABSENT),
    "raw mount optional": Case(MOUNT.replace("bind", "bind,optional"), "yes", "yes", "ct", ABSENT),
    "raw mount present": Case(MOUNT, "yes", "yes", "ct", {"room-host-paths": (0, "present /srv/data\n", "")}),
    "raw mount unread": Case(MOUNT, "unknown", "unknown", "ct", {"room-host-paths": TIMED_OUT}),
    "local ISO missing": Case(ISO, "ide2", "debian.iso"),
    "local ISO present": Case(ISO, "ide2", "yes", targets=files("file local:iso/debian.iso")),
    "VM hookscript missing": Case(HOOK, "hook.sh", "hook.sh"),
    "container hookscript missing": Case(HOOK, "hook.sh", "hook.sh", "ct"),
    "hookscript not executable": Case(HOOK, "executable", "executable", targets=files("file local:snippets/hook.sh")),
    "hookscript present": Case(HOOK, "yes", "yes", targets=files("executable local:snippets/hook.sh")),
    "hookscript unread": Case(HOOK, "unknown", "unknown", targets={"room-files": TIMED_OUT}),
    "cloud-init snippet missing": Case("cicustom: user=local:snippets/user.yaml", "yes", "user.yaml"),
    "bridge missing": Case("net0: virtio=BC:24:11:00:00:01,bridge=vmbr7", "vmbr7", "vmbr7"),
    "mapping missing": Case("hostpci0: mapping=gpu", "gpu", "gpu"),
    "mapping unread": Case("hostpci0: mapping=gpu", "unknown", "unknown", targets={"room-mappings": TIMED_OUT}),
    "ivshmem": Case("ivshmem: size=16", "ivshmem", "yes"),
    "clipboard on an old machine": Case(f"{CLIPBOARD}\nmachine: pc-q35-9.2", "clipboard", "yes"),
    "clipboard on a new machine": Case(CLIPBOARD, "yes", "yes", source=qemu("10.1.2", "10.1.2")),
    "clipboard before an upgrade": Case(CLIPBOARD, "clipboard", "yes", source=qemu("10.1.2", "10.0.2")),
    "older QEMU": Case("", "QEMU 9.2", "yes", targets=qemu("9.2.0"), source=qemu("10.1.2", "10.1.2")),
    "older QEMU, old VM": Case("", "yes", "yes", targets=qemu("9.2.0"), source=qemu("10.1.2", "9.2.0")),
    "older QEMU, pinned": Case("machine: pc-i440fx-10.0+pve1", "QEMU 9.2", "QEMU 9.2", targets=qemu("9.2.0")),
    "QEMU unread": Case("", "unknown", "yes", targets={"room-qemu": TIMED_OUT}),
    "storages unread": Case("", "unknown", "unknown", targets={"room-storages": TIMED_OUT}),
}


def make_world(case: Case, *, under_ha: bool) -> World:
    world = with_storages(make_empty_world())
    add, disk = (world.vm, "scsi0") if case.kind == "vm" else (world.ct, "rootfs")
    add(
        100,
        "pve02",
        f"memory: 512\nonboot: 1\n{disk}: nas:100/vm-100-disk-0.raw,size=4G\n{case.line}\n",
        status="running",
    )
    if under_ha:
        world.add(f"{case.kind}:100", "pve02")
    for node in world.nodes.values():
        node.overrides |= case.source if node.name == "pve02" else case.targets
    return world


def make_plan(procedure: Any, world: World) -> PlanReport:
    return planning.plan(procedure, facts_for(procedure, world), ()).report


def answer_of_plan(procedure: Any, world: World) -> str:
    report = make_plan(procedure, world)
    (row,) = report.guests
    assert bool(report.refusals) == (not row.target or UNKNOWN_CODE in {finding.code for finding in report.findings})
    if not row.target:
        return row.why
    return "unknown" if report.refusals else "yes"


def answer_of_group(case: Case) -> str:
    world = make_world(case, under_ha=True)
    for node in world.nodes.values():
        node.version = "8.4.14"
    return answer_of_plan(AddGroup("away", rules_command.parse_rule_options(guests="100", prefer="pve03")), world)


def answer_of_ha_migrate(case: Case) -> str:
    report = make_plan(MigrateGuest("100", "pve03"), make_world(case, under_ha=True))
    message = "; ".join(finding.message for finding in report.findings)
    assert bool(report.refusals) == bool(message)
    return "unknown" if "could not read" in message else message or "yes"


def answer_of_report(report: ClusterReport) -> str:
    """Return ``unknown`` or ``yes`` for a report, ignoring timeouts that do not affect the guest."""
    about_the_guest = [finding for finding in report.findings if finding.code != "OUT-W-0002"]
    return "unknown" if report.exit_code and about_the_guest else "yes"


def answer_of_what_if(case: Case, scenario: Scenario) -> str:
    sections = (HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, ROOM)
    report = simulate_scenario(make_world(case, under_ha=True).facts(*sections), scenario)
    (guest,) = report.guests
    if guest.fate is OutcomeKind.STUCK:
        return guest.why
    return answer_of_report(report)


def answer_of_failover(case: Case) -> str:
    facts = make_world(case, under_ha=False).facts(*drill.DRILL_SECTIONS)
    decision = decide_failover(facts, FailoverOptions("pve02", start=StartPolicy.ALL), hypothetical=True)
    for guest in decision.staying:
        return "; ".join((guest.why, *(node.why for node in guest.rejected)))
    return "unknown" if getattr(decision, "doubts", None) else "yes"


def answer_of_drill(case: Case, *, under_ha: bool) -> str:
    report = drill.predict_recovery(
        make_world(case, under_ha=under_ha).facts(*drill.DRILL_SECTIONS), "pve02", drill.Objectives(), {}
    )
    (guest,) = report.guests
    if guest.obstacles:
        return "; ".join(guest.obstacles)
    assert guest.way is (DrillMethod.HA if under_ha else DrillMethod.FAILOVER)
    return answer_of_report(report)


RULE = AddRule("away", rules_command.parse_rule_options(guests="100", prefer="pve03"))
MIGRATORS: Mapping[str, Callable[[Case], str]] = {
    "guest.migrate": lambda case: answer_of_plan(Migrate("pve03", "100"), make_world(case, under_ha=False)),
    "guest.migrate by HA": lambda case: answer_of_plan(Migrate("pve03", "100"), make_world(case, under_ha=True)),
    "node.drain": lambda case: answer_of_plan(Drain("pve02"), make_world(case, under_ha=False)),
    "node.drain by HA": lambda case: answer_of_plan(Drain("pve02"), make_world(case, under_ha=True)),
    "ha.add-rule": lambda case: answer_of_plan(RULE, make_world(case, under_ha=True)),
    "ha.add-group": answer_of_group,
    "ha.migrate": answer_of_ha_migrate,
    "ha.what-if --drain": lambda case: answer_of_what_if(case, Scenario(drained=("pve02",))),
}
RECOVERERS: Mapping[str, Callable[[Case], str]] = {
    "guest.failover": answer_of_failover,
    "drill": lambda case: answer_of_drill(case, under_ha=False),
    "drill by HA": lambda case: answer_of_drill(case, under_ha=True),
    "ha.what-if --lost": lambda case: answer_of_what_if(case, Scenario(lost=("pve02",))),
}


def disagreeing(answers: Mapping[str, str], expected: str) -> dict[str, str]:
    exact = expected in ("yes", "unknown")
    return {
        name: answer for name, answer in answers.items() if (answer != expected if exact else expected not in answer)
    }


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_all_commands_agree_whether_a_guest_can_migrate(name: str) -> None:
    case = CASES[name]
    # Only Proxmox VE 8 has groups.
    commands = [command for command in MIGRATORS if command != "ha.add-group" or case.source != UPGRADED]

    assert disagreeing({command: MIGRATORS[command](case) for command in commands}, case.migrates) == {}


@pytest.mark.slow
@pytest.mark.parametrize("name", CASES)
def test_all_commands_agree_whether_a_guest_can_start_elsewhere(name: str) -> None:
    case = CASES[name]
    answers = {command: ask(case) for command, ask in RECOVERERS.items()}
    if case.line == ISO:
        # A failover ejects a missing ISO image before the start. HA does not.
        assert (answers.pop("guest.failover"), answers.pop("drill")) == ("yes", "yes")

    assert disagreeing(answers, case.starts) == {}


def test_what_if_reports_a_container_as_down_when_ha_cannot_migrate_it() -> None:
    container, vm = CASES["bind mount"], CASES["ivshmem"]
    for case, runs in ((container, False), (vm, True)):
        facts = make_world(case, under_ha=True).facts(*drill.DRILL_SECTIONS)

        (guest,) = simulate_scenario(facts, Scenario(drained=("pve02",))).guests

        assert (guest.fate, guest.target, guest.runs) == (OutcomeKind.STUCK, "pve02", runs)


def test_migration_of_a_guest_whose_configuration_was_not_read_is_in_doubt() -> None:
    world = make_world(CASES["VM without an identity, older target"], under_ha=False)
    for source in GUEST_CONFIGS.sources:
        world.override(source.name, TIMED_OUT)
    facts = world.facts(GUESTS, GUEST_CONFIGS, HA, ROOM, REPLICATION_CONFIG)

    fit = can_migrate(facts, select_single_guest(facts, "100"), "pve03")

    assert [doubt.essential for doubt in fit.doubts] == [True]


def test_a_recording_without_the_newer_sources_replays_with_unknown_answers() -> None:
    poll = make_world(CASES["VM hookscript missing"], under_ha=True).poll(*drill.DRILL_SECTIONS)
    for outcome in poll.outcomes:
        assert outcome.value is not None
        for source in ("room-qemu", "room-files", "room-host-paths"):
            outcome.value.answers.by_name.pop(source, None)  # type: ignore[attr-defined]

    report = simulate_scenario(reconcile(poll), Scenario(lost=("pve02",)))

    assert [finding.code for finding in report.findings] == [UNKNOWN_CODE]
    assert "could not read the files of storage local" in report.guests[0].unknown[0]
