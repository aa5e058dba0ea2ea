"""The self-contained job that a node receives: the source of its modules, the order, and the time left."""

from __future__ import annotations

import json
from dataclasses import asdict
from functools import cache
from inspect import getsource

from pvefleet.cluster_power.emergency import (
    cluster_files,
    guest_stopper,
    host_program,
    job,
    job_state,
    order,
    receive_program,
    record,
)

NODE_MODULES = (record, order, cluster_files, host_program, guest_stopper, job_state, job, receive_program)
"""In import order. They may import each other only in the form ``from PACKAGE.MODULE import NAME``."""


@cache
def module_sources() -> tuple[tuple[str, str], ...]:
    """Return the name and source of each module that runs on the nodes."""
    return tuple((module.__name__, getsource(module)) for module in NODE_MODULES)


def bundle_for(node: str, instructions: order.Order, seconds: float) -> bytes:
    """Return the standard input of :data:`order.RECEIVE` for a node that must be off in *seconds*."""
    bundle = {"modules": module_sources(), "order": asdict(instructions), "node": node, "seconds": seconds}
    return json.dumps(bundle).encode()
