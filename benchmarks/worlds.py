"""Generate large cluster models in memory, and save them as recordings."""

from __future__ import annotations

import io
import json
from itertools import pairwise
from pathlib import Path

from pvefleet.core.node import Outcome
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.replication import REPLICATION, REPLICATION_CONFIG
from pvefleet.facts.guests.room import ROOM
from pvefleet.facts.pve.ha import HA, HA_HISTORY
from pvefleet.facts.replay import recording
from pvefleet.facts.storage.zfs import SNAPSHOT_SIZES
from pvefleet.features.diagnosis.logs import recording as log_recording
from pvefleet.features.diagnosis.logs.command import parse_query
from pvefleet.features.diagnosis.logs.journals import LogAnswer, LogPoll
from tests.support.drain_stage import make_empty_world, with_storages
from tests.support.in_memory.world import World, make_storage_world

_FIRST_VMID = 1001
_BASE_TIME = 1_794_000_000


def options(vmid: int) -> str:
    """Return the configuration of a typical VM with two disks and two network devices, without a name."""
    return (
        "agent: 1\nballoon: 2048\nboot: order=scsi0;ide2;net0\ncores: 4\ncpu: x86-64-v2-AES\n"
        "ide2: none,media=cdrom\nmemory: 8192\nmeta: creation-qemu=10.0.13,ctime=1795232539\n"
        f"net0: virtio=BC:24:11:00:{vmid >> 8 & 255:02X}:{vmid & 255:02X},bridge=vmbr0,firewall=1,tag=120\n"
        f"net1: virtio=BC:24:12:00:{vmid >> 8 & 255:02X}:{vmid & 255:02X},bridge=vmbr1,mtu=9000\n"
        "numa: 0\nonboot: 1\nostype: l26\n"
        f"scsi0: local-zfs:vm-{vmid}-disk-0,discard=on,iothread=1,size=32G,ssd=1\n"
        f"scsi1: local-zfs:vm-{vmid}-disk-1,backup=0,iothread=1,size=200G\n"
        f"scsihw: virtio-scsi-single\nsmbios1: uuid=2f531ea9-8fae-4490-8b8e-{vmid:012x}\nsockets: 1\n"
        f"tags: prod;web\nvmgenid: 0a6554f8-fba9-4a1e-815c-{vmid:012x}\n"
    )


def config(vmid: int, snapshots: int) -> str:
    """Return :func:`options` with the given number of snapshots, each the parent of the next."""
    plain = options(vmid)
    names = [f"daily{number}" for number in range(snapshots)]
    parents = {child: parent for parent, child in pairwise(names)}
    text = plain + (f"parent: {names[-1]}\n" if names else "")
    for number, name in enumerate(names):
        parent = f"parent: {parents[name]}\n" if name in parents else ""
        text += (
            f"\n[{name}]\n#before the update of week {number}\n{plain}{parent}snaptime: {_BASE_TIME + 86400 * number}\n"
        )
    return text


def replication_jobs(directory: Path, *, nodes: int, jobs: int) -> None:
    """Record a cluster with *jobs* guests, each with a replication job to the next node. Some jobs are failing."""
    world = make_storage_world(nodes)
    names = list(world.nodes)
    for number in range(jobs):
        vmid, owner = _FIRST_VMID + number, names[number % nodes]
        world.vm(vmid, owner, options(vmid))
        failing = number % 50 == 0
        world.job(
            f"{vmid}-0",
            names[(number + 1) % nodes],
            on=owner,
            synced=120 + number,
            tried=60 if failing else None,
            fails=3 if failing else 0,
            error="command 'zfs recv' failed: out of space" if failing else "",
            log="start replication job\nend replication job\n",
        )
    sections = (REPLICATION, GUEST_CONFIGS, HA)
    recording.save(world.poll(*sections), directory)


def ha_services(directory: Path, *, nodes: int, services: int) -> None:
    """Record a cluster with *services* HA resources, and a rule of each kind for every tenth resource."""
    world = World(nodes)
    names = list(world.nodes)
    for number in range(services):
        world.add(f"vm:{_FIRST_VMID + number}", names[number % nodes], max_restart=2)
    for number in range(0, services - 1, 10):
        preferred = f"{names[number % nodes]}:2,{names[(number + 1) % nodes]}"
        world.node_affinity(f"near{number}", f"vm:{_FIRST_VMID + number}", preferred)
        world.resource_affinity(
            f"apart{number}", "negative", f"vm:{_FIRST_VMID + number},vm:{_FIRST_VMID + number + 1}"
        )
    recording.save(world.poll(HA, HA_HISTORY), directory)


def shared_ha_guests(nodes: int, guests: int) -> World:
    """Return a cluster with the given number of small running HA guests on shared storage."""
    world = with_storages(make_empty_world(nodes))
    names = list(world.nodes)
    for number in range(guests):
        vmid, owner = _FIRST_VMID + number, names[number % nodes]
        text = options(vmid).replace("local-zfs:", "nas:").replace("vmbr1", "vmbr0").replace("x86-64-v2-AES", "kvm64")
        world.vm(vmid, owner, text.replace("memory: 8192", "memory: 64"), status="running")
        world.add(f"vm:{vmid}", owner)
    return world


def guests_under_ha(directory: Path, *, nodes: int, guests: int) -> None:
    """Record a cluster with the given number of HA guests, on shared storage."""
    sections = (HA, GUESTS, GUEST_CONFIGS, REPLICATION_CONFIG, ROOM)
    recording.save(shared_ha_guests(nodes, guests).poll(*sections), directory)


def snapshots(directory: Path, *, nodes: int, guests: int, each: int) -> None:
    """Record a cluster with the given number of guests, and *each* snapshots per guest."""
    world = World(nodes)
    names = list(world.nodes)
    for number in range(guests):
        vmid = _FIRST_VMID + number
        world.vm(vmid, names[number % nodes], config(vmid, each), status="running")
    recording.save(world.poll(GUEST_CONFIGS, SNAPSHOT_SIZES), directory)


def journals(directory: Path, *, nodes: int, messages: int) -> None:
    """Record the journals of *nodes* nodes, each with *messages* messages from the last hour."""
    outcomes = []
    for node in range(1, nodes + 1):
        text = f"{_BASE_TIME}.000000 \n" + "".join(_message(node, index / messages) for index in range(messages))
        answer = LogAnswer(0, io.BytesIO(text.encode()), b"", sent=_BASE_TIME, received=_BASE_TIME)
        outcomes.append(Outcome(f"pve{node:02}", answer, None, 1.0))
    log_recording.save(parse_query(unit="", since="1h", grep="", lines=str(messages)), LogPoll(outcomes), directory)


def _message(node: int, fraction: float) -> str:
    micros = round((_BASE_TIME - 3600 * (1 - fraction)) * 1e6) + node
    fields = {
        "__CURSOR": f"s=2e8e9f52f1d74c3a8b6c7d0f3a9e1b20;i={micros:x};b=6fe8c7e1a3a94f0d8e1fa6f5d52d9c41;t={micros:x}",
        "__REALTIME_TIMESTAMP": str(micros),
        "_BOOT_ID": "6fe8c7e1a3a94f0d8e1fa6f5d52d9c41",
        "_SYSTEMD_UNIT": "corosync.service",
        "SYSLOG_IDENTIFIER": "corosync",
        "PRIORITY": "6",
        "MESSAGE": f"[TOTEM ] Retransmit List: {micros % 65521:x} {micros % 32749:x}",
    }
    return json.dumps(fields) + "\n"
