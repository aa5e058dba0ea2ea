"""The output that all wizards share: a checklist, and the stages with their outcomes."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from rich.console import Console
from rich.text import Text

from pvefleet.cli.views.findings import Translate
from pvefleet.cli.views.translation import _
from pvefleet.core.program import PROGRAM
from pvefleet.features.wizards.report import Result, StageOutcome

_OUTCOMES = {
    StageOutcome.WOULD: ("", ""),
    StageOutcome.DONE: (_("done"), "good"),
    StageOutcome.REFUSED: (_("refused; this command made no changes"), "bad"),
    StageOutcome.BROKEN_OFF: (_("interrupted"), "bad"),
    StageOutcome.WAITS: (_("not started"), "warn"),
}


def print_checklist(cluster: str, points: Iterable[tuple[str, bool]], console: Console, translate: Translate) -> None:
    """Print each item of the checklist, ticked if it has passed."""
    console.print(Text.assemble((translate(_("Cluster")), "title"), f"  {cluster}"))
    console.print()
    for text, passed in points:
        console.print(Text.assemble(("[x]", "good") if passed else ("[ ]", "bad"), " ", translate(text)))
    console.print()


def has_run(stages: Sequence[Result]) -> bool:
    """Return whether the commands were run. The operator has then seen the plan, so only the results are printed."""
    return any(result.outcome is not StageOutcome.WOULD for result in stages)


def print_stages(stages: Sequence[Result], kinds: Mapping[Any, str], console: Console, translate: Translate) -> None:
    """Print the stages, and the command that resumes an interrupted stage."""
    for number, result in enumerate(stages, 1):
        outcome, style = _OUTCOMES[result.outcome]
        ended = ("  " + translate(outcome), style) if outcome else ""
        console.print(Text.assemble(f"{number}. ", (translate(kinds[result.stage.kind]), "title"), ended))
        console.print(f"   {result.stage.command}", soft_wrap=True)
        if result.why:
            console.print(Text(f"   {result.why}"))
        if result.outcome is StageOutcome.BROKEN_OFF:
            console.print(f"   {PROGRAM} {f'run.resume {result.run}' if result.run else 'run.list'}", soft_wrap=True)
