"""In-memory clusters that provide their own storage or QDevice."""

from __future__ import annotations

import re

from tests.support.in_memory.world import World

NAS_ADDRESS = "192.0.2.9"
PVE02_ADDRESS = "10.77.0.2"


def serve_nas_from_pve02(world: World) -> World:
    world.storage_cfg = world.storage_cfg.replace(f"server {NAS_ADDRESS}", f"server {PVE02_ADDRESS}")
    return world


def add_server_vm(world: World, address: str = NAS_ADDRESS, *, node: str = "pve03", more: str = "") -> World:
    """Add the running VM 150, which has a local disk and the static *address*."""
    conf = f"memory: 512\nscsi0: local:150/vm-150-disk-0.raw,size=4G\nipconfig0: ip={address}/24,gw=192.0.2.1\n{more}"
    world.vm(150, node, conf, status="running")
    return world


def replicate_nas_with_drbd(world: World) -> World:
    section = "drbd: nas\n\tresourcegroup pve\n\tcontent images,rootdir\n"
    world.storage_cfg = re.sub(r"nfs: nas\n(\t.*\n)*", section, world.storage_cfg)
    return world
