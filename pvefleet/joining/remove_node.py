"""``cluster.remove``: nodes leave for good. One that lives is emptied and shut down first; dead ones go together.

``pvecm delnode`` checks nothing: neither guests nor whether the node is alive. All of that is done here, and what names
the node is kept in every other node's backup before anything is taken away.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from typing import ClassVar

from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster import removal, votes
from pvefleet.cluster.ha_view import ha_view
from pvefleet.cluster.membership import conf_of_record, membership
from pvefleet.cluster.run import GuestMove
from pvefleet.cluster.timers import cluster_timers
from pvefleet.cluster.verdict import Check
from pvefleet.core.errors import Refused
from pvefleet.core.evidence import OperatorStatement
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.program import PROGRAM
from pvefleet.core.remote_files import READ_WHOLE
from pvefleet.drain.checks import left_by_ha
from pvefleet.drain.emptying import READS, Emptied, drain_impact, emptied, emptying_findings
from pvefleet.drain.going_down import power_off
from pvefleet.drain.guest_verdicts import guest_verdicts
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.evidence.checks import sentence
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.section import Section
from pvefleet.findings.removal import LEAVING_NODE_HAS_GUESTS
from pvefleet.guests import guest_state, last_copy
from pvefleet.joining import removal_findings
from pvefleet.joining.delnode import Leaving, delnode_step
from pvefleet.joining.leaving_guests import EVERYBODY, Jobs, emptying, end_maintenance, jobs_back
from pvefleet.joining.restore_qdevice import able, drop_qdevice_step, restore_qdevice_step
from pvefleet.migration.migrate import row_of
from pvefleet.replication.replication_steps import COPY_READS

_SHUTDOWN = 300.0
"""Seconds that a node without guests gets to shut down and to be proven off."""
_LOOK = 15.0
_PROOF = frozenset({Section.HA, Section.EVIDENCE})

_TIDY = f"""\
set -u
umask 077
name=$1 folder=/etc/pve/nodes/$1
if [ -d "$folder" ]; then
  guests=$(find "$folder" -name '*.conf' '(' -path '*/qemu-server/*' -o -path '*/lxc/*' ')') || exit 1
  if [ -z "$guests" ]; then
    # A directory with anything in it does not go by rmdir: a guest that has come there since is not removed.
    for inner in "$folder/qemu-server" "$folder/lxc"; do
      [ ! -d "$inner" ] || {{ find "$inner" -type f ! -name '*.conf' -delete; rmdir "$inner"; }} || exit 1
    done
    rm -r "$folder"
  else
    echo "$folder was kept because it contains guest configurations"
  fi
fi
without() {{
  # without FILE PROGRAM: FILE loses the lines that the program leaves out; it is replaced whole, or not at all.
  [ -f "$1" ] || return 0
  all=$(timeout 5 {READ_WHOLE} if="$1") && [ -n "$all" ] || return 1
  printf '%s\\n' "$all" | awk -v name="$name" "$2" >"$1.pvefleet" && [ -s "$1.pvefleet" ] ||
    {{ rm -f "$1.pvefleet"; return 1; }}
  if cmp -s "$1" "$1.pvefleet"; then rm -f "$1.pvefleet"; else mv -T "$1.pvefleet" "$1"; fi
}}
without /etc/pve/priv/authorized_keys '$NF != "root@" name'
# Its address stands there on a line of its own, with the same key. Machines that were cloned may share one.
without /etc/pve/priv/known_hosts '
  function own(all,   names, i) {{
    split(all, names, ",")
    for (i in names) if (tolower(names[i]) == tolower(name)) return 1
    return 0
  }}
  {{ line[NR] = $0; who[NR] = $1; key[NR] = $2 " " $3 }}
  own($1) {{ gone[$2 " " $3] = 1; next }}
  $1 !~ /^[0-9A-Fa-f]*[.:][0-9A-Fa-f.:]*$/ {{ shared[$2 " " $3] = 1 }}
  END {{
    for (i = 1; i <= NR; i++)
      if (!own(who[i]) && !(gone[key[i]] && !shared[key[i]])) {{ print line[i]; left = 1 }}
    if (!left) print ""
  }}'
