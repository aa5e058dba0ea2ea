"""Guests that also exist in another cluster, and whether that cluster can run them.

The instance in the other cluster is the guest's *counterpart*. A guest may start only if every node of that cluster is
confirmed off, or its counterpart is stopped and held.
"""

from __future__ import annotations

__lazy_modules__ = ["pvefleet.features.guests.steps.gates"]

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from pvefleet.core.advice import manual_step, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.standby import COUNTERPART_IS_NEWER, COUNTERPART_MAY_RUN, SITE_UNKNOWN
from pvefleet.core.formatting import selector_for, span
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.backup.takeovers import Takeover
from pvefleet.facts.guests.held import HeldGuest
from pvefleet.facts.observation import Seen
from pvefleet.features.guests.backup.restore_tests import guest_identity, is_test_guest
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.guests.owed import authoritative_record, held_guests
from pvefleet.model.ha.state import is_wanted_by_ha
from pvefleet.model.verdict import MET, Verdict, failed_permanently, unmet

UNREAD_HOLDS = "the record of held guests could not be read"
_START_TASKS, _RESTORE_TASKS = ("qmstart", "vzstart"), ("qmrestore", "vzrestore")
_CHECK_SITE = (
    manual_step("Repair the nodes of {subject} that cannot be read, or power them off and add --off"),
    pvefleet_step("Show the cause", TaskCall("-H @{subject} cluster.status")),
)


@dataclass(frozen=True, slots=True)
class SiteLink:
    """How to find a guest's counterpart in the cluster *site*. Run journals store these fields.

    Attributes:
        vmid: the VMID that the counterpart probably has.
        identity: as :func:`pvefleet.features.guests.backup.restore_tests.guest_identity` returns it.
    """

    site: str
    vmid: int
    identity: tuple[str, ...]
    name: str = ""


@dataclass(frozen=True, slots=True)
class SiteGuest:
    """A guest of either cluster.

    Attributes:
        identity: empty if the configuration is unknown or missing.
        running_on: the responding nodes that run the guest.
        starts_itself: the guest starts at boot, or HA is set to run it.
        held: the guest's hold, if it is complete.
        takeover: the record of the guest's restore from another cluster.
        started, restored: when the guest's last start and restore began; 0 if no task history lists one.
    """

    vmid: int
    name: str
    identity: tuple[str, ...]
    running_on: tuple[str, ...]
    starts_itself: bool
    held: HeldGuest | None
    takeover: Takeover | None = None
    started: int = 0
    restored: int = 0

    @property
    def held_for(self) -> str:
        """The cluster for which the guest is held; empty if there is none."""
        return self.held.site if self.held else ""

    @property
    def is_handed_over(self) -> bool:
        """Whether the guest was shut down and held, so that another cluster can run it."""
        return self.held is not None and bool(self.held.site) and not self.held.from_backup

    @property
    def is_unused_copy(self) -> bool:
        """Whether the guest was restored from another cluster's backup, and has not run since."""
        if self.held is None or not self.held.from_backup:
            return False
        return not self.running_on and self.started <= max(self.restored, self.held.since)

    @property
    def is_used_copy(self) -> bool:
        """Whether the guest was restored from another cluster's backup, and has run in spite of its hold."""
        return self.held is not None and self.held.from_backup and not self.is_unused_copy

    @property
    def is_active(self) -> bool:
        """Whether the guest runs or would start."""
        return bool(self.running_on) or self.starts_itself

    @property
    def should_run(self) -> bool:
        """Whether the guest starts by itself, or would do so without its hold."""
        held = self.held
        return self.starts_itself or (held is not None and (held.onboot or held.ha_state in ("started", "enabled")))


