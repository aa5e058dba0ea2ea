"""Test this workstation for what an emergency will need, while there is time to provide it."""

from __future__ import annotations

import os
from collections.abc import Iterator

from pvefleet.cli.evidence.bmc import fetch_password
from pvefleet.cli.fleet import Fleet
from pvefleet.core.advice import manual_step
from pvefleet.core.errors import PvefleetError
from pvefleet.core.finding import Finding
from pvefleet.core.findings.workstation import CHECK_WORKSTATION, WORKSTATION_NOT_READY


def workstation_findings(fleet: Fleet) -> Iterator[Finding]:
    """Yield what this host lacks to confirm that a node is down, and to journal a rescue."""
    environment = fleet.environment
    bmcs = {entry.name: entry.bmc for entry in fleet.entries if entry.bmc}
    purposes = {}
    if len(fleet.entries) > 1 and not all(entry.endpoint.is_loopback for entry in fleet.entries):
        purposes["ping"] = "confirm that a node is down"
    if any(bmc.type == "ipmitool" for bmc in bmcs.values()):
        purposes["ipmitool"] = "power a node off or on"
    for program, purpose in purposes.items():
        if not environment.finds_program(program):
            fix = (manual_step(f"Install {program} on this workstation"), CHECK_WORKSTATION)
            yield WORKSTATION_NOT_READY.finding(program, f"{program} is not installed here to {purpose}", fix=fix)
    for name, bmc in bmcs.items():
        # The check runs nothing that hosts.toml supplies, and never prompts.
        if bmc.password.kind in ("env", "file"):
            try:
                fetch_password(name, bmc.password, environment)
            except PvefleetError as error:
                yield WORKSTATION_NOT_READY.finding(name, error.message)
    try:
        directory = environment.state_directory()
    except PvefleetError as error:
        yield WORKSTATION_NOT_READY.finding("journals", error.message)
        return
    if not os.access(next(filter(os.path.exists, (directory, *directory.parents))), os.W_OK):
        yield WORKSTATION_NOT_READY.finding("journals", f"cannot write run journals to {directory}")
