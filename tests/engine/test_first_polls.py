"""A procedure's ``reads`` saves polls, and its typical plan is the same without it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from pvefleet.engine import planning
from pvefleet.engine.poller import Poller
from pvefleet.facts.runs.storage import PLAN_SECTIONS
from tests.released.changes import CHANGES

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("name", sorted(CHANGES))]


def plan_and_polls(name, directory, first_poll):
    change, polls = CHANGES[name], []
    context = change.stage(directory).process("one").run_context()
    poller = Poller(replace(context, observe=lambda reads: polls.append(reads) or context.observe(reads)))
    planned = planning.plan_with_retry(change.procedure, poller.poll(first_poll), (), poller)
    return planned, list(dict.fromkeys(polls))


def test_a_plan_does_not_depend_on_the_first_poll(name, tmp_path):
    listed, _ = plan_and_polls(name, tmp_path / "listed", planning.plan_reads(CHANGES[name].procedure))
    derived, _ = plan_and_polls(name, tmp_path / "derived", PLAN_SECTIONS)

    assert derived.report == listed.report


def test_the_first_poll_suffices_for_a_typical_plan(name, tmp_path):
    _, polls = plan_and_polls(name, tmp_path, planning.plan_reads(CHANGES[name].procedure))

    assert polls[-1] - polls[0] == set(), "add these sections to the procedure's reads"
