"""``cluster.check``: all findings of the facts, filtered, with waivers applied."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from pvefleet.certificates.checks import certificate_findings
from pvefleet.cluster import ceph_health
from pvefleet.cluster.membership import Membership, membership
from pvefleet.cluster.overload import adjust_for_overload
from pvefleet.cluster.report_fields import by_severity, common
from pvefleet.cluster.unread_sources import timeout_findings
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.findings.health import SERVICE_DOWN
from pvefleet.findings.replication import NOT_REPLICATED
from pvefleet.guests.guest_findings import guest_findings
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.ha.best_practices import best_practices
from pvefleet.status.architecture import architecture_findings
from pvefleet.status.check_links import among_guests, with_places
from pvefleet.status.check_report import CheckReport, Waived, Waiver
from pvefleet.status.check_sources import selected, source_findings
from pvefleet.status.checks import status_findings
from pvefleet.status.health import health_findings, unanswered
from pvefleet.status.storage_checks import storage_findings


def check_report(
    facts: ClusterFacts,
    *,
    only: Sequence[str] = (),
    waivers: Sequence[Waiver] = (),
    rpo_seconds: float | None = None,
) -> CheckReport:
    """Return every finding, the waived ones apart.

    Args:
        only: codes or their beginnings (``LNK``, ``QUO-E-0001``); empty for all. Failures of the sources that
            these areas read are always kept.
        waivers: one that has expired, by the day of the facts, does not count.
        rpo_seconds: how old a replica may be; None: not judged.
    """
    for wanted in only:
        if not wanted or not any(entry.code.startswith(wanted) for entry in CATALOGUE):
            hint = f"list the codes of an area, for example: {PROGRAM} explain QUO"
            raise UsageError(f"--only {wanted!r} does not match any finding code", hint=hint)
    members = membership(facts)
    found = [
        *status_findings(facts, members, rpo_seconds=rpo_seconds),
        *_of_guests(facts, members),
        *best_practices(facts, members),
        *ceph_health.standing_findings(facts),
        *ceph_health.fault_findings(facts),
        *storage_findings(facts),
        *with_places(facts, members, tuple(architecture_findings(facts, members))),
        *among_guests(facts, members),
        *health_findings(facts, members),
        *(one for node in facts.seen for one in unanswered(node)),
        *certificate_findings(facts),
    ]
    # Several checks read the same source, and each reports its failure.
    found += source_findings(facts)
    found = list(dict.fromkeys(adjust_for_overload(facts, [*found, *timeout_findings(facts, found)])))
    asked_for = _once(selected(facts, members, found, only) if only else found)
    open_, waived = _apply(by_severity(asked_for), [one for one in waivers if one.expires >= facts.taken_at[:10]])
    used = {id(one.waiver) for one in waived}
    return CheckReport(
        **common(facts, open_, complete=True),
        only=tuple(only),
        waived=waived,
        idle_waivers=tuple(waiver for waiver in waivers if id(waiver) not in used) if not only else (),
    )


def _of_guests(facts: ClusterFacts, members: Membership) -> Iterator[Finding]:
    if any(node.guests for node in facts.seen):
        inventory = guest_inventory(facts)
        yield from guest_findings(facts, members, inventory, inventory.guests)


def _once(findings: Sequence[Finding]) -> Sequence[Finding]:
    """Leave out what a finding about HA tells with more: a daemon that is down, guests that no other node could run."""
    of_ha = [one for one in findings if one.code.startswith("HAV")]
    down = {f"{said} on {one.subject}" for one in of_ha for said in one.evidence}
    bound = {said.partition(" ")[0].partition(":")[2] for one in of_ha for said in one.evidence}
    return [
        one
        for one in findings
        if not (one.code == SERVICE_DOWN and one.message in down)
        and not (one.code == NOT_REPLICATED and bound.issuperset(said.partition(" ")[0] for said in one.evidence))
    ]


def _apply(findings: Sequence[Finding], waivers: Sequence[Waiver]) -> tuple[tuple[Finding, ...], tuple[Waived, ...]]:
    open_: list[Finding] = []
    waived: list[Waived] = []
    for one in findings:
        cover = next((w for w in waivers if w.code == one.code and w.subject in ("", one.subject)), None)
        if cover is None:
            open_.append(one)
        else:
            waived.append(Waived(one, cover))
    return tuple(open_), tuple(waived)
