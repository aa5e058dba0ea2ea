"""Every plan, fix and runbook uses only the subcommands and options of the release that it was made for."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Iterator
from pathlib import Path

import pytest

from pvefleet.engine.steps import ActionStep, actions_in
from pvefleet.features.runbooks.filling import fill_runbook, templates_for
from pvefleet.features.runbooks.grammar import parse_runbook
from pvefleet.features.runbooks.library_command import SHIPPED
from pvefleet.features.runbooks.parameters import resolve_parameters
from pvefleet.features.runbooks.values import cluster_values
from tests.core.findings.cases.table import CASES
from tests.core.findings.change_cases.table import CHANGE_CASES
from tests.gates.scenarios import SCENARIOS
from tests.native_syntax.syntax import RELEASES, native_calls, syntax_error
from tests.support.failover_world import failover_facts
from tests.support.fleets import fleet_of
from tests.support.in_memory.node import WorldNode
from tests.support.in_memory.world import World
from tests.support.runbooks import with_a_recovered_guest
from tests.support.sweep_sampling import sample_kill_points

pytestmark = pytest.mark.slow

SINCE = {
    **dict.fromkeys(("ha.add-rule", "ha.remove-rule", "ha.set-rule", "ha.recover, widen"), "9.0"),
    **{name: "9.2" for name in SCENARIOS if name.startswith("ha.arm")},
    **dict.fromkeys(("cluster.restart-corosync --disarm-ha", "cluster.start", "cluster.start, Ceph"), "9.2"),
}
"""The scenarios that need HA rules or a disarmed CRM, with the first release that has those."""


def sampled_releases(since: str = "") -> list[str]:
    """Return a seeded release. A complete sweep gets all of them."""
    releases = [release for release in RELEASES if release >= since]
    return [releases[index] for index in sample_kill_points(len(releases), sample=1)]


def errors(texts: Iterable[str], release: str) -> dict[str, str]:
    return {call: error for text in texts for call in native_calls(text) if (error := syntax_error(call, release))}


def install(world: World, release: str) -> str:
    """Put the nodes with the default version on *release*, and return the cluster's oldest release."""
    for node in world.nodes.values():
        if node.version == WorldNode.version:
            node.version = RELEASES[release]
    if all(node.version < "9" for node in world.nodes.values()):
        world.ha.rules, world.ha.resources = None, re.sub(r"\tfailback .*\n", "", world.ha.resources)
    return min(max(RELEASES), *(node.version[:3] for node in world.nodes.values()))


def commands_of(step: ActionStep) -> Iterator[str]:
    for command in (*step.act, *step.watch, *(step.remedy.act if step.remedy else ())):
        text = f"{shlex.join(command.argv)}\n{command.note.partition(', ')[0]}"
        # This script repeats the command without the option if the release rejects the option.
        yield text.replace(" --purge 0", "") if "*purge*)" in text else text
        yield from (shlex.join(command.queued.on_failure), command.queued.unless) if command.queued else ()
    yield from (advice.command for advice in step.repair)
    yield from commands_of(step.undo) if step.undo else ()


@pytest.mark.parametrize(
    ("text", "since"),
    [
        ("qm set 100 --scsi12 tank:1 -onboot 1 | grep -q x", "8.4"),
        ("sh -c 'true && ha-manager crm-command disarm-ha freeze'", "9.2"),
        ("ha-manager set $(cat -v file) \\\n  --failback=0", "9.0"),
        ("pvesh delete /cluster/ha/rules/keep --quiet", "9.0"),
        ("pvesh get /cluster/resources --kind vm", None),
    ],
)
def test_the_table_rejects_a_command_in_the_releases_that_lack_it(text: str, since: str | None) -> None:
    assert next((release for release in RELEASES if not errors([text], release)), None) == since


@pytest.mark.sweep
@pytest.mark.parametrize("name", SCENARIOS)
def test_a_plan_uses_only_commands_of_its_release(tmp_path: Path, name: str) -> None:
    for release in sampled_releases(SINCE.get(name, "")):
        stage = SCENARIOS[name].make_stage(tmp_path / release)
        oldest = install(stage.world, release)

        steps = [step for lane in SCENARIOS[name].plan(stage).lanes for step in lane.steps]

        assert errors((text for step in actions_in(steps) for text in commands_of(step)), oldest) == {}, oldest


@pytest.mark.sweep
@pytest.mark.parametrize("case", [*CASES, *CHANGE_CASES], ids=lambda case: case.code)
def test_a_fix_uses_only_commands_of_its_release(case) -> None:
    for release in sampled_releases():
        world = case.build()
        case.fault(world)
        oldest = install(world, max(release, "9.0") if world.ha.rules else release)

        assert errors((text for finding in case.report(world) for text in finding.commands), oldest) == {}, oldest


@pytest.mark.sweep
@pytest.mark.parametrize("name", sorted(SHIPPED))
def test_a_runbook_uses_only_commands_of_its_release(name: str) -> None:
    path = Path("runbooks", f"{name}.md")
    for release in sampled_releases():
        install(world := with_a_recovered_guest(), release)
        values = cluster_values(failover_facts(world), fleet_of(world).entries)
        # Every step is rendered whatever the cluster's state, unless its condition excludes the release.
        sections = path.read_text().split("\n## ")
        kept = (text for text in sections if release >= "9.2" or not re.search("- if: .*(?<!not )can_disarm", text))
        runbook = parse_runbook("\n## ".join(kept), name=name, language="en", file=path.name)
        parameters = resolve_parameters(runbook, templates_for(runbook, values, str), {})

        steps = fill_runbook(runbook, parameters, all_steps=True).steps

        lines = [command.line for step in steps for command in step.native]
        lines += [condition.test.line for step in steps for condition in (*step.when, *step.before, *step.after)]
        assert lines
        assert errors(lines, release) == {}, release
