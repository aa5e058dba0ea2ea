"""Add some sample guests to HA, with the rules (on Proxmox VE 8, the group) that a small cluster would have."""

from __future__ import annotations

from collections.abc import Iterator

from lab import guests
from lab.errors import LabError
from lab.site import Site
from lab.spec import LabSpec

_MAX_HA_GUESTS = 3


def protect(site: Site) -> int:
    """Add the sample HA resources with `ha-manager` on the first node, and return their number.

    Raises:
        LabError: a command failed.
    """
    first = next(iter(site.machines.values()))
    sids = protected(site.spec)
    for argv in commands(site.spec, sids):
        result = first.run(argv, timeout=60)
        if result.returncode != 0:
            stderr = result.stderr.decode(errors="replace").strip()
            raise LabError(f"{' '.join(argv)} failed on {first.spec.name}: {stderr}")
    return len(sids)


def protected(spec: LabSpec) -> tuple[str, ...]:
    """Return the HA resource IDs of the sample guests that HA manages: the first three running guests."""
    running = [guest for guest in guests.sample(spec.guests) if guest.running][:_MAX_HA_GUESTS]
    return tuple(f"{'vm' if guest.kind == 'qm' else 'ct'}:{guest.vmid}" for guest in running)


def commands(spec: LabSpec, sids: tuple[str, ...]) -> Iterator[list[str]]:
    """Yield the `ha-manager` commands. The last guest prefers the first node, and the other two are kept apart."""
    first, second = (node.name for node in spec.members[:2])
    group = ["--group", "prefer-first"] if spec.release_of(spec.members[0]) == "8" else []
    if group:
        yield ["ha-manager", "groupadd", "prefer-first", "--nodes", f"{first}:2,{second}:1"]
    for sid in sids:
        yield ["ha-manager", "add", sid, "--state", "started", *(group if sid == sids[-1] else [])]
    if not group and len(sids) == _MAX_HA_GUESTS:
        nodes = ["--nodes", f"{first}:2,{second}:1"]
        yield ["ha-manager", "rules", "add", "node-affinity", "prefer-first", "--resources", sids[2], *nodes]
        apart = ["--resources", f"{sids[0]},{sids[1]}", "--affinity", "negative"]
        yield ["ha-manager", "rules", "add", "resource-affinity", "keep-apart", *apart]
