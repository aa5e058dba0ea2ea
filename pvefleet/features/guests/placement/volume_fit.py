"""Does a guest's node have its volumes, and if not, which node does?

A storage that was not listed is no obstacle: Proxmox VE imports a pool or activates a volume group when a guest needs
it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import replace
from shlex import join

from pvefleet.core.advice import Fix, manual_step, native_step, pvefleet_step
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.storage.naming import copied_name
from pvefleet.core.storage.types import Backend, backend_of, is_local
from pvefleet.core.task_call import TaskCall
from pvefleet.features.guests.copy_advice import move_command, recovery_from_copy
from pvefleet.features.guests.needs import effective_options
from pvefleet.features.guests.placement.fit import Need, Obstacle
from pvefleet.features.guests.placement.storage_fit import node_storages
from pvefleet.features.guests.placement.storage_map import SAME_STORAGES, StorageMap
from pvefleet.features.guests.replicas.snapshot_disks import expected_snapshots
from pvefleet.features.guests.volume_snapshots import is_snapshot_listed
from pvefleet.features.guests.volume_users import search_command, snapshot_is_unreferenced, volume_is_stale_copy
from pvefleet.model.advice.deletion import Deletion
from pvefleet.model.cluster import Cluster
from pvefleet.model.copies.old_volumes import has_volume
from pvefleet.model.guests.guest import Guest, GuestState
from pvefleet.model.replicas.jobs import JobPlace
from pvefleet.model.replicas.target_only import pool_of, replicated_datasets
from pvefleet.model.replicas.volumes import dataset_of, first_volume, is_volume
from pvefleet.model.unread_sources import doubt_notes
from pvefleet.model.verdict import MET, Verdict, unmet

_DISK = re.compile(r"[^/:]+:(?:.*/)?(?:vm|base|subvol|basevol)-[0-9]+-(?!cloudinit)[^/]+")
_BASE = re.compile(r"([^:]+:base(?:vol)?-([0-9]+)-[^/]+)/")
_CLOUD_INIT_VOLUME = re.compile(r"[^/:]+:(?:vm-[0-9]+-cloudinit(?:\.\w+)?|[0-9]+/vm-[0-9]+-cloudinit\.\w+)")


def attached_disks(guest: Guest) -> dict[str, str]:
    """Return the volume ID of each disk that the next start needs, by option."""
    options = effective_options(guest.conf) if guest.conf else ()
    volumes = ((key, first_volume(value)) for key, value in options if is_volume(key) and not key.startswith("unused"))
    return {key: volume for key, volume in volumes if _DISK.fullmatch(volume)}


def volume_obstacles(cluster: Cluster, guest: Guest) -> Iterator[Obstacle]:
    """Yield why the guest's node cannot open its disks."""
    storages = node_storages(cluster, guest.node)
    if storages is None or guest.outside:
        return
    yield from filter(None, (misplaced_disks(cluster, guest),))
    for key, volume in attached_disks(guest).items():
        # Only a VM checks the content type of every storage when it starts.
        if obstacle := storages.obstacle(key, volume.partition(":")[0], "images" if guest.type == "qemu" else ""):
            yield obstacle
        elif has_volume(cluster, guest.node, volume) is False:
            yield _missing_volume(cluster, guest, key, volume)


def misplaced_disks(cluster: Cluster, guest: Guest) -> Obstacle | None:
    """Return an obstacle if the node of a stopped guest has none of its local disks, and another node has them all."""
    storages = cluster.storages.or_else({})
    if guest.state is not GuestState.STOPPED:
        return None
    disks = [
        volume
        for volume in attached_disks(guest).values()
        if (storage := storages.get(volume.partition(":")[0])) and is_local(storage)
    ]
    if not disks or any(has_volume(cluster, guest.node, volume) is not False for volume in disks):
        return None
    if not (holders := _nodes_with(cluster, disks)):
        return None
    why = f"the guest's configuration is on {guest.node}, but its disks ({listed(disks)}) are on {listed(holders)}"
    return Obstacle(why, Need.VOLUME, fix=tuple(step for node in holders for step in _return_to(cluster, guest, node)))


