"""``cluster.join``: join nodes to a cluster one at a time, and verify each join on every member.

``pvecm add`` exits 0 even when it fails, waits for quorum indefinitely, and stops pmxcfs for a few seconds, which makes
root's authorized_keys unavailable. It therefore runs detached with a timeout, and keys are exchanged beforehand so that
it never prompts. An interrupted join resumes from its current state.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from functools import partial

from parsers.corosync_conf import ConfQdevice
from pvefleet.core.advice import NextStep, pvefleet_step, suggest
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.findings.preflight import CLUSTER_HAS_QDEVICE, SSH_KEYS_NOT_EXCHANGED
from pvefleet.core.formatting import count, listed
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import expected_findings
from pvefleet.engine.cfs_locks import COROSYNC_CONF
from pvefleet.engine.commands import Command
from pvefleet.engine.detached import watch_task
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Procedure, Traits
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.engine.steps import ActionStep, OnResume, Revert, Step
from pvefleet.features.guests.rescue import start_command
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.membership import join_checks as joining
from pvefleet.features.membership import join_scripts as commands
from pvefleet.features.membership.delnode import (
    LeavingNode,
    clear_for_qdevice_step,
    clear_stale_entry_step,
    delnode_step,
)
from pvefleet.features.membership.former_guests import InheritedGuests, inherited_guests
from pvefleet.features.membership.join_checks import JOIN_TASK
from pvefleet.features.membership.join_scripts import key_without_comment, member_options
from pvefleet.features.membership.preflight_records import Candidate, Pairs
from pvefleet.features.membership.qdevice_steps import remove_qdevice_step, setup_precheck_commands, setup_qdevice_step
from pvefleet.features.membership.removal import cluster_address, restrict_to_nodes
from pvefleet.model import cluster_health
from pvefleet.model.cluster import Cluster
from pvefleet.model.node import ClusterNode
from pvefleet.model.nodes.standing import Standing, cluster_conf, restrict_to_nodelist
from pvefleet.model.quorum.qdevice import algorithm_suits_node_count
from pvefleet.model.quorum.timers import cluster_timers, configured_timers, derive_timeouts, max_timers
from pvefleet.model.quorum.totem import Timers
from pvefleet.model.runs import detached_tasks as detached

_POLL_TIMEOUT = 5.0


class Transport(StrEnum):
    """The protocol that ``pvecm add`` uses to contact the cluster."""

    SSH = "ssh"
    API = "api"


@dataclass(frozen=True, slots=True)
class Newcomer:
    """A node that is not a working member yet.

    Attributes:
        key: root's public SSH key, as an authorized_keys line.
        listed: whether the node is already in the nodelist.
        has_cluster_conf: whether the node also has the cluster configuration, so that its join only needs to be
            completed.
    """

    candidate: Candidate
    pve_name: str
    key: str
    listed: bool
    has_cluster_conf: bool = field(metadata=stored_as("inside"))
    guests: InheritedGuests = field(default_factory=InheritedGuests)


@dataclass(frozen=True, slots=True)
class JoinPremise:
    """The facts on which the plan of a join depends.

    Attributes:
        through: the member that the new nodes contact. The next three fields are its address, SSH host keys and
            certificate fingerprint.
        members: the cluster's nodes before the join.
        votes: the total votes of those members.
        newcomers: the nodes to join, in order. Nodes whose join only needs to be completed come first.
        device: the QNetd server of the QDevice to remove for the join; empty if there is no QDevice, or if it is kept.
        timers: the corosync timers once all nodes have joined.
        quorate: whether *through* has quorum. If not, removing a stale nodelist entry restores it.
    """

    through: str
    address: str
    host_keys: tuple[str, ...]
    fingerprint: str
    members: tuple[str, ...]
    votes: int
    newcomers: tuple[Newcomer, ...]
    device: str
    timers: Timers
    quorate: bool = True


@dataclass(frozen=True, slots=True)
class JoinCluster(Procedure[JoinPremise]):
    """Join nodes to the cluster under which hosts.toml lists them.

    Attributes:
        joiners: the nodes to join, in order. Existing members are skipped.
        through: the member to contact; empty for any quorate member.
        fingerprint: the expected fingerprint of that member's certificate, if the operator gave one. It must match.
        login: pvefleet's public key as an authorized_keys line; empty if unknown. It is authorized cluster-wide so that
            the join does not lock the operator out.
        redo_qdevice: remove the QDevice during the join, and set it up again if the new number of nodes is even.
        accepted: the accepted risks, as ``CODE:SUBJECT``.
    """

    name = "cluster.join"
    traits = Traits(depends_on=("preflight.authkey",), keeps_backup=True, next_task="cluster.status")

    joiners: tuple[Candidate, ...]
    through: str = ""
    transport: Transport = Transport.SSH
    fingerprint: str = ""
    login: str = ""
    redo_qdevice: bool = False
    pairs: Pairs | None = None
    accepted: tuple[str, ...] = ()

    @property
    def summary(self) -> str:
        return f"join {', '.join(joiner.name for joiner in self.joiners)} to the cluster"

    def detailed_summary(self, premise: JoinPremise) -> str:
        names = ", ".join(newcomer.candidate.name for newcomer in premise.newcomers)
        return f"join {names} to the cluster" if names else self.summary

    @property
    def nothing_to_do_reason(self) -> str:
        return f"the cluster already includes {', '.join(joiner.name for joiner in self.joiners)}"

    @property
    def special_hosts(self) -> SpecialHosts:
        """A node that died during its join cannot harm the other nodes."""
        return SpecialHosts(optional_for_undo=tuple(joiner.name for joiner in self.joiners))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the findings of the complete preflight, except for those that the join resolves itself."""
        resolved = (SSH_KEYS_NOT_EXCHANGED, *((CLUSTER_HAS_QDEVICE,) if self.redo_qdevice else ()))
        for finding in joining.join_findings(cluster, self.joiners, self.pairs, login=self.login):
            if finding.code not in resolved:
                yield finding

    def premise(self, cluster: Cluster) -> JoinPremise:
        """Return the nodes to join and the member to contact. Refuse if a fact that the commands need is unknown."""
        record, current_timers = cluster_conf(cluster), cluster_timers(cluster)
        pending = joining.pending_joiners(cluster, self.joiners)
        names = {joiner.name for joiner in pending}
        existing = tuple(node for node in restrict_to_nodelist(cluster).nodes if node.name not in names)
        if record is None or current_timers is None or not existing:
            raise Refused(f"no member of cluster {cluster.name} could be read")
        unreached = (
            joining.unreachable_apis(cluster, self.joiners, self.pairs) if self.transport is Transport.API else {}
        )
        seed = self._choose_contact(existing, unreached)
        if seed.name in unreached:
            sources = ", ".join(unreached[seed.name])
            raise Refused(
                f"{sources} cannot reach the API of {seed.name} on TCP port 8006; use --transport ssh instead"
            )
        if self.fingerprint and self.fingerprint.upper() != seed.api_fingerprint.value:
            raise Refused(f"--fingerprint does not match the certificate of {seed.name}: {seed.api_fingerprint.value}")
        member_names = {node.pve_name for node in existing}
        unsorted = (_newcomer(cluster, joiner, cluster.node(joiner.name), existing) for joiner in pending)
        newcomers = tuple(sorted(unsorted, key=lambda newcomer: not newcomer.has_cluster_conf))
        # Ask only that member: a newcomer may have an outdated address from an earlier membership.
        if not (address := cluster_address(restrict_to_nodes(cluster, (seed.name,)), seed.name)):
            raise Refused(f"could not determine the IP address of {seed.name}")
        return JoinPremise(
            through=seed.name,
            address=address,
            host_keys=seed.ssh_keys.value.host,
            fingerprint=seed.api_fingerprint.value,
            members=tuple(node.name for node in existing),
            votes=sum(node.votes for node in record.conf.nodes if node.name in member_names),
            newcomers=newcomers,
            device=self._blocking_qdevice(record.conf.qdevice, newcomers, len(existing) + len(pending)),
            timers=max_timers(
                current_timers, derive_timeouts(configured_timers(record.conf, len(existing) + len(pending)))
            ),
            quorate=seed.is_known_quorate,
        )

    def impact(self, premise: JoinPremise, cluster: Cluster) -> tuple[str, ...]:  # noqa: ARG002
        """Return the nodes whose /etc/pve is replaced."""
        names = [newcomer.candidate.name for newcomer in premise.newcomers if not newcomer.has_cluster_conf]
        return (f"/etc/pve on {listed(names)} is replaced with the cluster's configuration",) if names else ()

    def advice(self, outcome: Outcome[JoinPremise]) -> Iterator[NextStep]:
        if outcome.applied:
            yield from _inherited_guests_advice(outcome)
        if outcome.undone:
            reset = TaskCall("-H", ",".join(joiner.name for joiner in self.joiners), "cluster.reset")
            condition = "If a node received cluster configuration but is not a member"
            yield pvefleet_step("reset that node", reset, condition=condition)
        for kind, _, node in (step.partition("/") for step in outcome.stuck):
            if kind in ("join", "finish"):
                text = "you can abort the run, reset the node and start over"
                condition = f"If {node} has already received cluster configuration"
                yield pvefleet_step(text, TaskCall("-H", node, "cluster.reset"), condition=condition)
        if outcome.is_open:
            yield suggest(outcome.resume_command)

    def _blocking_qdevice(self, device: ConfQdevice | None, newcomers: Sequence[Newcomer], nodes: int) -> str:
        """Return the host of a QDevice that must be redone. Completing a listed node does not change the node count."""
        if device is None or not self.redo_qdevice:
            return ""
        stays = algorithm_suits_node_count(device, nodes) and all(newcomer.has_cluster_conf for newcomer in newcomers)
        return "" if stays else device.host or ""

    def _choose_contact(self, existing: tuple[ClusterNode, ...], unreached: Collection[str]) -> ClusterNode:
        """Return the member to contact: the requested one, else the first quorate one, else the first that responded.

        Among otherwise equal members, those in *unreached*, which a newcomer cannot reach, come last.
        """
        alive = [node for node in existing if node.responded and self.through in ("", node.name)]
        alive.sort(key=lambda node: (not node.is_known_quorate, node.name in unreached))
        if not alive:
            if self.through and all(node.name != self.through for node in existing):
                raise Refused(f"cannot join through {self.through}: that node is not a cluster member")
            raise Refused(f"{self.through} could not be read" if self.through else "no cluster member could be read")
        return alive[0]

    def lanes(self, premise: JoinPremise) -> Iterator[Lane]:
        """Yield a single lane, because one of two concurrent joins would wait forever."""
        if not premise.newcomers:
            return
        before, after = self._qdevice_steps(premise)
        finish_steps: list[Step] = []
        join_steps: list[Step] = []
        staying, votes = premise.members, premise.votes
        for newcomer in premise.newcomers:
            leaving = LeavingNode(newcomer.candidate.name, newcomer.pve_name, premise.through, staying, votes)
            clear = clear_stale_entry_step(leaving, timeout=premise.timers.rejoin)
            steps = (clear, self._join_step(premise, newcomer, leaving), self._finish_step(premise, leaving.node))
            (finish_steps if newcomer.has_cluster_conf else join_steps).extend(steps)
            staying, votes = (*staying, leaving.node), votes + newcomer.candidate.votes
        keys = self._keys_step(premise)
        # Proxmox VE removes a QDevice only while all listed nodes are online, so complete their joins first.
        first = (keys, *finish_steps, *before) if finish_steps else (*before, keys)
        if not (premise.quorate or finish_steps or before):
            # The keys need a writable /etc/pve, and the stale entry of the first newcomer has cost the quorum.
            first = (join_steps.pop(0), *first)
        yield Lane((*first, *join_steps, *after))

    def _keys_step(self, premise: JoinPremise) -> ActionStep:
        """Return one step that authorizes the keys of all newcomers, which saves a poll of the cluster per node."""
        through, names = premise.through, [newcomer.candidate.name for newcomer in premise.newcomers]
        keys = {newcomer.candidate.name: newcomer.key for newcomer in premise.newcomers}
        login_keys = {key_without_comment(self.login)} if self.login else set()
        return ActionStep(
            id="keys",
            title=f"authorize the SSH keys of {listed(names)}{' and your own key' if self.login else ''} cluster-wide",
            gate=(partial(cluster_health.is_pmxcfs_writable, node=through),),
            allow_cached_facts=True,
            act=(commands.authorize_keys(through, [*keys.values(), *filter(None, (self.login,))]),),
            done=tuple(
                partial(
                    joining.keys_are_authorized,
                    node=name,
                    through=through,
                    keys=(key_without_comment(key), *login_keys),
                )
                for name, key in keys.items()
            ),
            timeout=_POLL_TIMEOUT,
            revert=Revert.on_undo(
                ActionStep(
                    id="forget",
                    title=f"revoke the SSH keys of {listed(names)}, except for nodes that are cluster members",
                    gate=(partial(cluster_health.is_pmxcfs_writable, node=through),),
                    continues_after_failure=True,
                    act=tuple(
                        commands.revoke_key(through, newcomer.key, newcomer.pve_name) for newcomer in premise.newcomers
                    ),
                    done=tuple(
                        partial(joining.key_is_revoked, node=name, through=through, key=key_without_comment(key))
                        for name, key in keys.items()
                    ),
                    timeout=_POLL_TIMEOUT,
                )
            ),
        )

    def _qdevice_steps(self, premise: JoinPremise) -> tuple[tuple[Step, ...], tuple[Step, ...]]:
        """Return the QDevice steps to run before and after the joins. An odd number of nodes needs no QDevice."""
        if not premise.device:
            return (), ()
        through, timeout = premise.through, premise.timers.rejoin
        joiners = [newcomer.candidate for newcomer in premise.newcomers]
        inside = [newcomer.candidate for newcomer in premise.newcomers if newcomer.has_cluster_conf]
        current_nodes = (*premise.members, *(candidate.name for candidate in inside))
        votes_before = premise.votes + sum(candidate.votes for candidate in inside)
        votes_after = premise.votes + sum(candidate.votes for candidate in joiners)
        # Expected votes still include the vote of the QDevice.
        cleared = tuple(
            clear_for_qdevice_step(
                LeavingNode(newcomer.candidate.name, newcomer.pve_name, through, current_nodes, votes_before + 1),
                timeout=timeout,
            )
            for newcomer in premise.newcomers
            if newcomer.listed and not newcomer.has_cluster_conf
        )
        title = f"remove the QDevice on {premise.device} (new total: {count(votes_before, 'vote')})"
        all_nodes = (*premise.members, *(joiner.name for joiner in joiners))
        stays_removed = len(all_nodes) % 2 == 1
        restore = setup_qdevice_step(
            through, premise.device, timeout=timeout, total=0 if stays_removed else votes_after + 1
        )
        drop = remove_qdevice_step(
            through,
            current_nodes,
            timeout=timeout,
            title=title,
            before=setup_precheck_commands(through, all_nodes, premise.device),
            revert=Revert.on_undo(restore) if stays_removed else Revert.in_lane(restore),
        )
        return (*cleared, drop), () if stays_removed else (restore,)

    def _join_step(self, premise: JoinPremise, newcomer: Newcomer, leaving: LeavingNode) -> ActionStep:
        """Return the step that joins a node. Its undo removes the node from the nodelist as described by *leaving*."""
        node = leaving.node
        votes = leaving.votes + newcomer.candidate.votes
        quorum = votes // 2 + 1
        unjoin = delnode_step(
            leaving,
            title=f"remove {node} from the corosync nodelist, unless it is a working member",
            # If the join cost the members their quorum, restore it first. This is safe if they all see each other.
            gate=(
                partial(joining.no_join_running, node=node),
                partial(joining.members_see_each_other, others=leaving.staying),
            ),
            gate_timeout=commands.JOIN_TIMEOUT,
            done=partial(joining.is_member_or_unlisted, node=node),
            timeout=premise.timers.rejoin,
        )
        return ActionStep(
            id=f"join/{node}",
            title=f"join {node} to the cluster via {premise.through} (new total: {votes} votes, quorum: {quorum})",
            gate=(
                partial(detached.is_not_running, node=node, task=JOIN_TASK),
                partial(joining.join_prechecks_pass, joiner=newcomer.candidate, accepted=self.accepted),
            ),
            allow_cached_facts=True,
            act=self._join_commands(premise, newcomer.candidate),
            gives_quorum=ReleasedStarts((*leaving.staying, node)),
            done=(partial(joining.is_admitted, node=node),),
            settled=(partial(joining.join_has_settled, node=node),),
            watch=(watch_task(node, JOIN_TASK),),
            timeout=commands.JOIN_TIMEOUT + _POLL_TIMEOUT,
            expects=expected_findings.nodelist_change(node),
            revert=Revert.on_undo(unjoin),
        )

    def _join_commands(self, premise: JoinPremise, candidate: Candidate) -> tuple[Command, ...]:
        node, address = candidate.name, premise.address
        precheck, key = commands.check_member_ready(premise.through), key_without_comment(self.login)
        options = member_options(candidate)
        if self.transport is Transport.SSH:
            native = ("pvecm", "add", address, "--use_ssh", "1", *options)
            return (
                precheck,
                commands.pin_and_test_login(node, address, premise.host_keys),
                commands.start_join(node, native, key=key),
            )
        native = ("pvecm", "add", address, "--fingerprint", premise.fingerprint, *options)
        return precheck, commands.start_join(
            node, native, key=key, stdin_prompt=f"Password of root on {premise.through}"
        )

    def _finish_step(self, premise: JoinPremise, node: str) -> ActionStep:
        authorize_login = (commands.authorize_keys(premise.through, (self.login,)),) if self.login else ()
        return ActionStep(
            id=f"finish/{node}",
            cfs_locks=(COROSYNC_CONF,),
            title=f"complete the join of {node}: update corosync.conf, certificates and SSH keys",
            # The node now uses the cluster's authorized_keys, so test the login again.
            gate=(partial(joining.is_admitted, node=node),),
            allow_cached_facts=True,
            continues_after_failure=True,
            act=(
                commands.finish_join(node, premise.address, premise.host_keys, key=key_without_comment(self.login)),
                *authorize_login,
            ),
            gives_quorum=ReleasedStarts((*premise.members, node)),
            done=tuple(
                partial(check, node=node)
                for check in (joining.is_full_member, joining.has_node_certificate, joining.login_works)
            ),
            timeout=premise.timers.rejoin,
            expects=expected_findings.nodelist_change(node),
            # The membership is incomplete again while the next node joins.
            on_resume=OnResume.TRUST_JOURNAL,
        )


