"""Model a lab on a cluster: the commands that recreate its node names, links, storages, guests, jobs and HA rules."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from parsers.storage_cfg import Storage
from pvefleet.core.advice import pvefleet_step
from pvefleet.core.errors import Refused
from pvefleet.core.formatting import count
from pvefleet.core.storage.types import is_local_zfs, is_shared
from pvefleet.core.task_call import TaskCall
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.ha.state import HaModel
from pvefleet.model.nodes.releases import pve_release
from pvefleet.model.replicas.jobs import effective_target

LabRequest = tuple[str, ...]
"""A request to the lab, such as ``("shell", NODE, TEXT)`` or ``("kill", NODE)``."""

_MAX_LINKS = 2
_MAX_OSDS = 2
_DISK = re.compile(r"(?:ide|sata|scsi|virtio|mp)[0-9]+|rootfs")
_COPIED_OPTIONS = ("onboot", "startup")
_TEMPLATE = "local:vztmpl/lab.tar.zst"
_FIXED_DIFFERENCES = (
    "guests are small and boot immediately, disks are empty, and HA timeouts are a quarter of the real ones",
    "the lab has its own addresses and host keys, and every node has a BMC",
)
# Retry: the scheduler may already be running the job, and the nodes add their host keys to /etc/pve on their own.
_REPLICATE = "for try in $(seq 60); do pvesr run --id {job} && exit; sleep 1; done; exit 1"


@dataclass(frozen=True, slots=True)
class LabModel:
    """A lab's start-up *spec*, the *requests* that configure it, and its remaining differences from the cluster."""

    spec: Mapping[str, Any]
    requests: tuple[LabRequest, ...]
    differences: tuple[str, ...]


def model_lab(cluster: Cluster) -> LabModel:
    """Return a lab that models the cluster with all nodes up. The facts must have the sections that a runbook reads."""
    record, replication = cluster.corosync_conf, cluster.replication
    if record is None or not replication.storages.is_read:
        message = "cannot build the lab: corosync.conf or storage.cfg could not be read from any node"
        raise Refused(message, hint=pvefleet_step("check the cluster", TaskCall("cluster.status")))
    pve_names = {peer.name: cluster.names.in_cluster(peer.name) for peer in cluster.membership.peers}
    first = next(iter(pve_names.values()))
    links = len({link for node in record.conf.nodes for link, _ in node.addresses})
    guests = [guest for guest in cluster.guests if guest.outside is None and guest.node in pve_names and guest.conf]
    storages = "".join(_storage_section(storage) for storage in replication.storages.value.values())
    orders: list[LabRequest] = [("shell", first, "cat >/etc/pve/storage.cfg", storages)]
    orders += [("qdevice",)] if record.conf.qdevice else []
    orders += [
        ("shell", pve_names[guest.node], _create_guest_command(guest, replication.storages.value)) for guest in guests
    ]
    owners = {guest.vmid: pve_names[guest.node] for guest in guests}
    for job in replication.jobs:
        target = pve_names.get(effective_target(replication, job))
        if job.guest not in owners or target is None:
            continue
        schedule = ("--schedule", job.schedule) if job.schedule else ()
        create = shlex.join(("pvesr", "create-local-job", job.id, target, *schedule))
        orders += [("shell", owners[job.guest], text) for text in (create, _REPLICATE.format(job=job.id))]
        orders += [("shell", first, f"pvesr disable {job.id}")] if job.disabled else []
    files = _ha_files(cluster.ha, pve_names)
    orders += [("shell", first, f"cat >/etc/pve/ha/{name}.cfg", text) for name, text in files.items() if text]
    oldest = min((pve_release(node)[:2] for node in cluster.responding_nodes if pve_release(node)), default=(9, 2))
    pve = "8" if oldest < (9,) else "9.0" if oldest < (9, 2) else "9.2" if oldest < (9, 3) else "9.3"
    spec = {
        "nodes": len(pve_names),
        "names": list(pve_names.values()),
        "cluster": cluster.name,
        "links": min(links, _MAX_LINKS),
    }
    differences = [
        *_FIXED_DIFFERENCES,
        *([f"the lab has {_MAX_LINKS} corosync links instead of {links}"] if links > _MAX_LINKS else []),
    ]
    differences += ["each node has one vote"] if any(node.votes != 1 for node in record.conf.nodes) else []
    if osds := _osds_per_node(cluster):
        spec["ceph"] = osds
        differences.append(
            f"Ceph has {count(osds, 'OSD')} on each node, numbered from 0, monitors on up to three nodes, and one pool;"
            " guest disks are not stored in Ceph"
        )
    return LabModel(spec | {"pve": pve, "guests": 0}, tuple(orders), tuple(differences))


