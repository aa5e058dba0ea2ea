"""What names a node in /etc/pve, and the native command that changes it."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.mentions import Mention

JOBS = "replication.cfg"


def mentions(facts: ClusterFacts, pve_name: str, by: Collection[str]) -> tuple[Mention, ...]:
    """Return every line that names a node, by the copy of the first of *by* that was read; none of its own files.

    Takes facts with MENTIONS.
    """
    copies = [
        node.mentions.value
        for node in facts.responding_nodes
        if node.name in by and node.mentions and node.mentions.value
    ]
    own = f"nodes/{pve_name}/"
    lines = copies[0].lines if copies else ()
    return tuple(line for line in lines if line.names(pve_name) and not line.file.startswith(own))


def is_key(line: Mention, pve_name: str) -> bool:
    """Is this the key of the node's root, or its host key? They go with the node."""
    if line.file == "priv/known_hosts":
        return pve_name in line.text.split(",")
    return line.file == "priv/authorized_keys" and line.text == f"root@{pve_name}"


def has_monitor(lines: Collection[Mention], pve_name: str) -> bool:
    """Does Ceph's configuration have a monitor on the node, by the lines that name it?"""
    return any(line.file == "ceph.conf" and line.section == f"[mon.{pve_name}]" for line in lines)


def replication_targets(lines: Collection[Mention], pve_name: str) -> tuple[str, ...]:
    """Return the replication jobs that send to a node, of the lines that name it."""
    return tuple(_id(line) for line in lines if line.file == JOBS and line.text == f"target {pve_name}")


def advice(line: Mention, pve_name: str, other: str, *, dead: bool) -> str:
    """Return where a line stands and the command that takes the node out of it; the line where there is no command.

    Args:
        other: a node that stays.
        dead: is the node down, so that nothing can be cleaned up there?
    """
    key, _, value = line.text.partition(" ")
    change = _CHANGES.get((line.file, key))
    said = change(_id(line), _without(value, pve_name), other) if change else line.text
    force = " --force 1" if dead and change and line.file == JOBS else ""
    return f"/etc/pve/{line.file}, {line.section or 'top level'}: {said}{force}"


def _id(line: Mention) -> str:
    """Return the name of a section: ``nfs: backup`` is called ``backup``."""
    return line.section.partition(":")[2].strip()


def _without(value: str, pve_name: str) -> str:
    """Return a list such as ``pve01:2,pve02`` without a node."""
    return ",".join(one for one in value.split(",") if one.partition(":")[0].strip() != pve_name)


def _set_or_remove(set_: str, remove: str) -> Callable[[str, str, str], str]:
    """Return what changes a list of nodes. An empty one would mean every node: then the whole thing goes."""
    return lambda name, rest, _other: f"{set_} {name} --nodes {rest}" if rest else f"{remove} {name}"


_CHANGES: Mapping[tuple[str, str], Callable[[str, str, str], str]] = {
    ("storage.cfg", "nodes"): _set_or_remove("pvesm set", "pvesm remove"),
    ("ha/rules.cfg", "nodes"): _set_or_remove("ha-manager rules set node-affinity", "ha-manager rules remove"),
    ("ha/groups.cfg", "nodes"): _set_or_remove("ha-manager groupset", "ha-manager groupremove"),
    ("jobs.cfg", "node"): lambda name, _rest, other: f"pvesh set /cluster/backup/{name} --node {other}",
    (JOBS, "target"): lambda name, _rest, _other: f"pvesr delete {name}",
    (JOBS, "source"): lambda name, _rest, _other: (
        f"the job continues from the next node that runs guest {name.partition('-')[0]}; to delete the job: "
        f"pvesr delete {name}"
    ),
    ("sdn/zones.cfg", "nodes"): lambda name, rest, _other: (
        f"pvesh set /cluster/sdn/zones/{name} --nodes {rest}" if rest else f"pvesh delete /cluster/sdn/zones/{name}"
    ),
    ("sdn/controllers.cfg", "node"): lambda name, _rest, _other: f"pvesh delete /cluster/sdn/controllers/{name}",
}
"""File and key to the command, from the section's name, the list without the node, and a node that stays."""