class SiteGuests:
    """The guests of one cluster, indexed for :meth:`counterparts`. *problem* says why they are not fully known."""

    def __init__(self, cluster: Cluster) -> None:
        held, inventory = held_guests(cluster).or_none, cluster.guest_inventory
        self.problem = "" if inventory.known and held is not None else "its guests could not be read"
        running: dict[int, list[str]] = {}
        for node in cluster.responding_nodes:
            if (processes := node.guest_processes.or_none) is None:
                self.problem = f"the running guests on {node.name} could not be read"
            for vmid in processes.running if processes else ():
                running.setdefault(vmid, []).append(node.name)
        resources = cluster.first_answer("the HA resources", lambda node: node.ha_resources).or_none
        self.problem = self.problem or ("its HA resources could not be read" if resources is None else "")
        by_ha = {resource.vmid for resource in resources or () if is_wanted_by_ha(resource)}
        holds = {vmid: guest for vmid, guest in (held or {}).items() if guest.complete and not guest.released}
        self.by_vmid = {vmid: SiteGuest(vmid, "", (), tuple(nodes), False, None) for vmid, nodes in running.items()}
        self._by_identity: dict[str, list[int]] = {}
        started, restored = _last_tasks(cluster, _START_TASKS), _last_tasks(cluster, _RESTORE_TASKS)
        records = takeover_records(cluster).or_else({})
        for guest in inventory.guests:
            if is_test_guest(guest):
                self.by_vmid.pop(guest.vmid, None)
                continue
            if guest.conf is None:
                self.problem = self.problem or f"the configuration of its guest {guest.vmid} could not be read"
            identity = guest_identity(guest.type, guest.conf) if guest.conf else ()
            nodes, starts = tuple(running.get(guest.vmid, ())), guest.vmid in by_ha or guest.starts_at_boot.is_yes
            self.by_vmid[guest.vmid] = SiteGuest(
                guest.vmid,
                guest.known_name,
                identity,
                nodes,
                starts,
                holds.get(guest.vmid),
                takeover_of(cluster, guest) if guest.vmid in records else None,
                started.get(str(guest.vmid), 0),
                restored.get(str(guest.vmid), 0),
            )
            for value in _unique_values(identity):
                self._by_identity.setdefault(value, []).append(guest.vmid)

    def with_identity(self, identity: Iterable[str]) -> list[SiteGuest]:
        """Return the guests that share a UUID or MAC address with *identity*."""
        vmids = {vmid for value in identity for vmid in self._by_identity.get(value, ())}
        return [self.by_vmid[vmid] for vmid in sorted(vmids)]

    def counterparts(self, link: SiteLink) -> list[SiteGuest]:
        """Return the guests that may be the linked one. Its VMID counts unless both name and identity differ."""
        found, same_vmid = self.with_identity(link.identity), self.by_vmid.get(link.vmid)
        if same_vmid is None or same_vmid in found:
            return found
        # Two guests without a name differ if both have a UUID or MAC address.
        are_comparable = _unique_values(same_vmid.identity) and _unique_values(link.identity)
        differs = same_vmid.name != link.name or (not link.name and are_comparable)
        return found if same_vmid.identity and link.identity and differs else [*found, same_vmid]


def _last_tasks(cluster: Cluster, types: Sequence[str]) -> dict[str, int]:
    """Return when each guest's last task of these *types* began, without the tasks that have failed."""
    times: dict[str, int] = {}
    for history in cluster.answers(lambda node: node.task_history).values():
        for task in history.tasks:
            if task.upid.type in types and (task.status is None or task.succeeded):
                times[task.upid.id] = max(task.upid.starttime, times.get(task.upid.id, 0))
    return times


def _unique_values(identity: Iterable[str]) -> list[str]:
    """Return the UUID or MAC addresses. A guest without them is known by its name, which other guests may share."""
    return [value for value in identity if value.startswith(("uuid=", "mac="))]


@cached_per_facts
def guests_by_site(cluster: Cluster) -> Mapping[str, SiteGuests]:
    """Return the guests of each other cluster in *cluster*."""
    return {site.cluster: SiteGuests(site) for site in cluster.other_clusters}


def counterparts(cluster: Cluster, link: SiteLink) -> list[SiteGuest]:
    """Return the counterparts that the responding nodes of the other cluster show."""
    return guests_by_site(cluster)[link.site].counterparts(link) if cluster.other_cluster(link.site) else []


def site_problem(cluster: Cluster, site: str) -> str:
    """Return why the guests of *site* are unknown although some of its nodes respond, or an empty string."""
    other = cluster.other_cluster(site)
    return guests_by_site(cluster)[site].problem if other and other.responding_nodes else ""


def takeover_records(cluster: Cluster) -> Seen[Mapping[int, Takeover]]:
    """Return all records by VMID, including those of deleted guests."""
    return authoritative_record(cluster, lambda node: node.taken_over_guests)


def takeover_of(cluster: Cluster, guest: Guest) -> Takeover | None:
    """Return the record of *guest*. The record of an earlier guest with its VMID does not count."""
    record = takeover_records(cluster).or_else({}).get(guest.vmid)
    if record is None or guest.conf is None:
        return record
    identity = guest_identity(guest.type, guest.conf)
    # pct set gives a network device a new MAC address unless the operator repeats the old one.
    has_same_name = guest.type == "lxc" and bool(record.name) and record.name == guest.name.or_none
    return record if has_same_name or set(record.identity) & set(identity) else None


def site_held_for(cluster: Cluster, vmid: int) -> str:
    """Return the cluster for which a guest is held; empty if there is none."""
    held = held_guests(cluster).or_else({}).get(vmid)
    return held.site if held else ""


def require_not_held(cluster: Cluster, vmid: int) -> None:
    """Raise Refused if a guest is or may be held for another cluster."""
    if not held_guests(cluster).is_read:
        raise Refused(UNREAD_HOLDS, hint=suggest(TaskCall("cluster.check")))
    if site := site_held_for(cluster, vmid):
        step = pvefleet_step("check that cluster and release the guest", TaskCall("guest.start", vmid))
        raise Refused(f"guest {vmid} is held for cluster {site}, which may run it", hint=step)


