"""Advice for the guests of a separated node, of which both the node and the cluster have a configuration.

One side must give up its copies. The advice removes only files, because ``qm destroy`` would also delete the disks.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from shlex import quote

from parsers.guest_conf import GuestConf
from pvefleet.core.advice import NextStep, manual_step, native_step, pvefleet_step, remark
from pvefleet.core.findings.joining import DO_NOT_DESTROY
from pvefleet.core.formatting import listed
from pvefleet.core.task_call import TaskCall
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.outside import same_guest
from pvefleet.model.node import ClusterNode


def guest_confs(node: ClusterNode) -> dict[tuple[int, str], GuestConf | None]:
    """Return the guest configurations on *node* by VMID and type, with None for one that could not be parsed."""
    return {(file.vmid, file.type): file.conf for file in node.config_files.or_else(())}


def rejoin_steps(cluster: Cluster, node: ClusterNode) -> Iterator[NextStep]:
    """Yield how to clear the guest configurations from *node*, because ``pvecm add`` refuses a node that has any."""
    guests = node.known_guests.or_else(())
    assigned, own_confs = cluster.reported_on(node.name).items(), guest_confs(node)
    members = (member for member in cluster.responding_nodes if member.name not in cluster.outside_hosts)
    cluster_confs = {key: conf for member in members for key, conf in guest_confs(member).items()}
    unassigned, to_compare = [], []
    for key in sorted((guest.vmid, guest.type) for guest in guests if guest.node == node.pve_name):
        own, clusters = own_confs.get(key), cluster_confs.get(key)
        if key not in assigned or (own and clusters and not same_guest(own, clusters)):
            unassigned.append(key[0])
        elif own is None or own != clusters:
            to_compare.append(key[0])
    yield DO_NOT_DESTROY
    if unassigned:
        yield manual_step(
            f"Shut down and back up these guests on {node.name}, because the cluster does not have them on that node: "
            f"{', '.join(map(str, unassigned))}. After the join, restore those that you need under unused VMIDs"
        )
    if to_compare:
        yield remark(
            f"The cluster's configuration of these guests differs or could not be compared: {listed(to_compare)}. "
            "After the join, repeat any change that was made since the separation"
        )
    yield native_step(
        f"Move the guest configurations to /root on {node.name}. This stops no guest and deletes no disk",
        # The first test protects the cluster's files if the command is pasted on a member.
        f"test ! -e /etc/pve/corosync.conf && {_save_command('/etc/pve/nodes')} && "
        "rm -f /etc/pve/nodes/*/qemu-server/*.conf /etc/pve/nodes/*/lxc/*.conf",
        node=node.name,
    )
    yield pvefleet_step("Then repeat the pre-checks", TaskCall("-H {subject} cluster.preflight"))


def shutdown_steps(node: ClusterNode) -> Iterator[NextStep]:
    """Yield how to shut down the guests of a separated *node*, which ``guest.shutdown`` skips."""
    running = node.guest_processes.or_none
    if running and (running.vms or running.containers):
        commands = [f"qm shutdown {vmid}" for vmid in sorted(running.vms)]
        commands += [f"pct shutdown {vmid}" for vmid in sorted(running.containers)]
        yield native_step(f"Shut down the guests on {node.name}", "; ".join(commands), node=node.name)
        yield pvefleet_step("Then repeat the reset", TaskCall("-H {subject} cluster.reset"))


def release_steps(node: str, pve_name: str, member: str, vmids: Collection[int]) -> Iterator[NextStep]:
    """Yield how the cluster gives up the guests *vmids*, which have left it with *node*."""
    directory = quote(f"/etc/pve/nodes/{pve_name}")
    yield remark(
        f"The cluster still has configurations for the guests of {node}: {listed(sorted(vmids))}. Do not start or "
        "destroy these guests in the cluster, and do not reuse their VMIDs while they have disks on shared storage"
    )
    yield native_step(
        f"move these configurations to /root on {member}",
        # The first test protects the node's own files if the command is pasted there.
        f"test -e /etc/pve/corosync.conf && {_save_command(directory)} && rm -r {directory}",
        node=member,
        condition=f"If {node} stays standalone",
    )
    yield manual_step(
        f"Start these guests on {node} with qm start or pct start. Its shared storages are disabled: enable one only "
        "to move their disks off it"
    )
    yield manual_step(f"Remove {node} from hosts.toml")
    yield pvefleet_step("Then check for leftover replication jobs and HA resources", TaskCall("cluster.check"))


def _save_command(directory: str) -> str:
    return f'cp -r {directory} "$(mktemp -d /root/guest-configs.XXXXXX)"'
