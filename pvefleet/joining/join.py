"""``cluster.join``: nodes join a cluster, one after another, each proven by every member's own view.

``pvecm add`` exits 0 whatever became of it, waits for quorum for ever, and takes pmxcfs away for some seconds, with
root's authorized_keys. So it runs detached, with our own time limit, and over keys that are known before: nothing can
ask. A join that broke off is taken up where it stands.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from typing import ClassVar

from parsers.corosync_conf import ConfQdevice
from pvefleet.cluster import cluster_health
from pvefleet.cluster import detached_tasks as detached
from pvefleet.cluster.preflight import Candidate, Pairs, Standing
from pvefleet.cluster.qdevice import fits
from pvefleet.cluster.standing_checks import cluster_conf, members, standing
from pvefleet.cluster.timers import cluster_timers, configured, outlasting, timers
from pvefleet.cluster.totem import Timers
from pvefleet.core.errors import Refused
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import count, listed
from pvefleet.core.program import PROGRAM
from pvefleet.engine.detached import ended
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.facts.cluster_facts import ClusterFacts, NodeFacts
from pvefleet.facts.section import Login, Section
from pvefleet.findings.preflight import CLUSTER_HAS_QDEVICE
from pvefleet.joining import checks as joining
from pvefleet.joining import join_commands as commands
from pvefleet.joining.checks import TASK
from pvefleet.joining.delnode import Leaving, clear_step, delnode_step, unlist_step
from pvefleet.joining.join_commands import bare, member_options
from pvefleet.joining.restore_qdevice import able, drop_qdevice_step, restore_qdevice_step

_LOOK = 5.0
_READS = frozenset({Section.PREFLIGHT, Section.TASKS})
"""Of every step alike: then what one has come to is what the next one begins from, without another look."""


class Transport(StrEnum):
    """How a node asks the cluster to take it in."""

    SSH = "ssh"
    API = "api"


@dataclass(frozen=True, slots=True)
class Newcomer:
    """A node that is not a member yet.

    Attributes:
        key: the public key of its root, a line of authorized_keys.
        listed: has the nodelist it already?
        inside: has it the cluster's files as well, so that it is only finished?
    """

    candidate: Candidate
    pve_name: str
    key: str
    listed: bool
    inside: bool


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        through: the member that the nodes ask, with its address, SSH host keys and the fingerprint of its certificate.
        members: everybody who is in the cluster before.
        votes: theirs together.
        newcomers: who is to join, in order, after those that only lack something.
        device: the QNetd server of a QDevice that is to make way; empty where there is none, or it stays.
        timers: corosync's, with all of them in the cluster.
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


@dataclass(frozen=True, slots=True)
class Join(Procedure[Premise]):
    """Let nodes join the cluster that hosts.toml lists them under.

    Attributes:
        joiners: in order; who is a member already is skipped.
        through: the member that is asked; empty for any that has quorum.
        fingerprint: of the member's certificate, where an operator gives it; it must be the one that is seen.
        login: our own public key, a line of authorized_keys, lest the cluster's keys lock us out; empty where unknown.
        redo_qdevice: take a QDevice out for the time, and set it up again where the number of nodes is even then.
        accepted: the risks that were taken, as ``CODE:SUBJECT``.
    """

    name: ClassVar[str] = "cluster.join"
    reads: ClassVar[frozenset[Section]] = _READS | {Section.HA}
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[Premise]] = Premise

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
        """What it does."""
        return f"join {', '.join(one.name for one in self.joiners)} to the cluster"

    @property
    def nothing_to_do_reason(self) -> str:
        """Why nothing has to be done, where there is no step."""
        return f"the cluster already includes {', '.join(one.name for one in self.joiners)}"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} cluster.status"

    @property
    def optional_for_undo(self) -> tuple[str, ...]:
        """The newcomers: one that died on its way has nothing by which it could hurt the others."""
        return tuple(one.name for one in self.joiners)

    @property
    def after_undo(self) -> tuple[str, ...]:
        """How a node gets rid of files that the join has left."""
        names = ",".join(one.name for one in self.joiners)
        reset = f"{PROGRAM} -H {names} cluster.reset"
        return (f"If a node received cluster configuration but is not a member, reset that node: {reset}",)

    def alternatives(self, step: str) -> tuple[str, ...]:
        """Return how a node begins anew whose join does not come to its end."""
        kind, _, node = step.partition("/")
        if kind not in ("join", "finish"):
            return ()
        restart = f"{PROGRAM} run.clean; {PROGRAM} -H {node} cluster.reset"
        return (f"If {node} has already received cluster configuration, reset the node and start over: {restart}",)

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what speaks against it: the whole preflight."""
        for found in joining.findings(facts, self.joiners, self.pairs, login=self.login):
            if not (self.redo_qdevice and found.code == CLUSTER_HAS_QDEVICE):
                yield found

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return who joins, and through whom; refuse where something was not read that the commands need."""
        record, now = cluster_conf(facts), cluster_timers(facts)
        coming = joining.outside(facts, self.joiners)
        names = {one.name for one in coming}
        there = tuple(node for node in members(facts).nodes if node.name not in names)
        if record is None or now is None or not there:
            raise Refused(f"no member of cluster {facts.cluster} could be read")
        unreached = joining.unreached(facts, self.joiners, self.pairs) if self.transport is Transport.API else {}
        seed = self._seed(there, unreached)
        if seed.name in unreached:
            who = ", ".join(unreached[seed.name])
            raise Refused(f"{who} cannot reach the API of {seed.name} on TCP port 8006; use --transport ssh instead")
        known = seed.preflight
        if known is None or known.keys.value is None or known.fingerprint.value is None:
            raise Refused(f"the SSH keys or the certificate fingerprint of {seed.name} could not be read")
        if self.fingerprint and self.fingerprint.upper() != known.fingerprint.value:
            raise Refused(f"--fingerprint does not match the certificate of {seed.name}: {known.fingerprint.value}")
        by_name = {node.name: node for node in facts.nodes}
        mine = {node.pve_name for node in there}
        found = (_newcomer(one, by_name[one.name], standing(facts, one.name)) for one in coming)
        newcomers = tuple(sorted(found, key=lambda one: not one.inside))
        return Premise(
            through=seed.name,
            address=_address(seed),
            host_keys=known.keys.value.host,
            fingerprint=known.fingerprint.value,
            members=tuple(node.name for node in there),
            votes=sum(node.votes for node in record.conf.nodes if node.name in mine),
            newcomers=newcomers,
            device=self._device_in_the_way(record.conf.qdevice, newcomers, len(there) + len(coming)),
            timers=outlasting(now, timers(configured(record.conf, len(there) + len(coming)))),
        )

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:  # noqa: ARG002
        """Return the nodes that lose their own /etc/pve."""
        names = [newcomer.candidate.name for newcomer in premise.newcomers if not newcomer.inside]
        return (f"/etc/pve on {listed(names)} is replaced with the cluster's configuration",) if names else ()

    def _device_in_the_way(self, device: ConfQdevice | None, newcomers: Sequence[Newcomer], nodes: int) -> str:
        """Return where a QDevice is that is to be redone; finishing who is listed changes no number of *nodes*."""
        if device is None or not self.redo_qdevice:
            return ""
        stays = fits(device, nodes) and all(one.inside for one in newcomers)
        return "" if stays else device.host or ""

    def _seed(self, there: tuple[NodeFacts, ...], unreached: Collection[str]) -> NodeFacts:
        """Return the member that is asked: the one that was named, else the first with quorum, else the first.

        One that is *unreached* by a newcomer comes after its like.
        """
        alive = [node for node in there if node.responded and self.through in ("", node.name)]
        alive.sort(key=lambda node: (not (node.quorum.value and node.quorum.value.quorate), node.name in unreached))
        if not alive:
            if self.through and all(node.name != self.through for node in there):
                raise Refused(f"cannot join through {self.through}: that node is not a cluster member")
            raise Refused(f"{self.through} could not be read" if self.through else "no cluster member could be read")
        return alive[0]

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: two joins at once leave one of them waiting for ever."""
        if not premise.newcomers:
            return
        before, after = self._device(premise)
        inside: list[Step] = []
        coming: list[Step] = []
        staying, votes = premise.members, premise.votes
        for one in premise.newcomers:
            leaving = Leaving(one.candidate.name, one.pve_name, premise.through, staying, votes)
            clear = clear_step(leaving, within=premise.timers.rejoin)
            steps = (clear, self._join(premise, one, leaving), self._finish(premise, leaving.node))
            (inside if one.inside else coming).extend(steps)
            staying, votes = (*staying, leaving.node), votes + one.candidate.votes
        keys = self._keys(premise)
        # Proxmox VE removes a QDevice only while all of the nodelist are online: who is in it is finished first.
        first = (keys, *inside, *before) if inside else (*before, keys)
        yield Lane((*first, *coming, *after))

    def _keys(self, premise: Premise) -> Step:
        """All at once: each look at the cluster that is saved here is saved for every node."""
        through, names = premise.through, [one.candidate.name for one in premise.newcomers]
        keys = {one.candidate.name: one.key for one in premise.newcomers}
        known = {bare(self.login)} if self.login else set()
        return Step(
            id="keys",
            title=f"authorize the SSH keys of {listed(names)}{' and your own key' if self.login else ''} cluster-wide",
            reads=_READS,
            gate=(partial(cluster_health.pmxcfs_writable, node=through),),
            allow_cached_facts=True,
            act=(commands.accept_keys(through, [*keys.values(), *filter(None, (self.login,))]),),
            done=tuple(
                partial(joining.let_in, node=name, through=through, keys=(bare(key), *known))
                for name, key in keys.items()
            ),
            timeout=_LOOK,
            undo=Step(
                id="forget",
                title=f"revoke the SSH keys of {listed(names)}, except for nodes that are cluster members",
                reads=_READS,
                gate=(partial(cluster_health.pmxcfs_writable, node=through),),
                act=tuple(commands.forget_key(through, one.key, one.pve_name) for one in premise.newcomers),
                done=tuple(
                    partial(joining.kept_out, node=name, through=through, key=bare(key)) for name, key in keys.items()
                ),
                timeout=_LOOK,
            ),
        )

    def _device(self, premise: Premise) -> tuple[tuple[Step, ...], tuple[Step, ...]]:
        """Return what is done about a QDevice before and after; an odd number of nodes needs none."""
        if not premise.device:
            return (), ()
        through, within = premise.through, premise.timers.rejoin
        joiners = [one.candidate for one in premise.newcomers]
        inside = [one.candidate for one in premise.newcomers if one.inside]
        there = (*premise.members, *(one.name for one in inside))
        now = premise.votes + sum(one.votes for one in inside)
        then = premise.votes + sum(one.votes for one in joiners)
        # Expected votes are those of the nodes and of the QDevice, which is still there.
        cleared = tuple(
            unlist_step(Leaving(one.candidate.name, one.pve_name, through, there, now + 1), within=within)
            for one in premise.newcomers
            if one.listed and not one.inside
        )
        title = f"remove the QDevice on {premise.device} (new total: {count(now, 'vote')})"
        drop = drop_qdevice_step(through, there, within=within, title=title)
        everybody = (*premise.members, *(one.name for one in joiners))
        drop = replace(drop, act=(*able(through, everybody, premise.device), *drop.act))
        again = restore_qdevice_step(through, premise.device, within=within)
        if len(everybody) % 2:
            return (*cleared, replace(drop, undo=again)), ()
        renewed = replace(again, title=f"{again.title} (new total: {then + 1} votes)")
        return (*cleared, replace(drop, restored_by=again.id)), (renewed,)

    def _join(self, premise: Premise, newcomer: Newcomer, leaving: Leaving) -> Step:
        """Return the step that lets a node join; its undo takes the node out again, as *leaving* says."""
        node = leaving.node
        votes = leaving.votes + newcomer.candidate.votes
        quorum = votes // 2 + 1
        unjoin = delnode_step(
            leaving,
            reads=_READS,
            # Where the others have lost quorum by the join, they are given it back first: they all see one another.
            gate=(partial(joining.at_rest, node=node), partial(joining.others_together, others=leaving.staying)),
            within=premise.timers.rejoin,
        )
        return Step(
            id=f"join/{node}",
            title=f"join {node} to the cluster via {premise.through} (new total: {votes} votes, quorum: {quorum})",
            reads=_READS,
            gate=(
                partial(detached.idle, node=node, task=TASK),
                partial(joining.may_join, joiner=newcomer.candidate, accepted=self.accepted),
            ),
            allow_cached_facts=True,
            act=self._commands(premise, newcomer.candidate),
            done=(partial(joining.taken_in, node=node),),
            settled=(partial(joining.come_up, node=node),),
            watch=(ended(node, TASK),),
            timeout=commands.JOIN_SECONDS + _LOOK,
            undo=replace(
                unjoin,
                title=f"remove {node} from the corosync nodelist, unless it is a working member",
                gate_timeout=commands.JOIN_SECONDS,
                done=(partial(joining.not_half_way, node=node),),
            ),
        )

    def _commands(self, premise: Premise, candidate: Candidate) -> tuple[Command, ...]:
        node, address = candidate.name, premise.address
        look, key = commands.look_again(premise.through), bare(self.login)
        options = member_options(candidate)
        if self.transport is Transport.SSH:
            native = ("pvecm", "add", address, "--use_ssh", "1", *options)
            return look, commands.know_host(node, address, premise.host_keys), commands.add(node, native, key=key)
        native = ("pvecm", "add", address, "--fingerprint", premise.fingerprint, *options)
        return look, commands.add(node, native, key=key, typed=f"Password of root on {premise.through}")

    def _finish(self, premise: Premise, node: str) -> Step:
        more = (commands.accept_keys(premise.through, (self.login,)),) if self.login else ()
        return Step(
            id=f"finish/{node}",
            title=f"complete the join of {node}: update corosync.conf, certificates and SSH keys",
            # Its authorized_keys are the cluster's now.
            reads=_READS | {Login(node)},
            gate=(partial(joining.taken_in, node=node),),
            allow_cached_facts=True,
            act=(commands.finish(node, premise.address, premise.host_keys, key=bare(self.login)), *more),
            done=tuple(partial(one, node=node) for one in (joining.inside, joining.certified, joining.login_works)),
            timeout=premise.timers.rejoin,
        )


def _newcomer(candidate: Candidate, node: NodeFacts, place: Standing) -> Newcomer:
    keys = node.preflight.keys.value if node.preflight else None
    if keys is None or not keys.user:
        raise Refused(
            f"root on {node.name} has no SSH key",
            hint=f"{PROGRAM} -H {node.name} cluster.exec -- pvecm updatecerts",
        )
    inside = place in (Standing.MEMBER, Standing.AWAY)
    return Newcomer(candidate, node.pve_name, keys.user, inside or place is Standing.HALF_JOINED, inside)


def _address(node: NodeFacts) -> str:
    """Return the address by which nodes know a member: what its name resolves to there, else that of its first link."""
    seen = node.members.value
    own = next((one.ip for one in seen.nodes if one.name == node.pve_name), None) if seen else None
    conf = node.conf_running_file.value
    links = next((one.addresses for one in conf.conf.nodes if one.name == node.pve_name), ()) if conf else ()
    if own is None and not links:
        raise Refused(f"could not determine the IP address of {node.name}")
    return own or links[0][1]
