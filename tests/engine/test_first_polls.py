"""The recorded first poll of a procedure saves polls, and its typical plan is the same without it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.engine import planning
from pvefleet.engine.poller import Poller
from pvefleet.facts.cluster_facts import NodeFacts
from pvefleet.facts.runs.storage import PLAN_SECTIONS
from tests.commands import first_polls
from tests.released.changes import CHANGES

pytestmark = pytest.mark.slow
each_procedure = pytest.mark.parametrize("name", sorted(CHANGES))


def plan_and_polls(name, directory, first_poll):
    change, polls = CHANGES[name], []
    context = change.stage(directory).process("one").run_context()
    poller = Poller(replace(context, observe=lambda reads: polls.append(reads) or context.observe(reads)))
    planned = planning.plan_with_retry(change.procedure, poller.poll(first_poll), (), poller)
    return planned, list(dict.fromkeys(polls))


@each_procedure
def test_a_plan_does_not_depend_on_the_first_poll(name, tmp_path):
    listed, _ = plan_and_polls(name, tmp_path / "listed", planning.plan_reads(CHANGES[name].procedure))
    derived, _ = plan_and_polls(name, tmp_path / "derived", PLAN_SECTIONS)

    assert derived.report == listed.report


@each_procedure
def test_the_first_poll_suffices_for_a_typical_plan(name, tmp_path):
    _, polls = plan_and_polls(name, tmp_path, planning.plan_reads(CHANGES[name].procedure))

    assert polls[-1] - polls[0] == set(), "the plan asks for something that only extra_reads can name"


@each_procedure
def test_the_first_poll_has_the_sources_that_the_plan_depends_on(name, tmp_path):
    procedure = CHANGES[name].procedure
    planned, _ = plan_and_polls(name, tmp_path, planning.plan_reads(procedure))
    node = planned.facts.responding_nodes[0]
    starts = {path.partition(".")[0] for path in procedure.traits.depends_on}

    assert [start for start in starts if start not in NodeFacts.__dataclass_fields__ and node.part(start) is None] == []


def test_the_table_of_first_polls_is_current():
    assert first_polls.FILE.read_text() == first_polls.table(), "run python -m tests.commands.first_polls"
