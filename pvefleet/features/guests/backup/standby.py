"""Which of a guest's two instances has the current data: the original, or its copy on a standby.

Both sites judge by the same rules, so their advice agrees. The rules use the takeover records and holds, and the task
histories for what was started or restored without pvefleet.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from pvefleet.core.advice import manual_step, pvefleet_step, remark
from pvefleet.core.finding import Finding
from pvefleet.core.findings.standby import (
    ACTIVE_AT_BOTH_SITES,
    COUNTERPART_IS_NEWER,
    STANDBY_NOT_CHECKED,
    STANDBY_NOT_READ,
)
from pvefleet.core.formatting import listed, selector_for
from pvefleet.core.grouping import grouped
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.agent.boot_records import TASK_HISTORY
from pvefleet.facts.backup.takeovers import TAKEOVERS
from pvefleet.facts.demand import if_polled
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN
from pvefleet.facts.section import STANDBYS, Reads
from pvefleet.features.guests.backup import other_site
from pvefleet.features.guests.backup.other_site import SiteGuest, SiteGuests, SiteLink
from pvefleet.features.guests.steps.gates import format_vmids
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.runs.last_shutdown import is_start_pending

READS: Reads = frozenset({GUESTS, GUEST_CONFIGS, HELD_GUESTS, TAKEOVERS, TASK_HISTORY, LAST_SHUTDOWN, STANDBYS})

_HOLD_ORIGINAL = pvefleet_step(
    "Hold the guests on {home} until they have returned",
    TaskCall("-H @{home} guest.shutdown {originals} --hold-for {standby}"),
)
_CHOOSE_INSTANCE = (
    manual_step("Both instances may have new data. Compare them, and decide which site keeps the guests"),
    pvefleet_step("Read how to decide", TaskCall("explain SBY-E-0006")),
    replace(_HOLD_ORIGINAL, text="shut down and hold the guests on {home}", condition="If {standby} keeps them"),
    pvefleet_step(
        "shut down and hold the guests on {standby}",
        TaskCall("-H @{standby} guest.shutdown {copies} --hold-for {home}"),
        condition="If {home} keeps them",
    ),
)
_START_ELSEWHERE = manual_step("run cluster.start on a host whose hosts.toml declares {subject}", condition="Otherwise")
_HOLD_UNTIL_RETURN = (_HOLD_ORIGINAL,)
_RETURN = (
    remark("If that data is not needed, destroy the guests on {standby}"),
    pvefleet_step("return the guests", TaskCall("-H @{standby} runbook.show site-return"), condition="Otherwise"),
)


@dataclass(frozen=True, slots=True)
class InstancePair:
    """A guest of the cluster *home*, and its *copy* on *standby*. The *original* may have no configuration."""

    home: Cluster
    original: SiteGuest
    standby: Cluster
    copy: SiteGuest

    @property
    def description(self) -> str:
        """What the standby has, as a clause."""
        if self.copy.is_active:
            return _activity(self.copy, self.standby)
        return f"guest {self.copy.vmid} is stopped on {self.standby.cluster}, but has run there"

    @property
    def copy_is_newer(self) -> bool:
        """Whether the copy has data that the original lacks. Without a record, that is known only while it runs."""
        copy = self.copy
        if copy.is_unused_copy or not (copy.takeover or copy.held_for or copy.running_on):
            return False
        return bool(copy.running_on) or not self._has_returned()

    def _has_returned(self) -> bool:
        """Check whether the original was restored after the copy's last use."""
        copy, restored = self.copy, self.original.restored
        if copy.held and copy.is_handed_over:
            # The copy may be kept for longer than the task history lists the restore.
            stopped = copy.held.data_time
            return bool(stopped) and (restored >= stopped or not _has_history_since(self.home, stopped))
        return restored > max(copy.started, copy.takeover.taken if copy.takeover else 0)

    @property
    def outdated(self) -> SiteGuest | None:
        """The instance to stop if both would run; None if only the operator can decide that."""
        original, copy = self.original, self.copy
        if original.is_handed_over:
            return original
        if copy.is_unused_copy or (copy.is_handed_over and self._has_returned()):
            return copy
        if copy.takeover and not copy.held:
            return original
        # The copy was started without pvefleet, either by mistake or because the original was unavailable.
        if not original.running_on or (copy.held and _was_down(self.home, after=copy.started)):
            return original
        return None


