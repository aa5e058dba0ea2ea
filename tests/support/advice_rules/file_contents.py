"""The rule that an advised command prints a whole file only if that file is known to be free of secrets."""

from __future__ import annotations

import re
from collections.abc import Iterator

from pvefleet.core.advice import NextStepKind
from tests.support.advice_rules.advice import Advice

_PRINTS_A_FILE = re.compile(r"(?:^|[;&] )(?:cat|less|systemctl cat) ([^;&|>]+)(?:$|[;&])")
"""A command whose output is neither filtered nor redirected."""
_WITHOUT_SECRETS = ("/proc/mdstat",)


def violations(advice: Advice) -> Iterator[str]:
    """Yield one sentence for each command of *advice* that prints a file which may hold a secret."""
    for step in advice.steps:
        operands = _PRINTS_A_FILE.findall(step.command) if step.kind is NextStepKind.NATIVE else ()
        if any(operand.strip() not in _WITHOUT_SECRETS for operand in operands):
            yield f"a command prints a file that may hold secrets: {step.command}"
