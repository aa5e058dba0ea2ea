"""The self-contained job that a node receives: its program, the order, and the time left."""

from __future__ import annotations

import json
from dataclasses import asdict

from pvefleet.core.node_runtime.programs import python_program
from pvefleet.features.cluster_power.emergency import order, receive_program


def bundle_for(node: str, instructions: order.Order, seconds: float) -> bytes:
    """Return the standard input of :data:`order.RECEIVE` for a node that must be off in *seconds*."""
    program = python_program(receive_program.__name__, "main(sys.argv[1], bundle)\n")
    bundle = {"program": program, "order": asdict(instructions), "node": node, "seconds": seconds}
    return json.dumps(bundle).encode()