def leftover_snapshots(cluster: Cluster, guest: Guest, name: str, disks: Mapping[str, str]) -> Iterator[Obstacle]:
    """Yield the *disks* that still have the temporary snapshot *name* of a killed task."""
    storages, pool = cluster.storages.or_else({}), pool_of(cluster, guest.node)
    for key, volume in disks.items() if name not in expected_snapshots(guest) else ():
        storage, _, disk = volume.partition(":")
        backend = backend_of(storages[storage]) if storage in storages else None
        if backend is Backend.ZFS and pool:
            dataset = dataset_of(volume, storages)
            exists = any(snapshot.name == name for snapshot in pool.snapshots.get(dataset, ()))
            argv = ("zfs", "destroy", f"{dataset}@{name}")
        elif backend is Backend.LVM_THIN:
            exists = bool(has_volume(cluster, guest.node, f"{storage}:snap_{disk}_{name}"))
            argv = ("lvremove", "-y", f"{storages[storage].get('vgname')}/snap_{disk}_{name}")
        else:
            if is_snapshot_listed(cluster, guest.node, volume, name):
                text = "Show the command that removes the snapshot"
                show = pvefleet_step(text, TaskCall("snapshot.orphans --guests", guest.vmid))
                yield Obstacle(f"an interrupted task has left the snapshot {name} of {key}", fix=(show,))
            continue
        if exists:
            proof = snapshot_is_unreferenced(cluster, node=guest.node, volume=volume, name=name)
            deletion = Deletion(guest.node, join(argv), search_command(volume), proof)
            remove = deletion.step(f"Remove the snapshot on {guest.node}")
            yield Obstacle(f"an interrupted task has left the snapshot {argv[-1]} of {key}", fix=(remove,))


def cloud_init_images(cluster: Cluster, guest: Guest, node: str, storage_map: StorageMap) -> tuple[str, ...]:
    """Return the guest's cloud-init images that already exist on local storages of *node*. They block a migration.

    An image on ZFS is given as its dataset, and any other image as its volume ID.
    """
    storages, pool, found = cluster.storages.value, pool_of(cluster, node), []
    for key, value in guest.conf.options if guest.conf else ():
        if f"vm-{guest.vmid}-cloudinit" not in value or not is_volume(key):
            continue
        source, _, name = first_volume(value).partition(":")
        target = storages.get(storage_map.target_of(source, storages))
        if target is None or not is_local(target):
            continue
        image = f"{target.id}:{copied_name(name, guest.vmid, storages[source], target)}"
        if not is_image_volume_id(image):
            continue
        if backend_of(target) is Backend.ZFS:
            if pool and dataset_of(image, storages) in pool.datasets:
                found.append(dataset_of(image, storages))
        elif has_volume(cluster, node, image):
            found.append(image)
    return tuple(found)


def is_image_volume_id(image: str) -> bool:
    """Return whether *image* is the volume ID of a cloud-init image, and not a dataset or another volume."""
    return _CLOUD_INIT_VOLUME.fullmatch(image) is not None


def image_removal_argv(image: str) -> tuple[str, ...]:
    """Return the command that removes one of the :func:`cloud_init_images`."""
    return ("pvesm", "free", image) if is_image_volume_id(image) else ("zfs", "destroy", image)


def old_image_obstacles(cluster: Cluster, guest: Guest, node: str) -> Iterator[Obstacle]:
    """Yield an obstacle for each of the :func:`cloud_init_images` on *node*."""
    for image in cloud_init_images(cluster, guest, node, SAME_STORAGES):
        text = f"Remove the image, which every start creates again, on {node}"
        proof = volume_is_stale_copy(cluster, node=node, volume=image)
        remove = Deletion(node, join(image_removal_argv(image)), search_command(image), proof).step(text)
        yield Obstacle(f"the old cloud-init image {image} on {node} blocks the migration", fix=(remove,))


def volumes_are_absent(cluster: Cluster, *, node: str, volumes: Iterable[str]) -> Verdict:
    """Check that none of these local volumes exists on *node*."""
    for volume in volumes:
        exists = has_volume(cluster, node, volume)
        if exists is None:
            return unmet(f"storage {volume.partition(':')[0]} could not be listed on {node}")
        if exists:
            return unmet(f"volume {volume} exists on {node}")
    return MET


