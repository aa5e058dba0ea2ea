"""References to a node in the files of /etc/pve, and the native commands that remove them."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping

from pvefleet.core.program import PROGRAM
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.observation import Seen
from pvefleet.facts.pve.mentions import MENTIONS, Mention
from pvefleet.model.ha.state import HaModel

REPLICATION_CFG = "replication.cfg"


def find_node_references(facts: ClusterFacts, pve_name: str, read_from: Collection[str]) -> tuple[Mention, ...]:
    """Return the lines in /etc/pve that refer to the node *pve_name*, except in the node's own directory.

    The lines come from the first node in *read_from* that was read. Requires the MENTIONS section.
    """
    copies = (node[MENTIONS].references for node in facts.responding_nodes if node.name in read_from)
    mentions = Seen.first_read("the references to nodes", copies).or_none
    own = f"nodes/{pve_name}/"
    lines = mentions.lines if mentions else ()
    return tuple(line for line in lines if line.names_node(pve_name) and not line.file.startswith(own))


def is_ssh_key_of(line: Mention, pve_name: str) -> bool:
    """Return whether *line* is the node's root SSH key or its host key. Both are removed with the node."""
    if line.file == "priv/known_hosts":
        return pve_name in line.text.split(",")
    return line.file == "priv/authorized_keys" and line.text == f"root@{pve_name}"


def has_ceph_monitor(lines: Collection[Mention], pve_name: str) -> bool:
    """Return whether *lines*, which refer to the node, include a monitor section in ceph.conf."""
    return any(line.file == "ceph.conf" and line.section == f"[mon.{pve_name}]" for line in lines)


def jobs_replicating_to(lines: Collection[Mention], pve_name: str) -> tuple[str, ...]:
    """Return the IDs of the replication jobs in *lines* whose target is the node."""
    return tuple(
        _section_id(line) for line in lines if line.file == REPLICATION_CFG and line.text == f"target {pve_name}"
    )


def removal_advice(line: Mention, pve_name: str, remaining_node: str, ha: HaModel, *, dead: bool) -> str:
    """Return the location of *line* and the command that removes the node from it, or the line if there is none.

    Args:
        remaining_node: a node that remains in the cluster.
        dead: whether the node is down, so that nothing can be cleaned up on it.
    """
    key, _, value = line.text.partition(" ")
    build_command = _REMOVAL_COMMANDS.get((line.file, key))
    command = (
        build_command(_section_id(line), _without_node(value, pve_name), remaining_node) if build_command else line.text
    )
    if (line.file, key) == ("ha/rules.cfg", "nodes") and _without_node(value, pve_name):
        command = " ".join((command, *ha.resources_option(_section_id(line))))
    forget = " --forget" if dead and build_command and line.file == REPLICATION_CFG else ""
    return f"/etc/pve/{line.file}, {line.section or 'top level'}: {command}{forget}"


def _section_id(line: Mention) -> str:
    """Return the ID of the line's section: ``backup`` for ``nfs: backup``."""
    return line.section.partition(":")[2].strip()


def _without_node(value: str, pve_name: str) -> str:
    """Remove the node from a list such as ``pve01:2,pve02``."""
    return ",".join(entry for entry in value.split(",") if entry.partition(":")[0].strip() != pve_name)


def _set_or_remove(set_: str, remove: str) -> Callable[[str, str, str], str]:
    """Return a builder for the command that updates a node list.

    An empty list would mean all nodes, so the command then removes the whole section.
    """
    return lambda name, rest, _other: f"{set_} {name} --nodes {rest}" if rest else f"{remove} {name}"


_REMOVAL_COMMANDS: Mapping[tuple[str, str], Callable[[str, str, str], str]] = {
    ("storage.cfg", "nodes"): lambda name, rest, _other: (
        f"pvesm set {name} --nodes {rest}"
        if rest
        else f"remove the storage unless a guest still refers to it: grep -rF --include='*.conf' {name}: /etc/pve/nodes"
    ),
    ("ha/rules.cfg", "nodes"): _set_or_remove("ha-manager rules set node-affinity", "ha-manager rules remove"),
    ("ha/groups.cfg", "nodes"): _set_or_remove("ha-manager groupset", "ha-manager groupremove"),
    ("jobs.cfg", "node"): lambda name, _rest, other: f"pvesh set /cluster/backup/{name} --node {other}",
    (REPLICATION_CFG, "target"): lambda name, _rest, _other: TaskCall("replication.delete", name),
    (REPLICATION_CFG, "source"): lambda name, _rest, _other: (
        f"the job continues from the next node that runs guest {name.partition('-')[0]}; to delete the job: "
        f"{PROGRAM} replication.delete {name}"
    ),
    ("sdn/zones.cfg", "nodes"): lambda name, rest, _other: (
        f"pvesh set /cluster/sdn/zones/{name} --nodes {rest}" if rest else f"pvesh delete /cluster/sdn/zones/{name}"
    ),
    ("sdn/controllers.cfg", "node"): lambda name, _rest, _other: f"pvesh delete /cluster/sdn/controllers/{name}",
}
"""Command builders by file and key. Each takes the section ID, the list without the node, and a remaining node."""
