"""The limits that the datacenter option ``next-id`` sets for the VMIDs of new guests, from Proxmox VE 9.3."""

from __future__ import annotations

import re
from dataclasses import dataclass

from pvefleet.facts.guests.configs import EXIT_IF_MISSING
from pvefleet.facts.single_source import section_of
from pvefleet.facts.sources import Source, read_once

_LOWER, _UPPER = 100, 1_000_000
_TRUE = frozenset({"1", "on", "yes", "true"})
_RANGE = re.compile(r"([0-9]+)(?:-([0-9]+))?")
_READ = f"""\
cd /etc/pve || exit 3
{EXIT_IF_MISSING}there . datacenter.cfg
options=$({read_once("datacenter.cfg")}) || exit 3
printf '%s\\n' "$options" | grep '^next-id:.*enforce' || exit 0
there . virtual-guest
there virtual-guest used-guest-ids
{read_once("virtual-guest/used-guest-ids")}
"""


@dataclass(frozen=True, slots=True)
class VmidRules:
    """The VMIDs that a new guest may have.

    Attributes:
        option: the properties of ``next-id``.
        allowed: the enforced range; None if nothing is enforced.
        retired: the VMIDs that were used before and must not be used again, in ascending order.
    """

    option: tuple[str, ...] = ()
    allowed: range | None = None
    retired: tuple[range, ...] = ()

    def refusal(self, vmid: int) -> str:
        """Return why Proxmox VE refuses a new guest with this VMID; empty if it does not."""
        if self.allowed is not None and vmid not in self.allowed:
            return f"the cluster allows only VMIDs from {self.allowed.start} to {self.allowed.stop - 1}"
        return "the cluster does not allow a VMID to be used again" if self.next_unused(vmid) != vmid else ""

    def next_unused(self, vmid: int) -> int:
        """Return the first VMID from *vmid* on that is not retired."""
        for retired in self.retired:
            if vmid in retired:
                vmid = retired.stop
        return vmid


def _parse(text: str) -> VmidRules:
    first, *lines = text.splitlines() or [""]
    option = tuple(filter(None, first.removeprefix("next-id:").strip().split(",")))
    values = {key: value.lower() for key, _, value in (part.partition("=") for part in option)}
    if values.get("enforce") not in _TRUE:
        return VmidRules()
    lower, upper = (values.get(key, "") for key in ("lower", "upper"))
    allowed = range(int(lower) if lower.isdecimal() else _LOWER, int(upper) if upper.isdecimal() else _UPPER)
    matches = filter(None, map(_RANGE.fullmatch, lines if values.get("unique") in _TRUE else ()))
    bounds = sorted((int(match[1]), int(match[2] or match[1]) + 1) for match in matches)
    return VmidRules(option, allowed, tuple(range(*pair) for pair in bounds))


VMID_RULES = section_of(Source("vmid-rules", _READ, 3, needs_pmxcfs=True, quick=True), "datacenter.cfg", _parse)
