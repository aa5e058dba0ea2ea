"""The advice that a procedure gives after a successful run, without running it."""

from pvefleet.core.advice import Fix, hint_text
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.reports.runs import RunState


def advice_after_success(procedure, premise, observe=None) -> Fix:
    outcome = Outcome(
        run="r",
        state=RunState.DONE,
        premise=premise,
        acted=frozenset(),
        phases={},
        output={},
        reasons={},
        applied=True,
        incomplete=False,
        observe=observe,
    )
    return tuple(procedure.advice(outcome))


def advice_lines(planned) -> list[str]:
    return list(map(hint_text, advice_after_success(planned.procedure, planned.premise)))
