"""What the checks of backups and snapshots share: exempt guests, and one finding for many guests."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field

from pvefleet.core.advice import Fix
from pvefleet.core.finding import Finding
from pvefleet.core.findings.kind import Kind, PlaceholderValue
from pvefleet.core.formatting import count, listed
from pvefleet.features.guests.backup.restore_tests import is_test_guest
from pvefleet.features.guests.listing import selector_scope
from pvefleet.features.guests.selector import Lookup, SelectorError, TermKind, parse
from pvefleet.features.reporting.fields import cluster_name
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest

IsWaived = Callable[[str, int], bool]
"""Checks whether a finding code is waived for a VMID."""

_MAX_EVIDENCE = 8


@dataclass(frozen=True, slots=True)
class Violation:
    """One guest's part of a finding.

    If the guest is the finding's first, *steps* replace the kind's fix, and *fix* has the values for the placeholders.
    """

    guest: Guest
    evidence: tuple[str, ...] = ()
    fix: dict[str, PlaceholderValue] = field(default_factory=dict)
    steps: Fix = ()


def checked_guests(cluster: Cluster, exempt: str, key: str, invalid: Kind) -> tuple[list[Guest], list[Finding]]:
    """Return the guests that the selector *exempt* certainly does not match, and the findings about that selector.

    Unlike on the command line, a bad selector is not an error: deleting an exempt guest must not stop all checks.

    Args:
        key: the name of the selector in hosts.toml.
        invalid: the kind of finding for a bad selector.
    """
    inventory = cluster.guest_inventory
    # Without its configuration, a guest may be a template or have an exempting tag.
    guests = [guest for guest in inventory.guests if (guest.conf or guest.problem) and not is_test_guest(guest)]
    if not exempt.strip() or not guests:
        return guests, []

    def ignored(error: SelectorError, consequence: str) -> Finding:
        evidence = [error.hint] if error.hint else []
        return invalid.finding(key, f"{key} in hosts.toml: {error.message}; {consequence}", evidence)

    try:
        selector = parse(exempt)
    except SelectorError as error:
        return guests, [ignored(error, "no guest is exempt")]
    if inventory.pools is None and selector.has_term(TermKind.POOL):
        return [], []
    lookup = Lookup(selector_scope(cluster, inventory))
    included: set[int] = set()
    excluded: set[int] = set()
    findings = []
    for term in selector.terms:
        try:
            certain, possible = lookup.match(term)
        except SelectorError as error:
            if term.excludes:
                return guests, [ignored(error, "no guest is exempt")]
            findings.append(ignored(error, "the term is ignored"))
            continue
        if term.excludes:
            excluded |= certain
        else:
            included |= certain | possible
    return [guest for guest in guests if guest.vmid not in included or guest.vmid in excluded], findings


def grouped_findings(
    cluster: Cluster, kind: Kind, message: str, violations: Sequence[Violation], is_waived: IsWaived
) -> Iterator[Finding]:
    """Yield one finding for the guests without a waiver and one for the others. *message* contains ``{guests}``."""
    for waived in (False, True):
        group = [violation for violation in violations if is_waived(kind.code, violation.guest.vmid) is waived]
        if not group:
            continue
        first = group[0].guest
        evidence = list(dict.fromkeys(line for violation in group for line in violation.evidence))
        if len(evidence) > _MAX_EVIDENCE + 1:
            evidence[_MAX_EVIDENCE:] = [f"and {len(evidence) - _MAX_EVIDENCE} more"]
        vmids = [violation.guest.vmid for violation in group]
        guests = first.label if len(group) == 1 else f"{count(len(group), 'guest')} ({listed(vmids)})"
        values = {"vmid": first.vmid, "node": first.node, **group[0].fix}
        subject = cluster_name(cluster) or "cluster"
        text = message.format(guests=guests)
        yield kind.finding(subject, text, evidence, fix=group[0].steps, affected=vmids, **values)
