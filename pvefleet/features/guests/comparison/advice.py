"""The advice that leads a guest to its newest data. It prints a change only if the evidence allows no other reading."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from pvefleet.core.advice import Fix, NextStep, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.backup.backups import RestorePoint
from pvefleet.features.guests.comparison import disks
from pvefleet.features.guests.comparison.model import Comparison, Difference, GuestVolume
from pvefleet.features.guests.comparison.staleness import awaits_verification, is_from_rebuild, newer_backup
from pvefleet.features.guests.comparison.volumes import list_volumes, volume_key
from pvefleet.features.guests.sources.archive_configs import ArchiveConfig
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import CONFIG_DIRECTORIES, PROGRAMS, Guest

NOT_DESTROYED = "Unless destroyed on purpose after the configuration backup"
"""The condition of a restore after a rebuild. A destroyed guest looks like a guest that has lost its disks."""
_ON_OTHER_NODE = (Difference.DISK_ON_OTHER_NODE, Difference.NEWER_DISK)


def fix_for(cluster: Cluster, comparison: Comparison, vmid: int) -> Fix:
    """Return the way to the newest data of a VMID whose volumes or backups are unexplained."""
    guest, point = cluster.guests_by_vmid.get(vmid), newer_backup(cluster, vmid)
    found = [discrepancy for discrepancy in comparison.of(vmid) if discrepancy.volume]
    if guest and (node := _node_that_ran_last(cluster, comparison, guest)):
        if guest.ha_managed.is_yes and not awaits_verification(cluster, vmid):
            # HA has moved the configuration, and must not find it on another node.
            return (pvefleet_step("List the recovery options", TaskCall("ha.recover", vmid, "--plan")),)
        return move_config(cluster, guest, node)
    if found[0].kind is Difference.ONLY_BACKUPS:
        return (pvefleet_step("restore the guest", TaskCall("guest.restore", vmid), condition=NOT_DESTROYED),)
    if comparison.archives is None and (guest is None or is_from_rebuild(cluster, vmid)):
        text = "Compare the volumes with the configuration in the newest backup"
        return (pvefleet_step(text, TaskCall("node.restore", guest.node if guest else found[0].node)),)
    seen = (comparison.archives or {}).get(point.volid) if point else None
    fix: Fix = ()
    if point and seen and seen.or_none:
        if guest:
            fix = _attach_disks(cluster, comparison, guest, point, seen.value)
        else:
            fix = _create_config(cluster, comparison.volumes.get(vmid, ()), point, seen.value)
    return fix or _decide_manually(comparison, vmid, guest, point)


def _node_that_ran_last(cluster: Cluster, comparison: Comparison, guest: Guest) -> str:
    """Return the only other node with data of the guest, if the guest's own node has no local data of its own."""
    found = comparison.of(guest.vmid)
    nodes = {discrepancy.node for discrepancy in found if discrepancy.volume and discrepancy.kind in _ON_OTHER_NODE}
    local = [volume for volume in comparison.volumes.get(guest.vmid, ()) if not volume.is_shared]
    own = [volume for volume in local if volume.node == guest.node]
    is_running_elsewhere = not nodes.issuperset(cluster.nodes_with_process.get(guest.vmid, ()))
    if len(nodes) != 1 or is_running_elsewhere or not all(volume.is_unchanged_replica for volume in own):
        return ""
    # The move must not leave a disk behind that only the guest's node has.
    there = {volume.key for volume in local if volume.node in nodes}
    has_left = bool(own or disks.missing_disks(cluster, guest, comparison.volumes[guest.vmid]))
    return nodes.pop() if has_left and there.issuperset(volume.key for volume in own) else ""


def move_config(cluster: Cluster, guest: Guest, node: str) -> Fix:
    """Return the fix for a guest whose configuration is on another node than *node*, on which it last ran."""
    owner = cluster.find_node(guest.node)
    directory = CONFIG_DIRECTORIES[guest.type]
    file = f"/etc/pve/nodes/{owner.pve_name if owner else guest.node}/{directory}/{guest.vmid}.conf"
    command = shlex.join(("mv", "-n", file, f"/etc/pve/local/{directory}/"))
    return (
        remark(f"The guest last ran on {node}"),
        native_step(f"Move its configuration on {node}", command, node=node),
        _continue_on(cluster, guest.vmid, node),
    )


def _continue_on(cluster: Cluster, vmid: int, node: str) -> NextStep:
    if awaits_verification(cluster, vmid):
        return pvefleet_step("Then verify and release the guest", TaskCall("node.restore", node))
    return pvefleet_step("Then start the guest", TaskCall("guest.start", vmid))


