"""Every step declares the objects that its commands act on, and the engine tells them from others of the same name."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from parsers import guest_conf
from pvefleet.engine.commands import Command
from pvefleet.engine.identity_gates import ExpectedObjects, with_identity_gates
from pvefleet.engine.lanes import Lane, steps_and_undo_steps
from pvefleet.engine.object_states import observe_objects, targets_of
from pvefleet.engine.steps import ActionStep, OnResume, VerificationStep, actions_in
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.model.guests.identity import identity_of, is_same_guest
from pvefleet.model.verdict import MET, first_unmet
from tests.gates.capture import check_name
from tests.gates.faults import TIMED_OUT
from tests.gates.scenarios import SCENARIOS
from tests.support.in_memory.world import World

ON_OBJECT = re.compile(
    r"\b(?:qm|pct) (?!status|config)[a-z]+ ([0-9]+)|\bpvesr [a-z-]+ ([0-9]+)-|\b(?:vm|ct):([0-9]+)"
    r"|\bzfs (?:destroy|rollback|rename) .*?vm-([0-9]+)-|\bmv -n \S+/([0-9]+)\.conf"
)
DESTRUCTIVE = re.compile(r"\b(?:qm|pct) (?:rollback|delsnapshot|stop|destroy)\b|\bzfs rollback|\bpvesr delete")
DATA_CHECKS = {"run_loses_no_data", "enabling_loses_no_data", "reenabling_loses_no_data", "is_safe_to_enable"}
DATA_CHECKS |= {"no_last_copy_lost", "data_survives_job_removal"}
WITHOUT_TARGETS = ("rule/", "suspend/", "restore/pve", "test/", "arm/")
"""HA rules only mention guests, and the guest of a restore test is identified by its marker on the node."""


@pytest.mark.slow
@pytest.mark.parametrize("name", sorted(SCENARIOS))
def test_every_step_declares_its_targets_and_repeats_only_temporary_settings(tmp_path: Path, name: str) -> None:
    scenario = SCENARIOS[name]
    lanes = scenario.plan(scenario.make_stage(tmp_path)).lanes
    steps = actions_in(steps_and_undo_steps(lanes))

    for step in steps:
        commands = "\n".join(command.shown for command in step.act)
        named = {int("".join(groups)) for groups in ON_OBJECT.findall(commands)}
        if not step.id.startswith(WITHOUT_TARGETS):
            assert named <= {target.vmid for target in step.targets}, step.id
        # The removal of a node reverses the jobs that it deletes, and has its own checks for them.
        if DESTRUCTIVE.search(commands) and not (step.id.startswith(WITHOUT_TARGETS) or "cluster.remove" in name):
            assert Access.DISCARDS in {target.access for target in step.targets}, step.id
        if "pvesr enable" in commands:
            assert DATA_CHECKS & set(map(check_name, step.gate + step.data_checks)), step.id
        # A timer on the node reverts a network configuration that is not confirmed.
        if step.on_resume is OnResume.REPEAT and not step.id.startswith("network/"):
            assert step.revert, step.id


VM = "name: web\nmeta: creation-qemu=10.0.2,ctime=1700000000\nsmbios1: uuid=aa11\nnet0: virtio=BC:24:11:00:00:01\n"
CT = "hostname: web\nnet0: name=eth0,hwaddr=BC:24:11:00:00:01\n"


@pytest.mark.parametrize(
    ("kind", "before", "now", "expected"),
    [
        ("qemu", VM, VM.replace("web", "shop").replace(":01", ":02"), True),
        ("qemu", VM, VM.replace("1700000000", "1700000000,uid=abcdefghijklmnopqrst"), True),
        ("qemu", VM, VM.replace("1700000000", "1800000000"), False),
        ("qemu", VM, VM.replace("aa11", "bb22"), False),
        ("qemu", "name: web\n", VM, False),
        ("lxc", CT, CT.replace("web", "shop") + "net1: name=eth1,hwaddr=BC:24:11:00:00:09\n", True),
        ("lxc", CT, CT.replace(":01", ":02"), False),
        ("lxc", "hostname: web\n", "hostname: web\n", True),
        ("lxc", "hostname: web\n", "hostname: shop\n", False),
        ("lxc", f"{CT}meta: uid={'a' * 20}\n", f"{CT}meta: uid={'b' * 20}\n", False),
    ],
)
def test_guests_are_compared_by_their_most_reliable_property(kind: str, before: str, now: str, expected: bool) -> None:
    identities = (identity_of(kind, guest_conf.read(text)) for text in (before, now))

    assert is_same_guest(*identities) is expected


@pytest.mark.parametrize(("access", "recorded"), [(Access.USES, set()), (Access.CREATES, {"100"})])
def test_a_missing_guest_is_expected_to_stay_missing_only_until_a_step_creates_it(
    access: Access, recorded: set[str]
) -> None:
    """``node.restore`` releases guests that do not exist before it has restored /etc/pve."""
    step = VerificationStep(id="one", title="one", done=(lambda _: MET,), timeout=1.0, targets=(Target(100, access),))

    seen = observe_objects(World().facts(GUEST_CONFIGS), targets_of([step]))

    assert seen.objects.keys() == recorded


@pytest.mark.parametrize("reverts", [False, True])
def test_a_step_does_not_act_on_a_guest_whose_identity_could_not_be_read(reverts: bool) -> None:
    world = World()
    world.vm(100, "pve01", VM)
    start = Command("pve01", ("qm", "start", "100"), 5.0)
    step = ActionStep(
        id="start", title="start", gate=(), act=(start,), done=(lambda _: MET,), timeout=1.0, targets=(Target(100),)
    )
    readable = world.facts(GUEST_CONFIGS)
    expected = ExpectedObjects(dict(observe_objects(readable, targets_of([step])).objects))
    (lane,) = with_identity_gates([Lane((step,))], expected, reverts=reverts)
    for node in world.nodes.values():
        node.overrides |= {source.name: TIMED_OUT for source in GUEST_CONFIGS.sources}

    verdict = first_unmet(lane.steps[0].gate, world.facts(GUEST_CONFIGS))

    assert first_unmet(lane.steps[0].gate, readable).met
    assert (verdict.met, verdict.why) == (False, "the configuration of guest 100 could not be read")
