"""``cluster.remove``: permanently remove one running node, or several dead nodes together.

A running node is emptied and shut down first. ``pvecm delnode`` checks neither for guests nor whether the node is
alive, so this procedure does. Before anything is deleted, the configuration that refers to the node is backed up on
every other node.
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
from pvefleet.core.stored_names import stored_as
from pvefleet.drain.checks import left_by_ha
from pvefleet.drain.emptying import READS, Emptied, drain_impact, emptied, emptying_findings
from pvefleet.drain.going_down import power_off
from pvefleet.drain.guest_verdicts import guest_verdicts
from pvefleet.engine.procedure import Command, Lane, Procedure, Step
from pvefleet.engine.special_hosts import SpecialHosts
from pvefleet.evidence.checks import sentence
from pvefleet.facts.cluster_facts import ClusterFacts
from pvefleet.facts.departure import EVIDENCE
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.mentions import MENTIONS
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
"""Seconds allowed for a node without guests to shut down and be confirmed off."""
_LOOK = 15.0
_PROOF = frozenset({HA, EVIDENCE})

_TIDY = f"""\
set -u
umask 077
name=$1 folder=/etc/pve/nodes/$1
if [ -d "$folder" ]; then
  guests=$(find "$folder" -name '*.conf' '(' -path '*/qemu-server/*' -o -path '*/lxc/*' ')') || exit 1
  if [ -z "$guests" ]; then
    # rmdir fails on a non-empty directory, which protects a guest configuration that has appeared since the check.
    for inner in "$folder/qemu-server" "$folder/lxc"; do
      [ ! -d "$inner" ] || {{ find "$inner" -type f ! -name '*.conf' -delete; rmdir "$inner"; }} || exit 1
    done
    rm -r "$folder"
  else
    echo "$folder was kept because it contains guest configurations"
  fi
fi
without() {{
  # without FILE PROGRAM: filter FILE through an awk program. FILE is replaced atomically, or left unchanged.
  [ -f "$1" ] || return 0
  all=$(timeout 5 {READ_WHOLE} if="$1") && [ -n "$all" ] || return 1
  printf '%s\\n' "$all" | awk -v name="$name" "$2" >"$1.pvefleet" && [ -s "$1.pvefleet" ] ||
    {{ rm -f "$1.pvefleet"; return 1; }}
  if cmp -s "$1" "$1.pvefleet"; then rm -f "$1.pvefleet"; else mv -T "$1.pvefleet" "$1"; fi
}}
without /etc/pve/priv/authorized_keys '$NF != "root@" name'
# The IP address of the node has a separate line with the same key. Keep that line if a cloned node shares the key.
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
    """The facts on which the plan of a removal depends.

    Attributes:
        leaving: the nodes to remove, in order.
        addresses: the address of each of those nodes, by name.
        away: the other nodes in the nodelist that are offline.
        runs: whether the node is a member and must therefore be shut down first.
        device: the QNetd server of the QDevice to remove; empty if there is no QDevice, or if it is kept.
        within: seconds to wait for quorum and a writable /etc/pve.
        emptied: the plan for draining the node; None if no drain was requested.
        jobs: the replication jobs of the drained guests, some of which will then target the node. Each group is deleted
            in one step.
        rests: whether the node is already in HA maintenance mode, which must be disabled while HA still knows the node.
    """

    leaving: tuple[Leaving, ...]
    addresses: Mapping[str, str]
    away: tuple[str, ...]
    runs: bool = field(metadata=stored_as("runs"))
    device: str
    within: float = field(metadata=stored_as("within"))
    emptied: Emptied | None = None
    jobs: tuple[Jobs, ...] = field(default=(), compare=False)
    rests: bool = field(default=False, metadata=stored_as("rests"))


def device_later(premise: Premise) -> tuple[str, ...]:
    """Return the follow-up note for a QDevice that must be removed, but cannot be while other nodes are offline."""
    if premise.runs or not premise.device or not premise.away:
        return ()
    offline = ", ".join(premise.away)
    return (
        "The QDevice is still set up for the previous number of nodes. "
        f"Bring {offline} back online, then remove the QDevice: {PROGRAM} cluster.qdevice-remove",
    )