def _has_history_since(cluster: Cluster, time: int) -> bool:
    histories = (node.task_history.or_none for node in cluster.nodes)
    return all(history is not None and history.complete_since <= time for history in histories)


def _was_down(cluster: Cluster, *, after: int) -> bool:
    """Check whether a cluster still awaits its start after a shutdown, or all its nodes have booted *after* a time."""
    machines = [node.machine.or_none for node in cluster.responding_nodes]
    has_booted = all(machine is not None and machine.clock - machine.uptime > after for machine in machines)
    return is_start_pending(cluster) or (bool(after) and has_booted)


def _is_copy_of(guest: SiteGuest, site: str, other: SiteGuest) -> bool:
    """Check whether *guest* was taken over from *site*. After a return to a rebuilt site, *other* has a record too."""
    if guest.takeover is None or guest.takeover.source != site:
        return False
    return other.takeover is None or other.takeover.taken < guest.takeover.taken


def pair_of(cluster: Cluster, own: SiteGuest, site: Cluster, other: SiteGuest) -> InstancePair:
    """Return the pair of a guest of this cluster and its counterpart on *site*."""
    is_restored = own.held is not None and own.held.from_backup and not other.takeover
    if _is_copy_of(own, site.cluster, other) or is_restored:
        return InstancePair(site, other, cluster, own)
    return InstancePair(cluster, own, site, other)


@cached_per_facts
def standby_pairs(cluster: Cluster) -> tuple[InstancePair, ...]:
    """Return a pair for each copy of this cluster's guests on a declared standby."""
    if not cluster.declared_standbys:
        return ()
    own, sites = SiteGuests(cluster), other_site.guests_by_site(cluster)
    by_name = grouped((guest.name, guest) for guest in own.by_vmid.values())
    pairs = (
        pair_of(cluster, original, site, copy)
        for site in cluster.other_clusters
        if site.cluster in cluster.declared_standbys
        for copy in sites[site.cluster].by_vmid.values()
        for original in _originals(cluster.name, own, by_name, copy)
    )
    return tuple(pair for pair in pairs if pair.home is cluster)


def _originals(here: str, own: SiteGuests, by_name: Mapping[str, list[SiteGuest]], copy: SiteGuest) -> list[SiteGuest]:
    """Return the guests of this cluster that a guest of a standby is a copy of."""
    if (record := copy.takeover) and record.source == here:
        found = own.counterparts(SiteLink(here, record.source_vmid, (*record.identity, *copy.identity), record.name))
        if not found and record.source_vmid not in own.by_vmid:
            return [SiteGuest(record.source_vmid, record.name, (), (), False, None)]
        return [guest for guest in found if guest.vmid == record.source_vmid] or found
    # The guest was restored by hand. Clones can share their UUID, so the VMID or the name must match too.
    similar = {own.by_vmid.get(copy.vmid), *(by_name.get(copy.name, ()) if copy.name else ())}
    candidates = sorted(filter(None, similar), key=lambda guest: guest.vmid)
    same = own.with_identity(copy.identity)
    return [guest for guest in candidates if guest in same or not (guest.identity and copy.identity)]


def second_instances(cluster: Cluster) -> tuple[InstancePair, ...]:
    """Return the pairs whose copy runs, would start, or has newer data."""
    return tuple(pair for pair in standby_pairs(cluster) if pair.copy.is_active or pair.copy_is_newer)


def unread_standbys(cluster: Cluster) -> Mapping[str, str]:
    """Return why the guests of a declared standby are not fully known, by its name."""
    return {name: reason for name in cluster.declared_standbys if (reason := _why_unread(cluster, name))}


@if_polled()
def _why_unread(cluster: Cluster, name: str) -> str:
    site = cluster.other_cluster(name)
    if site is None:
        return "its login would prompt"
    if unread := [node.name for node in site.nodes if not node.responded]:
        return f"{listed(unread)} could not be read"
    if not other_site.takeover_records(site).is_read:
        return "its takeover records could not be read"
    return other_site.site_problem(cluster, name)