def _osds_per_node(cluster: Cluster) -> int:
    """Return the number of OSDs for each node of the lab, or 0 if the cluster has no Ceph."""
    daemons = cluster.answers(lambda node: node.ceph.daemons).values()
    counts = [len(own.osds) for own in daemons if own.osds or own.monitors]
    return min(_MAX_OSDS, max(1, *counts)) if counts else 0


def _section(head: str, options: Mapping[str, object]) -> str:
    return "".join((f"{head}\n", *(f"\t{key} {value}\n" for key, value in options.items() if value is not None), "\n"))


def _storage_section(storage: Storage) -> str:
    """Return a storage.cfg section that preserves the storage's name, whether it is shared, and whether it is ZFS."""
    content = {"content": ",".join(storage.content) or None}
    if is_local_zfs(storage):
        return _section(f"zfspool: {storage.id}", {"pool": "rpool/data", "sparse": 1, **content})
    if is_shared(storage) and {"images", "rootdir"} & set(storage.content):
        return _section(f"lvm: {storage.id}", {"vgname": storage.id, "shared": 1, "content": "images,rootdir"})
    path = "/var/lib/vz" if storage.id == "local" else f"/var/lib/storages/{storage.id}"
    return _section(f"dir: {storage.id}", {"path": path, **content})


def _create_guest_command(guest: Guest, storages: Mapping[str, Storage]) -> str:
    """Return the shell command that creates a guest, and starts it unless it is known to be stopped or a template."""
    container, options = guest.type == "lxc", guest.conf.options if guest.conf else ()
    argv = ["pct", "create", str(guest.vmid), _TEMPLATE] if container else ["qm", "create", str(guest.vmid)]
    argv += [
        "--memory",
        "64",
        *(("--hostname" if container else "--name", guest.known_name) if guest.known_name else ()),
    ]
    for key, value in options:
        storage = value.partition(":")[0]
        if key in _COPIED_OPTIONS or key == "template":
            argv += [f"--{key}", value]
        elif _DISK.fullmatch(key) and storage in storages and "media=cdrom" not in value:
            argv += [f"--{key}", f"{storage}:1{',replicate=0' if 'replicate=0' in value else ''}"]
    runs = guest.state is not GuestState.STOPPED and not guest.is_template
    return shlex.join(argv) + (f" && {argv[0]} start {guest.vmid}" if runs else "")


def _ha_files(ha: HaModel, pve_names: Mapping[str, str]) -> dict[str, str]:
    """Return the HA configuration files by name. A file comes before the files that refer to it."""

    def nodes(listed: Sequence[tuple[str, int | None]]) -> str | None:
        return (
            ",".join(pve_names.get(node, node) + ("" if rank is None else f":{rank}") for node, rank in listed) or None
        )

    def groups() -> Iterator[str]:
        for group in ha.groups.value.values():
            flags = {"restricted": int(group.restricted), "nofailback": int(group.nofailback)}
            yield _section(f"group: {group.name}", {"nodes": nodes(group.nodes), **flags})

    def rules() -> Iterator[str]:
        for rule in (rule for rule in ha.rules.value if not rule.disabled):
            options = {"resources": ",".join(rule.resources), "nodes": nodes(rule.nodes), "affinity": rule.affinity}
            yield _section(f"{rule.type}: {rule.id}", {**options, "strict": 1 if rule.strict else None})

    def resources() -> Iterator[str]:
        for resource in ha.resources.value.values():
            failback = None if resource.failback is None else int(resource.failback)
            yield _section(
                f"{resource.type}: {resource.vmid}",
                {"state": resource.state, "group": resource.group, "failback": failback},
            )

    return {"groups": "".join(groups()), "rules": "".join(rules()), "resources": "".join(resources())}
