"""The rule that advice is data: what its text shows, its step must also say to the code."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.core.advice import NextStepKind
from pvefleet.core.program import PROGRAM
from tests.support.advice_rules.advice import Advice

_ACCEPTED_CODE = re.compile(r"""--accept[ =]['"]?([A-Z]+-[EWI]-\d+)""")


def violations(advice: Advice) -> Iterator[str]:
    """Yield each step whose task or accepted risk exists only in its text."""
    for step in advice.steps:
        is_command = step.kind is NextStepKind.PVEFLEET and step.text != "usage"
        if is_command and step.command.startswith(f"{PROGRAM} ") and step.call is None:
            yield f"the command is not a TaskCall: {step.command}"
        if set(_ACCEPTED_CODE.findall(f"{step.text} {step.command}")) - set(step.accepted_codes):
            yield f"the step does not declare the risk that it accepts: {step.text} {step.command}"
