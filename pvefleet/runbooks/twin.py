"""A lab like this cluster: its names, links, storages, guests, jobs and rules, as the commands that make them there."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from parsers.storage_cfg import Storage
from pvefleet.cluster import ceph_health
from pvefleet.cluster.guest_inventory import Guest
from pvefleet.cluster.ha_view import HaView, ha_view
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.status import GuestState
from pvefleet.core.errors import Refused
from pvefleet.core.program import PROGRAM
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.guests.guest_inventory import guest_inventory
from pvefleet.guests.replication_cover import is_shared
from pvefleet.guests.replication_jobs import copies_to
from pvefleet.guests.snapshot_disks import view
from pvefleet.ha.guest_steps import release

Order = tuple[str, ...]
"""What the lab is told: ``("shell", NODE, TEXT)``, ``("kill", NODE)`` and so on."""

TOKEN = 3000
"""Milliseconds, as on a genuine cluster: with the lab's own a busy machine makes nodes lose each other."""
_LINKS = 2
_DISK = re.compile(r"(?:ide|sata|scsi|virtio|mp)[0-9]+|rootfs")
_KEPT = ("onboot", "startup")
_TEMPLATE = "local:vztmpl/lab.tar.zst"
_ALWAYS = (
    "guests are small and boot immediately, disks are empty, and HA timeouts are a quarter of the real ones",
    "the lab has its own addresses and host keys, and every node has a BMC",
)
# The scheduler may be at it already; and the nodes put their host keys into /etc/pve by themselves.
_COPY = "for try in $(seq 60); do pvesr run --id {job} && exit; sleep 1; done; exit 1"


@dataclass(frozen=True, slots=True)
class Twin:
    """What the lab is started as, what is done on it then, and in what it stays *unlike* the cluster."""

    spec: Mapping[str, Any]
    orders: tuple[Order, ...]
    unlike: tuple[str, ...]


def twin(facts: ClusterFacts) -> Twin:
    """Return the lab for a cluster as it would be with all of its nodes up; the facts are those of a runbook."""
    record, replication = conf_of_record(facts), view(facts)
    if record is None or replication.storages is None:
        message = "cannot build the lab: corosync.conf or storage.cfg could not be read from any node"
        raise Refused(message, hint=f"check the cluster: {PROGRAM} cluster.status")
    own = {node.name: node.pve_name for node in facts.nodes}
    own = {peer.name: own.get(peer.name, peer.name) for peer in membership(facts).peers}
    first, links = next(iter(own.values())), len({link for one in record.conf.nodes for link, _ in one.addresses})
    guests = [one for one in guest_inventory(facts).guests if one.outside is None and one.node in own and one.conf]
    storages = "".join(_storage(one) for one in replication.storages.values())
    orders: list[Order] = [("shell", first, "cat >/etc/pve/storage.cfg", storages)]
    orders += [("qdevice",)] if record.conf.qdevice else []
    orders += [("ceph",)] if any(ceph_health.runs_on(facts, name) for name in own) else []
    orders += [("shell", own[one.node], _guest(one, replication.storages)) for one in guests]
    where = {one.vmid: own[one.node] for one in guests}
    for job in (one for one in replication.jobs if one.guest in where and copies_to(replication, one) in own):
        made = ("pvesr", "create-local-job", job.id, own[copies_to(replication, job)])
        schedule = ("--schedule", job.schedule) if job.schedule else ()
        orders += [
            ("shell", where[job.guest], text) for text in (shlex.join((*made, *schedule)), _COPY.format(job=job.id))
        ]
        orders += [("shell", first, f"pvesr disable {job.id}")] if job.disabled else []
    ha = ha_view(facts, membership(facts))
    orders += [("shell", first, f"cat >/etc/pve/ha/{name}.cfg", text) for name, text in _ha(ha, own).items() if text]
    oldest = min((release(node)[:2] for node in facts.responding_nodes if release(node)), default=(9, 2))
    pve = "8" if oldest < (9,) else "9.0" if oldest < (9, 2) else "9.2"
    spec = {"nodes": len(own), "names": list(own.values()), "cluster": facts.cluster, "links": min(links, _LINKS)}
    unlike = [*_ALWAYS, *([f"the lab has {_LINKS} corosync links instead of {links}"] if links > _LINKS else [])]
    unlike += ["each node has one vote"] if any(one.votes != 1 for one in record.conf.nodes) else []
    return Twin(spec | {"pve": pve, "guests": 0, "token": TOKEN}, tuple(orders), tuple(unlike))


def _section(head: str, options: Mapping[str, object]) -> str:
    return "".join((f"{head}\n", *(f"\t{key} {value}\n" for key, value in options.items() if value is not None), "\n"))


def _storage(storage: Storage) -> str:
    """Return one of the same name that is local or shared as it is, and is ZFS where it is."""
    content = {"content": ",".join(storage.content) or None}
    if storage.type == "zfspool":
        return _section(f"zfspool: {storage.id}", {"pool": "rpool/data", "sparse": 1, **content})
    if is_shared(storage) and {"images", "rootdir"} & set(storage.content):
        return _section(f"lvm: {storage.id}", {"vgname": storage.id, "shared": 1, "content": "images,rootdir"})
    path = "/var/lib/vz" if storage.id == "local" else f"/var/lib/storages/{storage.id}"
    return _section(f"dir: {storage.id}", {"path": path, **content})


def _guest(guest: Guest, storages: Mapping[str, Storage]) -> str:
    """Return the shell text that makes a guest, and starts it where it runs or is not known not to."""
    container, options = guest.type == "lxc", guest.conf.options if guest.conf else ()
    words = ["pct", "create", str(guest.vmid), _TEMPLATE] if container else ["qm", "create", str(guest.vmid)]
    words += ["--memory", "64", *(("--hostname" if container else "--name", guest.name) if guest.name else ())]
    for key, value in options:
        storage = value.partition(":")[0]
        if key in _KEPT or key == "template":
            words += [f"--{key}", value]
        elif _DISK.fullmatch(key) and storage in storages and "media=cdrom" not in value:
            words += [f"--{key}", f"{storage}:1{',replicate=0' if 'replicate=0' in value else ''}"]
    runs = guest.state is not GuestState.STOPPED and dict(options).get("template") != "1"
    return shlex.join(words) + (f" && {words[0]} start {guest.vmid}" if runs else "")


def _ha(ha: HaView, own: Mapping[str, str]) -> dict[str, str]:
    """Return HA's files by their names, those first that the others refer to."""

    def nodes(listed: Sequence[tuple[str, int | None]]) -> str | None:
        return ",".join(own.get(node, node) + ("" if rank is None else f":{rank}") for node, rank in listed) or None

    def groups() -> Iterator[str]:
        for one in (ha.groups or {}).values():
            flags = {"restricted": int(one.restricted), "nofailback": int(one.nofailback)}
            yield _section(f"group: {one.name}", {"nodes": nodes(one.nodes), **flags})

    def rules() -> Iterator[str]:
        for one in (one for one in ha.rules or () if not one.disabled):
            said = {"resources": ",".join(one.resources), "nodes": nodes(one.nodes), "affinity": one.affinity}
            yield _section(f"{one.type}: {one.id}", {**said, "strict": 1 if one.strict else None})

    def resources() -> Iterator[str]:
        for one in (ha.resources or {}).values():
            failback = None if one.failback is None else int(one.failback)
            yield _section(f"{one.type}: {one.vmid}", {"state": one.state, "group": one.group, "failback": failback})

    return {"groups": "".join(groups()), "rules": "".join(rules()), "resources": "".join(resources())}