@dataclass(frozen=True, slots=True)
class RemoveNode(Procedure[Premise]):
    """Remove nodes from the cluster.

    Attributes:
        nodes: the nodes to remove. Several are allowed only if they are dead.
        dead: whether the nodes are permanently down. Otherwise, the single node is shut down first.
        provable: whether every node has a BMC that can confirm that it is powered off.
        off: pairs of a node and how the operator knows that it is off, for nodes that no BMC can confirm.
        drain: whether to migrate the node's guests to other nodes first.
    """

    name: ClassVar[str] = "cluster.remove"
    reads: ClassVar[frozenset[Section]] = _PROOF | {MENTIONS} | READS
    keeps_backup: ClassVar[bool] = True
    premise_type: ClassVar[type[Premise]] = Premise

    nodes: tuple[str, ...]
    dead: bool = False
    provable: bool = False
    off: tuple[tuple[str, str], ...] = ()
    drain: bool = field(default=False, kw_only=True)

    @property
    def summary(self) -> str:
        return f"remove {', '.join(self.nodes)} from the cluster"

    @property
    def next_command(self) -> str:
        return f"{PROGRAM} cluster.status"

    @property
    def operator_statements(self) -> Mapping[str, OperatorStatement]:
        return {node: OperatorStatement(sentence(node), how) for node, how in self.off}

    @property
    def special_hosts(self) -> SpecialHosts:
        """The nodes that leave before the run ends, and therefore hold neither the lease nor the run journal.

        A node that is drained first needs both for the drain. It releases the lease when it shuts down.
        """
        return SpecialHosts(departing=() if self.drain else self.nodes)

    @property
    def optional_for_undo(self) -> tuple[str, ...]:
        """The drained node, which may already be powered off."""
        return self.nodes if self.drain else ()

    @property
    def switched_off(self) -> tuple[str, ...]:
        """The drained node, which the run powers off."""
        return self.optional_for_undo

    def confirmation_text(self, premise: Premise | None) -> str:  # noqa: ARG002
        """Return the statements that the nodes are off or, without such statements, the nodes to remove."""
        return ", ".join(sentence(node) for node, _ in self.off) or f"remove {', '.join(self.nodes)}"

    @property
    def general_notes(self) -> tuple[str, ...]:
        """The follow-up notes that do not depend on the premise."""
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
        """Return the general notes, plus notes on a QDevice that is not yet removed and on deleted replication jobs."""
        jobs = [job.id for group in premise.jobs for job in group]
        deleted_jobs_note = (
            f"Replication jobs that targeted {self.nodes[0]} after the migration were deleted (possibly "
            f"{', '.join(jobs)}). Check the remaining jobs: {PROGRAM} replication.status"
        )
        return (*self.general_notes, *device_later(premise), *((deleted_jobs_note,) if jobs else ()))

    @property
    def after_undo(self) -> tuple[str, ...]:
        """How to bring back a node that was shut down or removed from the nodelist."""
        names = ",".join(self.nodes)
        return (
            f"Power on {names} again. A node that was already removed from the nodelist must be reset and joined "
            f"again: {PROGRAM} -H {names} cluster.reset; {PROGRAM} -H {names} cluster.join",
        )

    def findings(self, facts: ClusterFacts) -> Iterator[Finding]:
        """Yield the blockers of the removal, and the settings that refer to the nodes."""
        found = removal_findings.removal_findings(facts, self.nodes, dead=self.dead, provable=self.provable)
        if not self._empties(facts):
            yield from found
            return
        yield from (finding for finding in found if finding.code != LEAVING_NODE_HAS_GUESTS)
        yield from emptying_findings(facts, self.nodes[0], EVERYBODY)

    def impact(self, premise: Premise, facts: ClusterFacts) -> tuple[str, ...]:
        action = "powered off and permanently removed" if premise.runs else "permanently removed"
        nodes = f"{action} from the cluster: {listed(self.nodes)}"
        if premise.emptied:
            return (nodes, *drain_impact((premise.emptied,), until="started manually"))
        stranded = sorted(vmid for leaving in premise.leaving for vmid, _ in removal.guests_of(facts, leaving.pve_name))
        return (nodes, f"guests that stay down until they are recovered: {listed(stranded)}") if stranded else (nodes,)

    def guest_moves(self, facts: ClusterFacts) -> tuple[GuestMove, ...]:
        node = self.nodes[0]
        return tuple(guest_verdicts(facts, node, EVERYBODY).rows(node)) if self._empties(facts) else ()

    def moved(self, premise: Premise) -> tuple[GuestMove, ...]:
        return tuple(map(row_of, premise.emptied.migrations)) if premise.emptied else ()

    def _empties(self, facts: ClusterFacts) -> bool:
        return self.drain and removal.runs(facts, self.nodes, dead=self.dead)

    def premise(self, facts: ClusterFacts) -> Premise:
        """Return the leaving and remaining nodes, and the votes needed for quorum during the removal."""
        record, timers = conf_of_record(facts), cluster_timers(facts)
        staying = tuple(name for name in expected.present(facts) if name not in self.nodes)
        if record is None or timers is None or not staying:
            raise Refused("the corosync membership could not be read from any node that would remain in the cluster")
        through = votes.least_risk_first(facts, staying)[0]
        runs = removal.runs(facts, self.nodes, dead=self.dead)
        lowered_votes = removal.votes_to_expect(facts, self.nodes, device=not runs)
        pve_names = {node.name: node.pve_name for node in facts.nodes}
        vote_totals = removal.votes_one_by_one(facts, self.nodes, device=not runs)
        verdicts = guest_verdicts(facts, self.nodes[0], EVERYBODY) if self._empties(facts) else None
        manager = ha_view(facts, membership(facts)).manager
        return Premise(
            leaving=tuple(
                Leaving(node, pve_names[node], through, staying, lowered_votes, before, after)
                for node, before, after in zip(self.nodes, vote_totals, vote_totals[1:], strict=False)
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
        """Yield one lane that removes all nodes from the nodelist, since quorum may depend on that, then cleans up."""
        steps: list[Step] = []
        for index, leaving in enumerate(premise.leaving):
            if premise.runs:
                steps.append(self._off(leaving, premise))
            if premise.emptied or premise.rests:
                steps.append(end_maintenance(leaving))
            steps.append(self._delnode(leaving, premise, others=self.nodes[index + 1 :]))
        steps.append(self._tidy(premise.leaving))
        first, in_maintenance = premise.leaving[0], premise.rests
        before = emptying(first, premise.emptied, premise.jobs, rests=in_maintenance) if premise.emptied else ()
        # Verify the guests while they can still be moved back to the node, and again after the node is removed.
        promises = premise.emptied.promises if premise.emptied else ()
        before = (*before, *guest_state.verification_step(promises, id=f"verify/{first.node}"))
        removing = self._without_device(steps, premise) if premise.device else steps
        yield Lane((*before, *removing, *guest_state.verification_step(promises)))

    def _without_device(self, steps: list[Step], premise: Premise) -> tuple[Step, ...]:
        """Return *steps* plus the removal of the QDevice: first if the node is running, last if the nodes are down.

        After a running node is removed, the QDevice is set up again if an even number of nodes remains.
        """
        staying, through, timeout = premise.leaving[0].staying, premise.leaving[0].through, premise.within
        if not premise.runs:
            last = () if device_later(premise) else (drop_qdevice_step(through, staying, within=timeout),)
            return (*steps, *last)
        title = f"remove the QDevice on {premise.device} (new total: {premise.leaving[0].before} votes)"
        drop = drop_qdevice_step(through, (*staying, *self.nodes), within=timeout, title=title)
        if len(staying) % 2:
            return (drop, *steps)
        restore = restore_qdevice_step(through, premise.device, within=timeout)
        restore = replace(restore, title=f"{restore.title} (new total: {premise.leaving[-1].after + 1} votes)")
        drop = replace(drop, act=(*able(through, staying, premise.device), *drop.act), restored_by=restore.id)
        return (drop, *steps, restore)

    def _off(self, leaving: Leaving, premise: Premise) -> Step:
        node, name = leaving.node, leaving.pve_name
        known_hosts = f"/etc/pve/nodes/{name}/ssh_known_hosts /etc/ssh/ssh_known_hosts"
        options = ("BatchMode=yes", "ConnectTimeout=10", f"HostKeyAlias={name}", f"UserKnownHostsFile={known_hosts}")
        argv = (
            "ssh",
            *(argument for option in options for argument in ("-o", option)),
            f"root@{premise.addresses[node]}",
        )
        step = Step(
            id=f"off/{node}",
            title=f"shut down {node} and verify that it is powered off",
            reads=_PROOF | {GUESTS},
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
            must_be_down = (node, *others, *premise.away)
            gate = (partial(removal.out, names=must_be_down), partial(expected.members_are, names=staying))
        if not self.dead:
            gate = (partial(removal.empty, node=node, pve_name=leaving.pve_name), *gate)
        return delnode_step(leaving, gate=gate, within=premise.within, reads=_PROOF)

    def _tidy(self, gone: tuple[Leaving, ...]) -> Step:
        staying, names = gone[0].staying, [leaving.pve_name for leaving in gone]
        return Step(
            id="tidy",
            title=f"clean up /etc/pve for {listed(self.nodes)}: remove SSH keys and node directories without guests",
            reads=frozenset({MENTIONS}),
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