def unread_findings(cluster: Cluster, *, as_note: bool = False) -> Iterator[Finding]:
    """Yield a risk that can be accepted, or only a note, for each standby that could not be read."""
    kind = STANDBY_NOT_READ if as_note else STANDBY_NOT_CHECKED
    for name, reason in unread_standbys(cluster).items():
        yield kind.finding(name, f"it is unknown whether the standby {name} has taken over guests: {reason}")


def undeclared_findings(cluster: Cluster, names: Iterable[str]) -> Iterator[Finding]:
    """Yield a risk for each of the standbys *names* that cannot be read, because hosts.toml does not declare it."""
    for name in names:
        if name not in cluster.declared_standbys:
            message = f"it is unknown whether the standby {name} has taken over guests: no hosts.toml here declares it"
            yield STANDBY_NOT_CHECKED.finding(name, message, fix=(STANDBY_NOT_CHECKED.fix[0], _START_ELSEWHERE))


def start_findings(cluster: Cluster, vmids: Collection[int], *, unread_is_note: bool = False) -> Iterator[Finding]:
    """Yield why the standbys forbid a start of these guests. A guest that is held for the standby is not covered."""
    if not vmids:
        return
    wanted = set(vmids)
    pairs = [
        pair
        for pair in second_instances(cluster)
        if pair.original.vmid in wanted and pair.original.identity and pair.original.held_for != pair.standby.cluster
    ]
    yield from both_sites_findings(cluster, [pair for pair in pairs if pair.copy.is_active])
    yield from newer_copy_findings([pair for pair in pairs if not pair.copy.is_active])
    yield from unread_findings(cluster, as_note=unread_is_note)


def both_sites_findings(cluster: Cluster, pairs: Iterable[InstancePair]) -> Iterator[Finding]:
    """Yield the critical findings for guests that would run at both sites. The fix stops the outdated instances."""
    groups: dict[tuple[str, str, str], list[InstancePair]] = {}
    for pair in pairs:
        outdated = pair.outdated
        stopping = "" if outdated is None else (pair.home if outdated is pair.original else pair.standby).cluster
        groups.setdefault((pair.home.cluster, pair.standby.cluster, stopping), []).append(pair)
    for (home, standby, stopping), group in groups.items():
        originals, copies = [pair.original.vmid for pair in group], [pair.copy.vmid for pair in group]
        own, other = (originals, standby) if home == cluster.name else (copies, home)
        yield ACTIVE_AT_BOTH_SITES.finding(
            stopping or other,
            f"running or set to start on both {cluster.name} and {other}: {format_vmids(sorted(set(own)))}",
            [f"{_activity(pair.original, pair.home)}; {_activity(pair.copy, pair.standby)}" for pair in group],
            fix=() if stopping else _CHOOSE_INSTANCE,
            affected=sorted(set(own)),
            guests=_selector(originals if stopping == home else copies),
            here=standby if stopping == home else home,
            home=home,
            standby=standby,
            originals=_selector(originals),
            copies=_selector(copies),
        )


def newer_copy_findings(pairs: Sequence[InstancePair]) -> Iterator[Finding]:
    """Yield a finding for each standby with newer data of guests that are not held for it."""
    for standby, group in grouped((pair.standby.cluster, pair) for pair in pairs).items():
        vmids = sorted({pair.original.vmid for pair in group})
        # A running original has new data too, so only the operator may stop it.
        is_running = any(pair.original.running_on for pair in group)
        yield COUNTERPART_IS_NEWER.finding(
            standby,
            f"{standby} has newer data of {format_vmids(vmids)}",
            [pair.description for pair in group],
            fix=_RETURN if is_running else _HOLD_UNTIL_RETURN,
            affected=vmids,
            home=group[0].home.cluster,
            standby=standby,
            originals=_selector(vmids),
        )


def _activity(guest: SiteGuest, site: Cluster) -> str:
    if guest.running_on:
        return f"guest {guest.vmid} runs on {guest.running_on[0]}"
    how = "starts at boot or through HA" if guest.starts_itself else "would be started"
    return f"guest {guest.vmid} {how} on {site.cluster}"


def _selector(vmids: Iterable[int]) -> str:
    return selector_for(sorted(set(vmids)))
