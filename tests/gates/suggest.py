"""Print rows for the untested checks of procedures: ``python -m tests.gates.suggest guest.start guest.stop``.

It tries the faults that the table already uses for a check of the same name, on every node and guest. Before you copy a
row, make sure that it names the node and guest that the step must protect: a wrong check also gets a suggestion.
"""

from __future__ import annotations

import inspect
import re
import sys
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import product
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.gates import faults
from tests.gates.capture import Gate
from tests.gates.table import TABLE, Fault, Gates, Row, gates_of, read_rows, untested


def variations(fault: Fault, gate: Gate, check: str) -> Iterator[Fault]:
    """Yield *fault* for each node, guest, task and link. Those that the check names come first."""
    name, *arguments = fault.text.split()
    described = f"{getattr(gate.checks[check], 'keywords', '')} {gate.name}"
    choices = {
        "node": sorted(gate.state.world.nodes, key=lambda node: node not in described),
        "vmid": re.findall(r"(?<![\w-])[1-9]\d{2,8}\b", described),
        "task": re.findall(r"'task': '([^']+)'", described),
        "link": ["0", "1"],
    }
    parameters = list(inspect.signature(getattr(faults, name)).parameters)[1:]
    values = (dict.fromkeys((*choices.get(key, ()), value)) for key, value in zip(parameters, arguments, strict=False))
    return (Fault(" ".join((name, *chosen))) for chosen in product(*values))


def suggest(places: Sequence[Row], gates: Gates, examples: Sequence[Row]) -> Row | None:
    """Return a true row for one of *places*. Redundancy is never suggested, because it needs a reason."""
    name = places[0].check.partition("#")[0]
    known = dict.fromkeys(row.faults for row in examples if row.check.partition("#")[0] == name)
    for (*preparation, last), place in product(known, places):
        gate = gates[place.scenario, place.step]
        for fault in variations(last, gate, place.check):
            row = replace(place, faults=(*preparation, fault))
            # The simulated cluster may lack the guest or the feature that the fault needs.
            with suppress(AttributeError, LookupError):
                if not row.problem(gate):
                    return row
    return None


def main(procedures: Sequence[str]) -> None:
    rows = list(read_rows(TABLE.read_text()))
    for procedure in procedures:
        with TemporaryDirectory() as directory:
            gates = gates_of(procedure, Path(directory))
        for places in untested(gates, rows):
            row = suggest(places, gates, rows) or replace(places[0], faults=(Fault("(needs a new fault)"),))
            print(f"[{row.scenario}]\n{row}")


if __name__ == "__main__":
    main(sys.argv[1:])
