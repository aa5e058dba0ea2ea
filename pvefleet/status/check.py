"""``cluster.check``: all findings of the facts, filtered, with waivers applied."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from operator import attrgetter

from pvefleet.certificates.checks import certificate_findings
from pvefleet.cluster import ceph_health
from pvefleet.cluster.membership import Membership, membership
from pvefleet.cluster.overload import adjust_for_overload
from pvefleet.cluster.report_fields import by_severity, common
from pvefleet.cluster.unread_sources import timeout_findings
from pvefleet.core.errors import UsageError
from pvefleet.core.finding import Finding
from pvefleet.core.program import PROGRAM
from pvefleet.core.subject import same_subject
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.findings.catalogue import CATALOGUE
from pvefleet.findings.ha import GUEST_BOUND_TO_ITS_NODE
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
        *(one for node in facts.responding_nodes for one in unanswered(node)),
        *certificate_findings(facts),
    ]
    # Several checks read the same source, and each reports its failure.
    found += source_findings(facts)
    found = list(dict.fromkeys(adjust_for_overload(facts, [*found, *timeout_findings(facts, found)])))
    asked_for = by_severity(_without_duplicates(selected(facts, members, found, only) if only else found))
    expired = tuple(waiver for waiver in waivers if waiver.expires < facts.taken_at[:10])
    valid = [waiver for waiver in waivers if waiver not in expired]
    covers = [(finding, _covering_waivers(finding, valid)) for finding in asked_for]
    open_ = [finding for finding, covering in covers if not covering]
    waived = tuple(
        Waived(finding, min(covering, key=attrgetter("expires"))) for finding, covering in covers if covering
    )
    used = {id(waiver) for _, covering in covers for waiver in covering}
    return CheckReport(
        **common(facts, open_, complete=True),
        only=tuple(only),
        waived=waived,
        idle_waivers=tuple(waiver for waiver in waivers if id(waiver) not in used) if not only else (),
        expired_waivers=expired if not only else (),
    )


def _of_guests(facts: ClusterFacts, members: Membership) -> Iterator[Finding]:
    if any(node.guests for node in facts.responding_nodes):
        inventory = guest_inventory(facts)
        yield from guest_findings(facts, members, inventory, inventory.guests)


def _without_duplicates(findings: Sequence[Finding]) -> Sequence[Finding]:
    """Drop the findings about stopped services and unreplicated guests that a finding about HA already covers."""
    about_ha = [finding for finding in findings if finding.code.startswith("HAV")]
    on_node = {(finding.subject, unit) for finding in about_ha for unit in finding.affected}
    bound = {vmid for finding in about_ha if finding.code == GUEST_BOUND_TO_ITS_NODE for vmid in finding.affected}

    def is_covered(finding: Finding) -> bool:
        if finding.code == SERVICE_DOWN:
            return any((finding.subject, unit) in on_node for unit in finding.affected)
        return finding.code == NOT_REPLICATED and bool(finding.affected) and bound.issuperset(finding.affected)

    return [finding for finding in findings if not is_covered(finding)]


def _covering_waivers(finding: Finding, waivers: Sequence[Waiver]) -> list[Waiver]:
    """Return the waiver for the finding's subject, or else one for each affected guest; none if a guest has none."""
    candidates = [waiver for waiver in waivers if waiver.code == finding.code]

    def find(subject: str) -> Waiver | None:
        return next(
            (waiver for waiver in candidates if not waiver.subject or same_subject(waiver.subject, subject)), None
        )

    if whole := find(finding.subject):
        return [whole]
    each = [waiver for name in finding.affected if (waiver := find(name))]
    return each if len(each) == len(finding.affected) else []
