"""A run journal shows what has changed in a guest or job, but has no digest from which a secret could be guessed."""

from __future__ import annotations

import json
from collections.abc import Mapping
from hashlib import sha256

import pytest

from pvefleet.core.node_runtime.allow_list.lines import placeholder
from pvefleet.engine.object_states import Observation, changed_parts, observe_objects
from pvefleet.engine.steps import blocked_step
from pvefleet.engine.targets import Access, Target
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.replication import REPLICATION_CONFIG
from tests.support.in_memory.world import World

TARGETS = (Target(100, Access.DISCARDS), Target(100, Access.DISCARDS, job="100-0"))
OPTIONS = {"memory": "512", "cipassword": "hunter2", "scsi0": "local-zfs:vm-100-disk-0,serial=hunter2"}


def observe(comment: str = "hunter2", **changes: str) -> Observation:
    world = World(2)
    world.vm(100, "pve01", "".join(f"{key}: {value}\n" for key, value in (OPTIONS | changes).items()))
    world.cfg = "local: 100-0\n\ttarget pve02\n" + (f"\tcomment {comment}\n" if comment else "")
    step = blocked_step("step", "", "")
    return observe_objects(world.facts(GUEST_CONFIGS, REPLICATION_CONFIG), [(step, target) for target in TARGETS])


def in_memory(seen: Observation) -> Mapping[str, str]:
    return {name: digest for state in seen.objects.values() for name, digest in (state.content or {}).items()}


def journaled(seen: Observation) -> Mapping[str, str]:
    states = json.loads(seen.text)["objects"].values()
    return {name: digest for state in states for name, digest in state["content"].items()}


def test_journal_does_not_depend_on_a_withheld_text() -> None:
    other = observe("other", cipassword="other", scsi0="local-zfs:vm-100-disk-0,serial=other")

    assert other.text == observe().text == observe(cipassword=placeholder("hunter2")).text


def test_an_edited_secret_is_noticed_after_a_prompt_but_not_from_the_journal() -> None:
    before, now = observe(), in_memory(observe("other", cipassword="other"))

    assert changed_parts(in_memory(before), now) == ["cipassword", "comment"]
    assert changed_parts(journaled(before), now) == []


def test_journal_shows_a_new_secret_and_a_change_next_to_a_secret() -> None:
    now = observe(args="-x", scsi0="local-zfs:vm-100-disk-1,serial=hunter2")

    assert changed_parts(journaled(observe(comment="")), in_memory(now)) == ["scsi0", "args", "comment"]


@pytest.mark.parametrize(("memory", "changed"), [("512", []), ("1024", ["memory"])])
def test_digests_of_release_0_6_0_show_only_real_changes(memory: str, changed: list[str]) -> None:
    values = OPTIONS | {"name": "vm100", "schedule": "None", "rate": "None", "comment": "hunter2"}
    before = {name: sha256(value.encode()).hexdigest()[:8] for name, value in values.items()}

    assert changed_parts(before, in_memory(observe(memory=memory, cipassword=placeholder("hunter2")))) == changed
