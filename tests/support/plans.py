"""The facts for a plan or a check, as the engine would poll them."""

from functools import partial

from pvefleet.engine import demands, planning
from pvefleet.facts.section import Section


def facts_to_answer(question, source, first=frozenset()):
    """Return a poll with all that *question* asks for.

    *source* is a run context, an in-memory world, or a function that takes sections.
    """
    read = getattr(source, "facts", source)

    def from_sections(reads):
        return read(*(item for item in reads if isinstance(item, Section)))

    return demands.poll_for(getattr(source, "observe", from_sections), [question], first)


def facts_for(procedure, source, accepts=()):
    """Return a poll with all that the plan of *procedure* asks for."""
    return facts_to_answer(partial(planning.plan, procedure, accepts=accepts), source, planning.plan_reads(procedure))
