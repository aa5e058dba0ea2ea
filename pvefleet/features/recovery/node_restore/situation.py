"""What the facts and the backup say about a node that is to be restored, and about the rest of its cluster."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from functools import cached_property
from typing import Any

from parsers import corosync_conf
from parsers.corosync_conf import CorosyncConf
from parsers.errors import ParseError
from pvefleet.core.advice import pvefleet_step, suggest
from pvefleet.core.errors import Refused, UsageError
from pvefleet.core.node_name import node_name
from pvefleet.core.task_call import TaskCall
from pvefleet.facts.observation import ProblemKind, Seen, observations_at
from pvefleet.features.guests.comparison.compare import compare_with_config
from pvefleet.features.guests.comparison.model import Archives, Comparison
from pvefleet.features.recovery.backup.contents import Backup, BackupFile, HostFiles
from pvefleet.features.recovery.node_restore.cluster_files import guest_configs
from pvefleet.features.recovery.node_restore.network import NetworkPlan, network_files, plan_network
from pvefleet.features.recovery.sources.node_restore import HELD_VOLUMES, RESTORE_STATE, RestoreState
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import in_no_cluster, own_conf
from pvefleet.model.network.addresses import parse_address
from pvefleet.model.node import ClusterNode


class Mode(StrEnum):
    """Where the node gets its /etc/pve from."""

    JOIN = "join"
    """From the members that are running."""
    REBUILD = "rebuild"
    """From the backup, because the node is standalone or no member is left."""
    HOST_ONLY = "host-only"
    """It keeps its own, because it was removed from the cluster."""
    FINISH = "finish"
    """It has it already. Only the services and the held guests may be left."""


@dataclass(frozen=True, slots=True)
class Inputs:
    """What the command has read for the plan. It contains secrets, so it is never journaled.

    Attributes:
        corosync_files: corosync.conf, the authkey and the QDevice certificates of a running member.
        signs_of_life: what has responded at the addresses of the old node or of an unreachable node, by node.
        powered_off: the nodes whose BMC has confirmed that they are off.
        needs_bmc: the cluster's policy does not accept the operator's statement that a node is off.
        archives: the configurations inside the guest backups that are newer than /etc/pve.
    """

    backup: Backup | None = None
    corosync_files: Mapping[str, BackupFile] = field(default_factory=dict, repr=False)
    signs_of_life: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    powered_off: frozenset[str] = frozenset()
    needs_bmc: bool = False
    archives: Archives = field(default_factory=dict, repr=False)


def state_of(node: ClusterNode) -> RestoreState | None:
    """Return the progress of a restore on *node*, or None if it is unknown."""
    return node[RESTORE_STATE].or_none


def is_empty_and_alone(node: ClusterNode) -> bool:
    """Check that *node* is known to be in no cluster and to have no guests."""
    owned = node.known_guests.or_none
    return node.responded and in_no_cluster(node) and owned is not None and not owned


def awaits_quorum(node: ClusterNode) -> bool:
    """Check that *node* was restored, but that its guest services are still inhibited."""
    state = state_of(node)
    return state is not None and bool({"joining", "joined"} & state.stages) and "finished" not in state.stages


def ip_addresses(addresses: Iterable[str]) -> tuple[str, ...]:
    """Return the IP addresses among *addresses* in their canonical form, without duplicates and loopback addresses."""
    found = filter(None, map(parse_address, addresses))
    return tuple(dict.fromkeys(str(address) for address in found if not address.is_loopback))


def addresses_on(node: ClusterNode) -> tuple[str, ...]:
    """Return the IP addresses that *node* has now."""
    return ip_addresses(address.address for interface in node.interfaces.value for address in interface.addresses)


class Situation:
    """The answers that the pre-checks and the premise share. Raises Refused if the node could not be read."""

    def __init__(
        self, cluster: Cluster, name: str, inputs: Inputs, *, nics: Mapping[str, str], keep_network: bool
    ) -> None:
        self.facts, self.inputs, self.backup = cluster, inputs, inputs.backup
        self.node = cluster.node(name)
        self._nics, self._keep_network = nics, keep_network
        if self.node.error is not None:
            raise Refused(
                f"cannot restore {name}: {self.node.error.message}",
                hint=pvefleet_step(
                    "if the new installation has another address, add it to the node's alternatives in "
                    "hosts.toml. To trust its new host key",
                    TaskCall("cluster.trust", name, "--reinstalled"),
                ),
            )
        state = state_of(self.node)
        if state is None or not self.node.interfaces.is_read:
            raise Refused(
                f"cannot restore {name}: its state could not be read", hint=suggest(TaskCall("cluster.check"))
            )
        self.state = state
        self.host: HostFiles | None = self.backup.hosts.get(self.node.pve_name) if self.backup else None

    def unread_sources(self) -> Iterator[str]:
        """Yield what the plan depends on, but could not be read."""
        node = self.node
        for member in (node, *filter(is_running_member, self.members)):
            needed = (member[RESTORE_STATE], *((member.held_guests,) if member is self.source else ()))
            yield from (f"{seen.source} could not be read on {member.name}" for seen in needed if seen.problem)
        if self.mode is Mode.JOIN and self.source and not self.source.fingerprint.authkey:
            yield f"the corosync authkey could not be read on {self.source.name}"
        if self.mode is not Mode.FINISH or not node.held_guests.or_none:
            return
        configs = (node.config_files, node.replication_jobs, node.defined_storages)
        sources: list[Seen[Any]] = [node[HELD_VOLUMES], *configs, *observations_at(node, ("zfs",))]
        late = (seen for seen in sources if seen.kind is ProblemKind.TIMED_OUT)
        yield from (f"{seen.source} timed out on {node.name}" for seen in late)

    @cached_property
    def is_fresh(self) -> bool:
        """Whether the host's /etc/pve may be replaced: it is new and empty, or a restore was interrupted."""
        stages = self.state.stages
        if "joining" in stages:
            # The operator may have completed the restore by hand since.
            owned = self.node.known_guests.or_none
            return owned is None or not owned or bool(self.state.origin)
        own_ca = self.node.fingerprint.authorities[:1]
        is_old_node = self.backup is not None and set(own_ca) & set(self.backup.fingerprint.authorities)
        return is_empty_and_alone(self.node) and bool(own_ca) and "standalone" not in stages and not is_old_node

    @cached_property
    def members(self) -> tuple[ClusterNode, ...]:
        """The other responding nodes that have this cluster's configuration, the most authoritative first."""
        found = [
            (node, file.conf)
            for node in self.facts.responding_nodes
            if node is not self.node and (file := own_conf(node)) and file.conf.cluster_name == self.facts.cluster
        ]
        found.sort(
            key=lambda pair: (
                not pair[0].is_known_quorate,
                not is_running_member(pair[0]),
                -(pair[1].config_version or 0),
            )
        )
        return tuple(node for node, _ in found)

    @cached_property
    def backup_conf(self) -> CorosyncConf | None:
        """The corosync.conf in the backup; None for a standalone node."""
        data = self.backup.pve_files.get("corosync.conf") if self.backup else None
        try:
            return None if data is None else corosync_conf.read(data.decode("utf-8", "replace"))
        except ParseError as error:
            raise UsageError(f"corosync.conf in the backup cannot be parsed: {error.reason}") from error

    @cached_property
    def mode(self) -> Mode:
        """Where the node gets its /etc/pve from."""
        if not self.is_fresh:
            return Mode.FINISH
        live = own_conf(self.members[0]) if self.members else None
        if live and any(entry.name == self.node.pve_name for entry in live.conf.nodes):
            return Mode.JOIN
        return Mode.HOST_ONLY if live and self.backup_conf else Mode.REBUILD

    @cached_property
    def source(self) -> ClusterNode | None:
        """The running node whose /etc/pve the restored node has or will have; None if that comes from the backup."""
        return None if self.mode is Mode.REBUILD else self.node if self.mode is Mode.FINISH else self.members[0]

    @cached_property
    def conf(self) -> CorosyncConf | None:
        """The corosync.conf that applies: the running cluster's, or else the backup's."""
        if self.source is None:
            return self.backup_conf
        file = own_conf(self.source)
        return file.conf if file else None

    def link_addresses(self, pve_name: str) -> tuple[str, ...]:
        """Return the corosync addresses of a node, omitting host names."""
        entries = (entry for entry in (self.conf.nodes if self.conf else ()) if entry.name == pve_name)
        return ip_addresses(address for entry in entries for _, address in entry.addresses)

    @cached_property
    def peers(self) -> Mapping[str, ClusterNode | None]:
        """The nodes that may have a newer /etc/pve, by their name in the cluster; None if hosts.toml lacks the node.

        There are none if the node joins a quorate partition. An unreachable node that the backup does not list may have
        joined later.
        """
        if self.mode is not Mode.REBUILD and (self.mode is not Mode.JOIN or self.has_quorum):
            return {}
        status = self.source.quorum.or_none if self.source else None
        present = {member.nodeid for member in status.members} if status else set()
        entries = [entry for entry in (self.conf.nodes if self.conf else ()) if entry.nodeid not in present]
        names = [entry.name or str(entry.nodeid) for entry in entries]
        if self.mode is Mode.REBUILD:
            names += [node.pve_name for node in self.facts.nodes if not node.responded]
        by_name = {node.pve_name: node for node in self.facts.nodes}
        known = (self.node.pve_name, self.source.pve_name if self.source else "")
        return {name: by_name.get(name) for name in names if name not in known}

    @cached_property
    def unreachable_peers(self) -> tuple[ClusterNode, ...]:
        """The peers that must be confirmed off."""
        return tuple(peer for peer in self.peers.values() if peer and not peer.responded)

    @property
    def addresses_in_old_hosts_file(self) -> list[str]:
        """The addresses to which the backup's /etc/hosts resolves the node's name."""
        hosts = self.host.files.get("etc/hosts") if self.host else None
        lines = [line.partition("#")[0].split() for line in hosts.data.decode("latin-1").splitlines()] if hosts else []
        return [fields[0] for fields in lines if self.node.pve_name in map(node_name, fields[1:])]

    @cached_property
    def silent_addresses(self) -> Mapping[str, tuple[str, ...]]:
        """The addresses at which nothing may respond, by node: those of the old node and of the unreachable peers."""
        old = ip_addresses((*self.link_addresses(self.node.pve_name), *self.addresses_in_old_hosts_file))
        by_node = {self.node.name: old} | {
            peer.name: self.link_addresses(peer.pve_name) for peer in self.unreachable_peers
        }
        own = addresses_on(self.node)
        return {name: tuple(address for address in found if address not in own) for name, found in by_node.items()}

    @cached_property
    def network(self) -> tuple[NetworkPlan | None, list[str]]:
        """The network configuration to apply, if any, and what prevents it."""
        if self.host is None or self._keep_network or "network" in self.state.stages or not network_files(self.host):
            return None, []
        return plan_network(
            self.host, self.node.interfaces.value, self._nics, has_ovs="ovs-vsctl" in self.state.programs
        )

    @cached_property
    def owners(self) -> Mapping[int, tuple[str, str]]:
        """The owner, by its name in the cluster, and the type of each guest in the /etc/pve that applies."""
        if self.source is None:
            paths = guest_configs(self.backup.pve_files if self.backup else {})
            return {vmid: (path.split("/")[1], "lxc" if "/lxc/" in path else "qemu") for vmid, path in paths.items()}
        owned = self.source.known_guests.or_none
        if owned is None:
            raise Refused(
                f"the list of guests could not be read on {self.source.name}", hint=suggest(TaskCall("cluster.status"))
            )
        return {guest.vmid: (guest.node, guest.type) for guest in owned}

    @cached_property
    def comparison(self) -> Comparison:
        """What the guest configurations of a running cluster do not explain."""
        return compare_with_config(self.facts, archives=None if self.backup else self.inputs.archives)

    @cached_property
    def guests_in_backup(self) -> Mapping[int, str]:
        """The path of the configuration of each guest that the node owned at the time of the backup."""
        return guest_configs(self.backup.pve_files, self.node.pve_name) if self.backup else {}

    @cached_property
    def has_quorum(self) -> bool:
        """Whether the /etc/pve that applies is writable now."""
        state = self.source.pmxcfs.or_none if self.source else None
        return state is not None and state.writable

    @cached_property
    def will_have_quorum(self) -> bool:
        """Whether the node has quorum once it has joined. The vote of a QDevice that is not voting yet is ignored."""
        if self.mode in (Mode.FINISH, Mode.HOST_ONLY):
            return self.mode is Mode.FINISH and self.has_quorum
        if self.has_quorum or self.conf is None:
            return True
        status = self.source.quorum.or_none if self.source else None
        own = sum(entry.votes for entry in self.conf.nodes if entry.name == self.node.pve_name)
        total = sum(entry.votes for entry in self.conf.nodes) + ((self.conf.qdevice and self.conf.qdevice.votes) or 0)
        return own + (status.total_votes if status else 0) > total // 2


def is_running_member(node: ClusterNode) -> bool:
    """Check that corosync and pmxcfs respond on *node*, so that it can pass its /etc/pve on."""
    return node.quorum.is_read and node.conf_cluster_file.is_read
