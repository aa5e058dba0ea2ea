"""An in-memory cluster with certificate files and a cluster CA."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.programs import certificates
from tests.support.in_memory.stage import Stage
from tests.support.in_memory.world import World


def make_certificate_stage(directory: Path, *, ignores_reload: tuple[str, ...] = (), terms: bool = True) -> Stage:
    """Return three nodes, each of which serves its own certificate.

    Args:
        ignores_reload: the nodes whose pveproxy does not load a new certificate.
        terms: whether the ACME server has terms of service.
    """
    world = World(3)
    world.has_acme_terms = terms
    for name, node in world.nodes.items():
        certificates.issue(world, name)
        certificates.reload_proxy(world, name)
        node.ignores_reload = name in ignores_reload
    return Stage(directory, world)
