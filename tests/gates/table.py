"""Read ``hazards.txt``, and compare its rows with the behavior of the gates."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tests.gates import faults
from tests.gates.capture import DONE, Gate, State, capture_gates
from tests.gates.redundant import REDUNDANT
from tests.gates.scenarios import SCENARIOS

TABLE = Path(__file__).with_name("hazards.txt")
_ROW = re.compile(r"(\S+) +(\S+) +(.+?)(?: +\(redundant with (\S+)\))?")

Gates = Mapping[tuple[str, str], Gate]
"""By the names of the scenario and the gate."""


@dataclass(frozen=True)
class Fault:
    """The name of a function in ``faults.py`` and its arguments, separated by spaces."""

    text: str

    def __call__(self, state: State) -> None:
        name, *arguments = self.text.split()
        if not hasattr(faults, name):
            raise LookupError(f"faults.py has no fault {self.text!r}; add it there, or change the scenario's stage")
        getattr(faults, name)(state, *(int(argument) if argument.isdigit() else argument for argument in arguments))


@dataclass(frozen=True)
class Row:
    """The claim that *check* alone stops *step* after the last of *faults*, or together with *redundant_with*."""

    scenario: str
    step: str
    check: str
    faults: tuple[Fault, ...]
    redundant_with: str = ""

    def __str__(self) -> str:
        suffix = f" (redundant with {self.redundant_with})" if self.redundant_with else ""
        return f"{self.step:26} {self.check:32} {' + '.join(fault.text for fault in self.faults)}{suffix}"

    def problem(self, gate: Gate) -> str:
        """Return how *gate* contradicts this row, or an empty string."""
        blockers = gate.blockers(self.faults)
        if not blockers:
            return "the step would act despite the fault"
        expected = {self.check, self.redundant_with} - {""}
        if not expected <= blockers.keys() or (len(blockers) > 1 and not self.redundant_with):
            return f"the step is stopped by {blockers}"
        if self.faults[-1].text != "unchanged" and self.check in (before := gate.blockers(self.faults[:-1])):
            return f"the check also refuses without the last fault: {before[self.check]}"
        return ""


def read_rows(text: str) -> Iterator[Row]:
    scenario = ""
    for line in text.splitlines():
        if line.startswith("["):
            scenario = line.strip("[]")
        elif line and not line.startswith("#"):
            match = _ROW.fullmatch(line)
            assert match, f"expected a step, a check and a fault: {line}"
            yield Row(scenario, match[1], match[2], tuple(map(Fault, match[3].split(" + "))), match[4] or "")


def gates_of(procedure: str, directory: Path) -> Gates:
    """Run every scenario of *procedure*, and return the gates."""
    return {
        (name, gate.name): gate
        for number, (name, scenario) in enumerate(SCENARIOS.items())
        if scenario.procedure.name == procedure
        for gate in capture_gates(scenario, directory / str(number))
    }


def untested(gates: Gates, rows: Iterable[Row]) -> list[list[Row]]:
    """Return, for each check that has no row, every place where it could get one. These rows have no faults yet."""
    places: dict[object, list[Row]] = {}
    for (scenario, step), gate in gates.items():
        for check in gate.checks:
            places.setdefault((gate.origin, check), []).append(Row(scenario, step, check, ()))
    for row in rows:
        if gate := gates.get((row.scenario, row.step)):
            places.pop((gate.origin, row.check), None)
    return list(places.values())


def problems(gates: Gates, rows: Sequence[Row]) -> Iterator[str]:
    """Yield the rows that are not true, and the checks that have no row."""
    placed = [(row, gates.get((row.scenario, row.step))) for row in rows]
    essential = {(gate.origin, row.check) for row, gate in placed if gate and not row.redundant_with}
    for row, gate in placed:
        if gate is None:
            problem = "the scenario has no such gate"
        elif row.redundant_with and (row.check, row.redundant_with) not in REDUNDANT:
            problem = "redundant.py gives no reason"
        elif row.redundant_with not in ("", DONE) and (gate.origin, row.redundant_with) not in essential:
            problem = f"{row.redundant_with} needs a row in which it is not redundant"
        else:
            problem = row.problem(gate)
        if problem:
            yield f"[{row.scenario}] {' '.join(str(row).split())}: {problem}"
    for row, *_ in untested(gates, rows):
        yield f"[{row.scenario}] {row.step} {row.check}: no row in {TABLE.name}"