"""


@dataclass(frozen=True, slots=True)
class Premise:
    """What the plan rests on.

    Attributes:
        leaving: in order.
        addresses: where they are, by name.
        away: other nodes of the nodelist that are no members.
        runs: is the node a member, so that it has to be shut down first?
        device: where the QDevice's server is; empty without one, or where it stays.
        within: seconds that quorum and a writable /etc/pve may take.
        emptied: how its guests leave it first; None where that was not asked for.
        jobs: the replication jobs of these guests. Some of them lead back to it then; each group is removed together.
        rests: is it in maintenance already? HA has to forget that while it still knows the node.
    """

    leaving: tuple[Leaving, ...]
    addresses: Mapping[str, str]
    away: tuple[str, ...]
    runs: bool
    device: str
    within: float
    emptied: Emptied | None = None
    jobs: tuple[Jobs, ...] = field(default=(), compare=False)
    rests: bool = False


def device_later(premise: Premise) -> tuple[str, ...]:
    """Return what is to be done about a QDevice that has to go, while somebody is away without whom it cannot."""
    if premise.runs or not premise.device or not premise.away:
        return ()
    away = ", ".join(premise.away)
    return (
        "The QDevice is still set up for the previous number of nodes. "
        f"Bring {away} back online, then remove the QDevice: {PROGRAM} cluster.qdevice-remove",
    )


@dataclass(frozen=True, slots=True)
class RemoveNode(Procedure[Premise]):
    """Take nodes out of the cluster.

    Attributes:
        nodes: more than one only where they are dead.
        dead: are they down for good? Else the one is shut down first.
        provable: has each of them a management controller that can say that it is off?
        off: node and how it is known that it is off, for those that no such controller can prove.
        drain: do its guests go to other nodes first?
    """

    name: ClassVar[str] = "cluster.remove"
    reads: ClassVar[frozenset[Section]] = _PROOF | {Section.MENTIONS} | READS
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[Premise]] = Premise

    nodes: tuple[str, ...]
    dead: bool = False
    provable: bool = False
    off: tuple[tuple[str, str], ...] = ()
    drain: bool = field(default=False, kw_only=True)

    @property
    def summary(self) -> str:
        """What it does."""
        return f"remove {', '.join(self.nodes)} from the cluster"

    @property
    def next_command(self) -> str:
        """What comes next."""
        return f"{PROGRAM} cluster.status"

    @property
    def operator_statements(self) -> Mapping[str, OperatorStatement]:
        """What the operator states of each node."""
        return {node: OperatorStatement(sentence(node), how) for node, how in self.off}

    @property
    def departing_nodes(self) -> tuple[str, ...]:
        """The nodes that will be gone before the run ends: they keep neither lease nor journal.

        One that is emptied first needs both for that. It gives the lease up as it goes down.
        """
        return () if self.drain else self.nodes

    @property
    def optional_for_undo(self) -> tuple[str, ...]:
        """The node that was emptied: it may be off."""
        return self.nodes if self.drain else ()

    @property
    def switched_off(self) -> tuple[str, ...]:
        """The same."""
        return self.optional_for_undo

    @property
    def confirmation(self) -> str:
        """What has to be typed: that the nodes are off, or which are removed where that is proven otherwise."""
        return ", ".join(sentence(node) for node, _ in self.off) or f"remove {', '.join(self.nodes)}"

    @property
    def afterwards(self) -> tuple[str, ...]:
        """What the operator has to know and do from now on."""
        return (
            *(
                f"Keep {node} powered off: it must not boot on this network with its current installation. To reuse "
                f"the node, wipe its disk, or boot it and reset it: {PROGRAM} -H {node} cluster.reset"
                for node in self.nodes
            ),
            f"Remove {', '.join(self.nodes)} from hosts.toml, unless you plan to join it again.",
            *(
                f"The local settings of {node} are in this run's backup; its RESTORE file explains how to restore "
                f"them. To add the node again: {PROGRAM} -H {node} cluster.reset; {PROGRAM} -H {node} cluster.join"
                for node in self.nodes
            ),
        )

    def follow_up_notes(self, premise: Premise) -> tuple[str, ...]:
        """Return the same, and what is to become of a QDevice that could not be removed yet, and of replication."""
        jobs = [job.id for group in premise.jobs for job in group]
        lost = (
            f"Replication jobs that targeted {self.nodes[0]} after the migration were deleted (possibly "
            f"{', '.join(jobs)}). Check the remaining jobs: {PROGRAM} replication.status"
        )
        return (*self.afterwards, *device_later(premise), *((lost,) if jobs else ()))

    @property
    def after_undo(self) -> tuple[str, ...]:
        """How a node comes back that has left the nodelist, or was shut down."""
        names = ",".join(self.nodes)
        return (
            f"Power on {names} again. A node that was already removed from the nodelist must be reset and joined "
            f"again: {PROGRAM} -H {names} cluster.reset; {PROGRAM} -H {names} cluster.join",
        )

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield what speaks against it, and everything that names the nodes."""
        found = removal_findings.removal_findings(facts, self.nodes, dead=self.dead, provable=self.provable)
        if not self._empties(facts):
            yield from found
            return
        yield from (one for one in found if one.code != LEAVING_NODE_HAS_GUESTS)
        yield from emptying_findings(facts, self.nodes[0], EVERYBODY)

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        """Return what happens to the nodes and to their guests."""
        action = "powered off and permanently removed" if premise.runs else "permanently removed"
        nodes = f"{action} from the cluster: {listed(self.nodes)}"
        if premise.emptied:
            return (nodes, *drain_impact((premise.emptied,), until="started manually"))
        left = sorted(vmid for leaving in premise.leaving for vmid, _ in removal.guests_of(facts, leaving.pve_name))
        return (nodes, f"guests that stay down until they are recovered: {listed(left)}") if left else (nodes,)

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:
        """Return where its guests go."""
        node = self.nodes[0]
        return tuple(guest_verdicts(facts, node, EVERYBODY).rows(node)) if self._empties(facts) else ()

    def moved(self, premise: Premise) -> tuple[GuestMove, ...]:
        """Return where the guests are that were migrated."""
        return tuple(map(row_of, premise.emptied.migrations)) if premise.emptied else ()

    def _empties(self, facts: ClusterFacts) -> bool:
        return self.drain and removal.runs(facts, self.nodes, dead=self.dead)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return who leaves, who stays, and what quorum takes meanwhile."""
        record, timers = conf_of_record(facts), cluster_timers(facts)
        staying = tuple(name for name in expected.present(facts) if name not in self.nodes)
        if record is None or timers is None or not staying:
            raise Refused("the corosync membership could not be read from any node that would remain in the cluster")
        through = votes.least_risk_first(facts, staying)[0]
        runs = removal.runs(facts, self.nodes, dead=self.dead)
        fewer = removal.votes_to_expect(facts, self.nodes, device=not runs)
        pve_names = {node.name: node.pve_name for node in facts.nodes}
        sums = removal.votes_one_by_one(facts, self.nodes, device=not runs)
        verdicts = guest_verdicts(facts, self.nodes[0], EVERYBODY) if self._empties(facts) else None
        manager = ha_view(facts, membership(facts)).manager
        return Premise(
            leaving=tuple(
                Leaving(node, pve_names[node], through, staying, fewer, before, after)
                for node, before, after in zip(self.nodes, sums, sums[1:], strict=False)
            ),
            addresses={node: removal.address(facts, node) for node in self.nodes},
            away=tuple(name for name in expected.absent(facts) if name not in self.nodes),
            runs=runs,
            device=removal.device_to_remove(facts, self.nodes, runs=runs),
            within=timers.rejoin,
            emptied=emptied(facts, self.nodes[0], verdicts) if verdicts else None,
            jobs=tuple(jobs_back(verdicts)) if verdicts else (),
            rests=runs and manager is not None and self.nodes[0] in manager.maintenance_requested,
        )

    def lanes(self, premise: Premise) -> Iterator[Lane]:
        """Yield one lane: all of them out of the nodelist, as quorum may hang on it; then what is left of them."""
        steps: list[Step] = []
        for at, leaving in enumerate(premise.leaving):
            if premise.runs:
                steps.append(self._off(leaving, premise))
            if premise.emptied or premise.rests:
                steps.append(end_maintenance(leaving))
            steps.append(self._delnode(leaving, premise, others=self.nodes[at + 1 :]))
        steps.append(self._tidy(premise.leaving))
        first, rests = premise.leaving[0], premise.rests
        before = emptying(first, premise.emptied, premise.jobs, rests=rests) if premise.emptied else ()
        # The guests are verified while the node can still take them back, and again once the cluster has lost it.
        promises = premise.emptied.promises if premise.emptied else ()
        before = (*before, *guest_state.verification_step(promises, id=f"verify/{first.node}"))
        removing = self._without_device(steps, premise) if premise.device else steps
        yield Lane((*before, *removing, *guest_state.verification_step(promises)))

    def _without_device(self, steps: list[Step], premise: Premise) -> tuple[Step, ...]:
        """Return *steps* with the QDevice taken out: while all are online, or else once those who are not have left.

        After a node that was a member an even number gets it back.
        """
        staying, through, within = premise.leaving[0].staying, premise.leaving[0].through, premise.within
        if not premise.runs:
            last = () if device_later(premise) else (drop_qdevice_step(through, staying, within=within),)
            return (*steps, *last)
        title = f"remove the QDevice on {premise.device} (new total: {premise.leaving[0].before} votes)"
        drop = drop_qdevice_step(through, (*staying, *self.nodes), within=within, title=title)
        if len(staying) % 2:
            return (drop, *steps)
        again = restore_qdevice_step(through, premise.device, within=within)
        again = replace(again, title=f"{again.title} (new total: {premise.leaving[-1].after + 1} votes)")
        drop = replace(drop, act=(*able(through, staying, premise.device), *drop.act), restored_by=again.id)
        return (drop, *steps, again)

    def _off(self, leaving: Leaving, premise: Premise) -> Step:
        node, name = leaving.node, leaving.pve_name
        known = f"/etc/pve/nodes/{name}/ssh_known_hosts /etc/ssh/ssh_known_hosts"
        options = ("BatchMode=yes", "ConnectTimeout=10", f"HostKeyAlias={name}", f"UserKnownHostsFile={known}")
        argv = ("ssh", *(word for option in options for word in ("-o", option)), f"root@{premise.addresses[node]}")
        step = Step(
            id=f"off/{node}",
            title=f"shut down {node} and verify that it is powered off",
            reads=_PROOF | {Section.GUESTS},
            gate_reads=COPY_READS,
            gate=(
                partial(removal.empty, node=node, pve_name=name),
                partial(removal.well, staying=leaving.staying),
                partial(last_copy.copies_kept, nodes=(node,)),
            ),
            act=(
                Command(leaving.through, (*argv, "systemctl", "poweroff"), 30.0, note=f"ssh {name} systemctl poweroff"),
            ),
            done=(partial(removal.off_or_out, node=node),),
            timeout=_SHUTDOWN,
        )
        if premise.emptied is None:
            return step
        return replace(step, gate=(partial(left_by_ha, node=node), *step.gate), act=(power_off(node),))

    def _delnode(self, leaving: Leaving, premise: Premise, *, others: tuple[str, ...]) -> Step:
        node, staying = leaving.node, leaving.staying
        gate: tuple[Check, ...] = (partial(removal.out, names=(node,)), partial(expected.quorate, names=staying))
        if leaving.votes:
            everybody = (node, *others, *premise.away)
            gate = (partial(removal.out, names=everybody), partial(expected.members_are, names=staying))
        if not self.dead:
            gate = (partial(removal.empty, node=node, pve_name=leaving.pve_name), *gate)
        return delnode_step(leaving, gate=gate, within=premise.within, reads=_PROOF)

    def _tidy(self, gone: tuple[Leaving, ...]) -> Step:
        staying, names = gone[0].staying, [leaving.pve_name for leaving in gone]
        return Step(
            id="tidy",
            title=f"clean up /etc/pve for {listed(self.nodes)}: remove SSH keys and node directories without guests",
            reads=frozenset({Section.MENTIONS}),
            gate=(
                *(partial(removal.unlisted, pve_name=name, staying=staying) for name in names),
                partial(removal.well, staying=staying),
            ),
            act=tuple(
                Command(
                    gone[0].through,
                    ("/bin/sh", "-c", _TIDY, "pvefleet-tidy", name),
                    30.0,
                    note=f"rm -r /etc/pve/nodes/{name}; remove root@{name} from authorized_keys and known_hosts",
                )
                for name in names
            ),
            done=tuple(partial(removal.tidy, pve_name=name, staying=staying) for name in names),
            timeout=_LOOK,
        )