def link_of(cluster: Cluster, guest: Guest) -> SiteLink | None:
    """Return the link of a guest that is held for another cluster, or was taken over from one."""
    record = takeover_of(cluster, guest)
    if not (site := site_held_for(cluster, guest.vmid) or (record.source if record else "")):
        return None
    identity = guest_identity(guest.type, guest.conf) if guest.conf else ()
    if record and record.source == site:
        return SiteLink(site, record.source_vmid, tuple(dict.fromkeys((*record.identity, *identity))), guest.known_name)
    return SiteLink(site, guest.vmid, identity, guest.known_name)


def unknown_site_finding(site: str) -> Finding:
    """Return the finding for a cluster that hosts.toml does not list."""
    return SITE_UNKNOWN.finding(site, f"cluster {site} is not defined in hosts.toml")


def start_findings(cluster: Cluster, links: Sequence[SiteLink]) -> Iterator[Finding]:
    """Yield the findings that forbid starting the linked guests here. The facts must hold their other clusters."""
    for site in dict.fromkeys(link.site for link in links):
        if (other := cluster.other_cluster(site)) is None:
            yield unknown_site_finding(site)
            continue
        yield from (finding for proof in other.proofs for finding in proof.findings)
        if problem := site_problem(cluster, site) or _unchecked_node(other):
            yield COUNTERPART_MAY_RUN.finding(site, f"cannot check the guests of {site}: {problem}", fix=_CHECK_SITE)
        found = (guest for link in links if link.site == site for guest in counterparts(cluster, link))
        if states := {guest.vmid: state for guest in found if (state := _unsafe_state(guest, cluster.name))}:
            vmids = sorted(states)
            yield COUNTERPART_MAY_RUN.finding(
                site,
                f"{site} has not stopped and held {format_vmids(vmids)}",
                [f"guest {vmid} {states[vmid]}" for vmid in vmids],
                guests=selector_for(vmids),
                here=cluster.name,
            )


def _unchecked_node(site: Cluster) -> str:
    checked = {node.name for node in site.responding_nodes} | {proof.node for proof in site.proofs}
    names = (*(node.name for node in site.nodes), *(peer.name for peer in site.membership.peers))
    name = next((name for name in names if name not in checked), "")
    return name and f"its node {name} is not in hosts.toml, or was not checked for signs of life"


def _unsafe_state(guest: SiteGuest, here: str) -> str:
    if guest.running_on:
        return f"is running on {guest.running_on[0]}"
    if guest.starts_itself:
        return "starts at boot or through HA"
    # The holder of any other hold releases and starts the guest without a check of this cluster.
    return "" if guest.held_for == here else f"is not held for {here}"


def other_site_cannot_run(cluster: Cluster, *, link: SiteLink) -> Verdict:
    """Check that the other cluster is confirmed off, or has stopped and held the guest's counterpart."""
    if (finding := next(start_findings(cluster, (link,)), None)) is None:
        return MET
    other = cluster.other_cluster(link.site)
    is_unsafe = finding.code == COUNTERPART_MAY_RUN and not site_problem(cluster, link.site)
    is_known = is_unsafe or other is None or any(proof.alive for proof in other.proofs)
    return failed_permanently(finding.message) if is_known else unmet(finding.message)


def stopped_at(cluster: Cluster, link: SiteLink) -> int | None:
    """Return when the counterpart was shut down and held; None if it is not, or has not run since its restore.

    If the shutdown was not confirmed or the guest was started in spite of its hold, it may have run until now.
    """
    now = cluster.polled_at
    stopped = (guest for guest in counterparts(cluster, link) if not (guest.running_on or guest.is_unused_copy))
    holds = (guest.held for guest in stopped if guest.held and guest.held.site)
    return max((now if held.from_backup else held.data_time or now for held in holds), default=None)


def newer_data_findings(cluster: Cluster, data_times: Mapping[SiteLink, int]) -> Iterator[Finding]:
    """Yield a finding for each cluster whose counterparts have run after the time of the data that would run here."""
    for site in dict.fromkeys(link.site for link in data_times):
        stops = {link: stop for link in data_times if link.site == site and (stop := stopped_at(cluster, link))}
        if newer := {link: stop for link, stop in stops.items() if stop > data_times[link]}:
            vmids = sorted(link.vmid for link in newer)
            evidence = [
                f"guest {link.vmid} was shut down there {span(stop - data_times[link])} after the data that is here"
                for link, stop in newer.items()
                if data_times[link]
            ]
            message = f"{site} has newer data of {format_vmids(vmids)}"
            yield COUNTERPART_IS_NEWER.finding(site, message, evidence, guests=selector_for(vmids))