def missing_base_volumes(cluster: Cluster, place: JobPlace) -> Iterator[Obstacle]:
    """Yield the linked clones that a job cannot send: ``zfs recv`` needs their base volume on the target."""
    view, source, target = cluster.replication, pool_of(cluster, place.owner), pool_of(cluster, place.target)
    if not (source and target and view.storages.or_none and (conf := view.configs.get(place.guest))):
        return
    for volume, dataset in replicated_datasets(place.guest, conf, view.storages.value).items():
        if not (match := _BASE.match(volume)) or dataset in target.datasets or target.unavailable((dataset,)):
            continue
        base, template = dataset_of(match[1], view.storages.value), int(match[2])
        # A promoted clone has taken over the snapshot of its base.
        if base not in target.datasets and any(found.name == "__base__" for found in source.snapshots.get(base, ())):
            job = next((job.id for job in view.jobs if (job.guest, job.target) == (template, place.target)), "")
            call = TaskCall("replication.run", job) if job else TaskCall("replication.create", template, place.target)
            fix = (pvefleet_step(f"Replicate template {template} first, or make a full clone", call),)
            yield Obstacle(f"{volume} is a linked clone, and {place.target} lacks its base volume", fix=fix)


def unlisted_storage_findings(cluster: Cluster, guests: Iterable[Guest]) -> Iterator[Finding]:
    """Yield a finding for each local storage of these guests that could not be listed. The finding blocks no plan."""
    used = {(guest.node, volume.partition(":")[0]) for guest in guests for volume in attached_disks(guest).values()}
    for node in cluster.responding_nodes:
        if (seen := node.local_volumes).was_polled and any(name == node.name for name, _ in used):
            listings = (listing for name, listing in seen.or_else({}).items() if (node.name, name) in used)
            yield from doubt_notes(node, (seen, *listings))


def _members(cluster: Cluster) -> list[str]:
    return [node.name for node in cluster.nodes if node.name not in cluster.outside_hosts]


def _nodes_with(cluster: Cluster, volumes: list[str]) -> list[str]:
    return [node for node in _members(cluster) if all(has_volume(cluster, node, volume) for volume in volumes)]


def _missing_volume(cluster: Cluster, guest: Guest, key: str, volume: str) -> Obstacle:
    why, storage = f"{key} needs {volume}, which does not exist on {guest.node}", volume.partition(":")[0]
    backups = pvefleet_step("list the backups", TaskCall("guest.backups", guest.vmid), condition="If the disk is lost")
    if fix := recovery_from_copy(cluster, guest):
        return Obstacle(why, Need.VOLUME, fix=fix)
    if holders := _nodes_with(cluster, [volume]):
        copy = manual_step(f"Copy the volume to {guest.node} with pvesm export and pvesm import")
        show = native_step(f"Show it on {holders[0]}", f"pvesm list {storage} --vmid {guest.vmid}", node=holders[0])
        return Obstacle(f"{why}, but on {listed(holders)}", Need.VOLUME, fix=(copy, show))
    if unread := [node for node in _members(cluster) if has_volume(cluster, node, volume) is None]:
        check = pvefleet_step(f"Check {listed(unread)}", TaskCall("cluster.status"))
        return Obstacle(f"{why}; {listed(unread)} could not be searched", Need.VOLUME, fix=(check, backups))
    text = f"Check on {guest.node} that the storage is mounted and that the volume was not renamed"
    return Obstacle(why, Need.VOLUME, fix=(native_step(text, f"pvesm list {storage}", node=guest.node), backups))


def _return_to(cluster: Cluster, guest: Guest, node: str) -> Fix:
    """Return the steps that bring the configuration to the *node* that has the disks."""
    vmid, condition = guest.vmid, f"If the guest last ran on {node}"
    if cluster.replication.jobs_of(vmid):
        # A move of the file would reverse the job, which could then overwrite a newer replica.
        command = TaskCall("guest.switchover --guests", vmid, "--to", node)
        return (pvefleet_step(f"Recover the guest from its replica on {node}", command),)
    text = f"move its configuration back, on {node}"
    move = native_step(text, move_command(cluster, guest, node), node=node, condition=condition)
    start = pvefleet_step("Then start the guest", TaskCall("guest.start", vmid))
    if not guest.ha_managed.is_yes:
        return move, start
    text = "remove the HA resource, because HA cannot recover a guest without shared or replicated disks"
    remove = pvefleet_step(text, TaskCall("ha.remove", vmid), condition=condition)
    return remove, replace(move, text=f"Then {move.text}", condition=""), start
