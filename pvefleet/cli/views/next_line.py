"""The text of the ``next:`` line: one command, with only what the operator must know before running it."""

from __future__ import annotations

from collections.abc import Callable, Mapping

from pvefleet.cli.views.cluster_selection import with_cluster_selection
from pvefleet.cli.views.translation import _
from pvefleet.core.advice import Fix, NextStep, NextStepKind


def split_next_line(
    steps: Fix, shown_fixes: Mapping[NextStep, str], translate: Callable[[str], str] = str
) -> tuple[Fix, str]:
    """Return the steps to print above the last line, and the text of that line. The last step must have a command.

    *shown_fixes* has the finding code of each step that is on the screen. The line refers to such steps by that code.
    """
    *earlier, last = steps
    manual = [step for step in earlier if step.kind is NextStepKind.MANUAL]
    codes = {shown_fixes.get(step, "") for step in earlier}
    above, guards = tuple(earlier), []
    # A command that has a condition, like all manual steps before it, is an alternative to those steps.
    if manual and not all(step.condition for step in (*manual, last)):
        is_single = len(manual) == 1
        if len(codes) == 1 and "" not in codes:
            above = ()
            text = _("after the manual step of {code}") if is_single else _("after the manual steps of {code}")
        else:
            text = _("after the manual step above") if is_single else _("after the manual steps above")
        guards.append(translate(text).format(code=codes.pop()))
    if last.condition:
        guards.append(_continuing(last.condition))
    if last.kind is NextStepKind.NATIVE:
        # Without a node, only the text says where the command runs.
        guards.append(translate(_("on {node}")).format(node=last.node) if last.node else _continuing(last.text))
    return above, ": ".join(filter(None, (", ".join(filter(None, guards)), with_cluster_selection(last.command))))


def _continuing(text: str) -> str:
    return text[:1].lower() + text[1:]