def _attach_disks(
    cluster: Cluster, comparison: Comparison, guest: Guest, point: RestorePoint, archive: ArchiveConfig
) -> Fix:
    """Return the fix that gives the guest the disks of its newer backup, if that explains every volume."""
    if guest.conf is None or disks.is_other_guest(guest, archive):
        return ()
    storages, volumes = cluster.storages.or_else({}), comparison.volumes.get(guest.vmid, ())
    unexplained = {(found.node, found.volume) for found in comparison.of(guest.vmid)}
    surplus = [volume for volume in volumes if (volume.node, volume.volid) in unexplained]
    changed = disks.changed_disks(cluster, guest.conf, archive)
    if undefined := sorted({disk.storage for disk in changed} - storages.keys()):
        text = f"Add storage {listed(undefined)} to the cluster; the configuration backup is older than that storage"
        return (manual_step(text), _continue_on(cluster, guest.vmid, guest.node))
    if not surplus:
        existing, complete = {volume.key for volume in volumes}, list_volumes(cluster).complete
        is_searched = all((guest.node, disk.storage) in complete for disk in changed)
        if is_searched and existing.isdisjoint(
            volume_key(disk.volume, storages) for disk in disks.volume_disks(archive)
        ):
            text = "The current disks are lost, so restore the guest"
            return (pvefleet_step(text, TaskCall("guest.restore", guest.vmid)),)
        return ()
    wanted = {volume_key(disk.volume, storages) for disk in changed}
    if wanted != {volume.key for volume in surplus} or not all(volume.is_visible_on(guest.node) for volume in surplus):
        return ()
    options = (word for disk in changed for word in (f"--{disk.key}", archive.conf.get(disk.key) or disk.volume))
    command = shlex.join((PROGRAMS[guest.type], "set", str(guest.vmid), *options))
    if any(disk.key == "rootfs" for disk in changed):
        # pct keeps a replaced mount point as an unused disk, but forgets a replaced root disk.
        command += f" && pct rescan --vmid {guest.vmid}"
    shutdown = pvefleet_step("Shut down the guest", TaskCall("guest.shutdown", guest.vmid))
    return (
        *([shutdown] if guest.vmid in cluster.nodes_with_process else []),
        native_step(f"Attach the disks as in the newer backup, on {guest.node}", command, node=guest.node),
        _continue_on(cluster, guest.vmid, guest.node),
        _show_config("To compare the other settings", point),
    )


def _create_config(
    cluster: Cluster, volumes: Sequence[GuestVolume], point: RestorePoint, archive: ArchiveConfig
) -> Fix:
    """Return the fix that takes the configuration from the backup, if it has exactly the volumes that exist."""
    local = [volume for volume in volumes if not volume.is_shared]
    nodes = {volume.node for volume in local if not volume.is_unchanged_replica}
    newest = max(local, key=lambda volume: volume.replicated_at, default=None)
    node = min(nodes, default=newest.node if newest else point.nodes[0])
    wanted = {volume_key(disk.volume, cluster.storages.or_else({})) for disk in disks.volume_disks(archive)}
    if len(nodes) > 1 or wanted != {volume.key for volume in volumes if volume.is_visible_on(node)}:
        return ()
    file = shlex.quote(
        f"/etc/pve/nodes/{cluster.node(node).pve_name}/{CONFIG_DIRECTORIES[archive.type]}/{point.vmid}.conf"
    )
    extract = shlex.join(("pvesm", "extractconfig", point.volid))
    # The first extraction keeps a failure from leaving an empty file. pmxcfs refuses a second file for a VMID.
    command = f"test ! -e {file} && {extract} >/dev/null && {extract} | grep -v '^#qmdump#' >{file}"
    reader = node if node in point.nodes else point.nodes[0]
    return (
        remark("The volumes are newer than the backup"),
        native_step(f"Take only the configuration from the backup, on {reader}", command, node=reader),
        _continue_on(cluster, point.vmid, node),
    )


def _decide_manually(comparison: Comparison, vmid: int, guest: Guest | None, point: RestorePoint | None) -> Fix:
    found = [discrepancy for discrepancy in comparison.of(vmid) if discrepancy.volume]
    volumes = [discrepancy for discrepancy in found if discrepancy.kind is not Difference.NEWER_CONFIG]
    if guest is None:
        action = (
            f"Create guest {vmid} without disks on {volumes[0].node}, and attach "
            f"{listed(sorted({volume.volume for volume in volumes}))} with qm set or pct set"
        )
    elif not volumes:
        action = (
            f"Correct the configuration of guest {vmid} from its newer backup. If only that backup has a disk, restore "
            "it under another VMID with guest.restore --as, and move the disk"
        )
    else:
        action = (
            f"Find out which disks of guest {vmid} are current. Attach them with {PROGRAMS[guest.type]} set, in place "
            "of any disk that they were moved from"
        )
        if any(volume.kind in _ON_OTHER_NODE for volume in volumes):
            action += ". If they are on another node, first move the configuration to its directory in /etc/pve/nodes"
    if point:
        return (manual_step(action), _show_config("To see the disks at the time of the newest backup", point))
    storage, node = volumes[0].volume.partition(":")[0], volumes[0].node
    listing = shlex.join(("pvesm", "list", storage, "--vmid", str(vmid)))
    return (manual_step(action), native_step(f"List the volumes on {node}", listing, node=node))


def _show_config(goal: str, point: RestorePoint) -> NextStep:
    command = shlex.join(("pvesm", "extractconfig", point.volid))
    return native_step(f"show its configuration on {point.nodes[0]}", command, node=point.nodes[0], condition=goal)
