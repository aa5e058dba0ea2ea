"""The catalogue of findings: every code with its meaning, its fix, and whether the risk may be accepted.

The kinds are defined in the other modules of this package, one per area; docs/findings.md is generated from them.
A code never changes its meaning and is never reused.
"""

from __future__ import annotations

from types import ModuleType

from pvefleet.core.findings import (  # noqa: F401
    acme,
    agent,
    architecture,
    backups,
    boot,
    ceph,
    certificates,
    changes,
    config,
    database,
    disks,
    drain,
    drill,
    emergency,
    evidence,
    expected,
    failover,
    guest_power,
    guest_restore,
    guests,
    ha,
    health,
    held_guests,
    jobs,
    joining,
    kernel,
    links,
    network,
    node,
    node_restore,
    output,
    pmxcfs,
    preflight,
    qdevice,
    quorum,
    reboots,
    removal,
    replication,
    rescue,
    restart,
    restore_points,
    restore_tests,
    runbooks,
    runs,
    separation,
    site,
    snapshots,
    standby,
    storage,
    totem,
    unexplained_data,
    workstation,
)
from pvefleet.core.findings.kind import Kind


def kinds_in(area: ModuleType) -> tuple[Kind, ...]:
    """Return the kinds of finding that the module *area* defines, in order of definition."""
    return tuple(kind for kind in vars(area).values() if isinstance(kind, Kind))


_AREAS = [area for area in globals().values() if isinstance(area, ModuleType)]
CATALOGUE: tuple[Kind, ...] = tuple(kind for area in _AREAS for kind in kinds_in(area))
"""Every kind of finding in the modules that are imported above."""

_BY_CODE = {kind.code: kind for kind in CATALOGUE}


def kind_by_code(code: str) -> Kind:
    """Return the kind of finding with this code.

    Raises:
        KeyError: the code is unknown.
    """
    return _BY_CODE[code]


def requires_subject_to_accept(code: str) -> bool:
    """Check that a risk with this code must be accepted for each subject separately."""
    return code in _BY_CODE and _BY_CODE[code].per_subject
