"""Define a case by the command line whose plan or report contains the finding."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any

from pvefleet.core.finding import Finding
from pvefleet.core.inventory import Policy
from pvefleet.core.program import PROGRAM
from tests.core.findings.cases.case import Case, Fault
from tests.support.in_memory.world import World
from tests.support.pasting import paste


def command_case(code: str, arguments: str, build: Callable[[], World], *faults: Fault) -> Case:
    """Return the case in which the command with these *arguments* reports *code* after the *faults*."""

    def report(world: World) -> Sequence[Finding]:
        pasted = paste(world, f"{PROGRAM} {arguments}")
        assert code in {finding.code for finding in pasted.findings}, pasted
        return pasted.findings

    return Case(code, report, build, lambda world: [fault(world) for fault in faults])


def kill(*names: str) -> Fault:
    return lambda world: [world.kill(name) for name in names]


def set_on(name: str, **fields: object) -> Fault:
    return lambda world: vars(world[name]).update(fields)


def policy(**settings: Any) -> Fault:
    return lambda world: setattr(world, "policy", Policy(**settings))


def answers(name: str, source: str, text: str) -> Fault:
    return lambda world: world[name].overrides.update({source: (0, text, "")})