def _newcomer(cluster: Cluster, candidate: Candidate, node: ClusterNode, members: Sequence[ClusterNode]) -> Newcomer:
    keys = node.ssh_keys.value
    if not keys.user:
        raise Refused(
            f"root on {node.name} has no SSH key",
            hint=suggest(TaskCall("-H", node.name, "cluster.exec", "--", "pvecm", "updatecerts")),
        )
    state = cluster.standing_of(node.name)
    inside = state in (Standing.MEMBER, Standing.AWAY)
    guests = InheritedGuests() if inside else inherited_guests(cluster, node, members)
    return Newcomer(candidate, node.pve_name, keys.user, inside or state is Standing.HALF_JOINED, inside, guests)


def _inherited_guests_advice(outcome: Outcome[JoinPremise]) -> Iterator[NextStep]:
    """Yield how to start the guests that reinstalled nodes have inherited."""
    for newcomer in outcome.premise.newcomers:
        name, guests = newcomer.candidate.name, newcomer.guests
        if guests.unverified:
            yield pvefleet_step(
                f"The disks of these guests on {name} are missing or were not checked: {listed(guests.unverified)}. "
                "Start each guest once you have found its disks, or else recover it from a replica or a backup. "
                "Find replicas",
                TaskCall("replication.status"),
            )
        if guests.others:
            yield pvefleet_step(f"Start guests of {name} without onboot if you need them", start_command(guests.others))
    if onboot := [vmid for newcomer in outcome.premise.newcomers for vmid in newcomer.guests.onboot]:
        yield pvefleet_step("A join starts no guests. Start the guests that have onboot set", start_command(onboot))
        if outcome.done:
            yield suggest(start_command(onboot))
