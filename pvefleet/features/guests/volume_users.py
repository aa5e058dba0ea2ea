"""Which guests refer to a volume, and the checks that prove that a volume or snapshot is not in use.

Volumes are compared by name alone. Two storages can be the same pool or volume group, and a guest can use a volume that
has another VMID in its name.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterable, Mapping, Sequence

from parsers.guest_conf import GuestConf
from pvefleet.core.grouping import grouped
from pvefleet.model.cached_per_facts import cached_per_facts
from pvefleet.model.cluster import Cluster
from pvefleet.model.cluster_health import is_pmxcfs_writable
from pvefleet.model.guests.guest import Guest
from pvefleet.model.verdict import MET, Verdict, unmet

_FORMAT = re.compile(r"\.(?:raw|qcow2|vmdk|subvol)$")
_SEPARATOR = re.compile(r"[,:=/\s]")


def disk_name(volume: str) -> str:
    """Return a volume's name without its storage, directory and format: ``vm-100-disk-0``."""
    return _FORMAT.sub("", volume.rpartition("/")[2].rpartition(":")[2])


def users_of(cluster: Cluster, volume: str) -> Sequence[Guest]:
    """Return the guests whose configuration has the name of *volume* in any section, also as a base or in a path."""
    return _users(cluster).get(disk_name(volume), ())


@cached_per_facts
def _users(cluster: Cluster) -> Mapping[str, Sequence[Guest]]:
    return grouped((name, guest) for guest in cluster.guests if guest.conf for name in _names_in(guest.conf))


def _names_in(conf: GuestConf) -> set[str]:
    options = {*conf.options, *conf.pending}.union(*(section.options for section in conf.snapshots))
    options.update(*(section.options for section in conf.special))
    values = [value for _, value in options if ":" in value or "/" in value]
    return {_FORMAT.sub("", token) for value in values for token in _SEPARATOR.split(value)}


def search_command(volume: str) -> str:
    """Return the command that prints the lines of all guest configurations that have the name of *volume*."""
    return f"grep -rF --include='*.conf' {shlex.quote(disk_name(volume))} /etc/pve/nodes"


def configs_are_complete(cluster: Cluster, *, node: str) -> Verdict:
    """Check that the configuration of every guest was read, that all copies agree, and that *node* is up to date."""
    if reason := _why_configs_incomplete(cluster):
        return unmet(reason)
    return is_pmxcfs_writable(cluster, node=node)


@cached_per_facts
def _why_configs_incomplete(cluster: Cluster) -> str:
    inventory = cluster.guest_inventory
    if not inventory.known:
        return "the guests could not be listed"
    if unread := next((guest for guest in inventory.guests if guest.conf is None), None):
        return f"the configuration of guest {unread.vmid} could not be read"
    if disputes := (*inventory.owner_disputes, *inventory.config_disputes):
        return f"the nodes disagree about the configuration of guest {disputes[0].vmid}"
    return ""


def guests_are_idle(guests: Iterable[Guest]) -> Verdict:
    """Check that no task works on *guests*. A task creates volumes and snapshots before it records them."""
    for guest in guests:
        if guest.has_running_task.is_unknown:
            return unmet(f"the tasks on {guest.node} could not be read")
        if guest.has_running_task.is_yes:
            return unmet(f"a task is running on guest {guest.vmid}")
    return MET


def volume_is_unreferenced(cluster: Cluster, *, node: str, volume: str) -> Verdict:
    """Check that no guest configuration has the name of *volume*, on any storage."""
    if users := users_of(cluster, volume):
        return unmet(f"the configuration of guest {users[0].vmid} refers to {disk_name(volume)}")
    return configs_are_complete(cluster, node=node)


def snapshot_is_unreferenced(cluster: Cluster, *, node: str, volume: str, name: str) -> Verdict:
    """Check that no guest that uses *volume* has the snapshot *name*, or a task that may be using it."""
    for user in users_of(cluster, volume):
        if user.conf and any(snapshot.name == name for snapshot in user.conf.snapshots):
            return unmet(f"guest {user.vmid} has a snapshot named {name}")
    return _users_are_known_and_idle(cluster, node, volume)


def volume_is_stale_copy(cluster: Cluster, *, node: str, volume: str) -> Verdict:
    """Check that every guest that uses the local *volume* is on another node, and is not being migrated."""
    for user in users_of(cluster, volume):
        if user.node == node:
            return unmet(f"guest {user.vmid} on {node} uses {disk_name(volume)}")
    return _users_are_known_and_idle(cluster, node, volume)


def _users_are_known_and_idle(cluster: Cluster, node: str, volume: str) -> Verdict:
    idle = guests_are_idle(users_of(cluster, volume))
    return configs_are_complete(cluster, node=node) if idle.met else idle
