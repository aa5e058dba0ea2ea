"""Transcripts from a default installation of Proxmox VE 9.2 on Linux 6.12, and a cluster that replays them."""

from __future__ import annotations

from pathlib import Path

from tests.support.in_memory.world import World

_TRANSCRIPTS = Path(__file__).parents[1] / "fixtures/linux-6.12/transcripts"
_STORAGES = "dir: local\n\tpath /var/lib/vz\n\nlvmthin: local-lvm\n\tthinpool data\n\tvgname pve\n"


def output_of(transcript: str, command: str) -> str:
    """Return the output of the first command in *transcript* that begins with *command*."""
    parts = f"\n{(_TRANSCRIPTS / f'{transcript}.txt').read_text()}".split("\n# ")
    return next(part for part in parts if part.startswith(command)).partition("\n")[2].removesuffix("\n") + "\n"


def set_thin_pool(world: World, transcript: str) -> None:
    """Give pve01 the thin pool of *transcript*. dmsetup omits the name if it is asked for a single device."""
    status = output_of(transcript, "dmsetup status")
    world["pve01"].overrides["dm-status"] = (0, status if ": " in status else f"pve-data-tpool: {status}", "")


def default_installation(transcript: str = "lvm-thin-healthy") -> World:
    """Return a cluster in which pve01 has VM 100, and CT 101 with the snapshot ``one``, on ``local-lvm``."""
    world = World(3)
    world.override("replication-storages", (0, _STORAGES, ""))
    world.vm(100, "pve01", "virtio0: local-lvm:vm-100-disk-0,size=1G\n")
    world.ct(101, "pve01", output_of("lvm-thin-healthy", "cat /etc/pve/lxc/101.conf"), status="running")
    set_thin_pool(world, transcript)
    return world
