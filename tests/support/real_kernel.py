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


def set_thin_pool(world: World, transcript: str, node: str = "pve01") -> None:
    """Give *node* the thin pool of *transcript*. dmsetup omits the name if it is asked for a single device."""
    status = output_of(transcript, "dmsetup status")
    world[node].overrides["dm-status"] = (0, status if ": " in status else f"pve-data-tpool: {status}", "")


def default_installation(transcript: str = "lvm-thin-healthy") -> World:
    """Return a cluster in which pve01 has VM 100, and CT 101 with the snapshot ``one``, on ``local-lvm``."""
    world = World(3)
    world.override("replication-storages", (0, _STORAGES, ""))
    world.vm(100, "pve01", "virtio0: local-lvm:vm-100-disk-0,size=1G\n")
    world.ct(101, "pve01", output_of("lvm-thin-healthy", "cat /etc/pve/lxc/101.conf"), status="running")
    set_thin_pool(world, transcript)
    return world


def journal_of(transcript: str, command: str) -> list[tuple[float, str, str]]:
    """Return the time, program and message of each line that *command* printed in the format ``short-unix``."""
    rows = (line.split(" ", 3) for line in output_of(transcript, command).splitlines())
    return [(float(time), program.removesuffix(":"), message) for time, _, program, message in rows]


def fail_database(world: World, node: str = "pve01", *, pid: int = 1052) -> None:
    """Let *node* report the journal of a full root disk, in which pmxcfs has the PID 1052. Now it has *pid*."""
    journal = output_of("root-disk-full", "journalctl -q -b -1")
    world[node].overrides["pmxcfs-error"] = (0, f"pid {pid}\n{journal}", "")
