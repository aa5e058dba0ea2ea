"""Steps that take guests over from a node that is down: jobs, disks, configurations, starts.

Each is one script for all guests of a node, because fifty guests must not take fifty round trips. What each guest comes
to is read from the cluster, never from the script.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cluster import cluster_health, departure
from pvefleet.cluster import detached_tasks as detached_rules
from pvefleet.cluster import expected_votes as expected
from pvefleet.cluster.verdict import Check
from pvefleet.core.formatting import listed
from pvefleet.engine import attempts
from pvefleet.engine.procedure import REFUSED, Command, Step
from pvefleet.facts.detached import FOLDER
from pvefleet.facts.section import Section
from pvefleet.failover import takeover
from pvefleet.failover.decision import Relocated
from pvefleet.guests import gates, replication_jobs
from pvefleet.guests.guest_lanes import PROGRAMS
from pvefleet.ha import ha_commands
from pvefleet.ha.ha_commands import GivenUp
from pvefleet.replication.replication_steps import COMMAND_SECONDS, WITHIN

PROOF = frozenset({Section.HA, Section.EVIDENCE})
"""What it takes to say that a node is down."""
FOLDERS = {"qemu": "qemu-server", "lxc": "lxc"}
"""Where a node has the configurations of its guests, by their type."""
_MOVE_SECONDS = 5.0
"""A rename in /etc/pve takes some milliseconds, and waits for the others in a cluster under load."""
VIEWS_SECONDS = 15.0
"""Until every node sees what was done in /etc/pve."""
_ROLLBACK_SECONDS = 60.0

# One that HA was to let go, and still has, is started by HA alone. What cannot be read proves nothing.
_HELD = """\
held() {
  [ -n "$1" ] && [ -e /etc/pve/ha/resources.cfg ] || return 1
  timeout 5 awk -v sid="$1" '
    /^[a-z]+:/ { mine = $1 $2 == sid; if (mine) held = 1 }
    mine && $1 == "state" { held = $2 != "ignored" }
    END { exit !held }' /etc/pve/ha/resources.cfg
  [ $? -ne 1 ]
}
"""

# Who is a member again has its guests back: nothing is taken from it. That is looked at anew before each of them,
# because from becoming a member to starting its guests a node takes seconds, and from here to the next line is none.
_MOVE = f"""\
set -u
{attempts.NOTE}{_HELD}
cd /etc/pve/nodes || exit
away=$1 moved=
shift
gone() {{
  [ -z "$away" ] || timeout 5 grep -q "\\"$away\\": *{{ *\\"id\\": *[0-9]*, *\\"online\\": *0[ ,}}]" ../.members
}}
while [ $# -ge 5 ]; do
  from=$1/$3 to=$2/$3 name=$4 sid=$5
  shift 5
  [ -e "$from" ] || continue
  # Its disks are not what they have to be.
  [ ! -e "{FOLDER}/back-$name" ] || continue
  if ! gone; then
    echo "$away has rejoined the cluster"
    [ -n "$moved" ] || exit {REFUSED}
    exit 1
  fi
  if held "$sid"; then
    echo "HA still manages $sid, so $from was not moved"
    [ -e "{FOLDER}/take-$name/exit" ] ||
      {{ note "take-$name" && echo "HA still manages $sid" >"{FOLDER}/take-$name/log"; }}
    echo 1 >"{FOLDER}/take-$name/exit"
    failed=1
    continue
  fi
  # It exits with 0 also where it has done nothing: what it has done is looked at.
  said=$(timeout {_MOVE_SECONDS:.0f} mv -n "$from" "$to" 2>&1)
  moved=yes
  [ ! -e "$to" ] || continue
  echo "could not move $from${{said:+: $said}}"
  note "take-$name" && echo "could not move the configuration file${{said:+: $said}}" >"{FOLDER}/take-$name/log"
  echo 1 >"{FOLDER}/take-$name/exit"
  failed=1
done
exit "${{failed:-0}}"
"""

_BACK = f"""\
{_HELD}
id=$1 sid=$2
shift 2
if held "$sid"; then echo "HA still manages $sid"; exit 1; fi
if ls /etc/pve/local/*/"$id.conf" >/dev/null 2>&1; then echo "guest $id is already on this node"; exit 1; fi
for snapshot; do zfs rollback -r "$snapshot" || exit; done
"""


def switch_step(
    name: str, jobs: Sequence[str], *, on: bool, through: str, gate: tuple[Check, ...] = (), until: str = ""
) -> Step:
    """Return the step that lets replication jobs run, or keeps them from it; *through* is a node with quorum."""
    verb, check = ("enable", replication_jobs.enabled) if on else ("disable", replication_jobs.disabled)
    return Step(
        id=name,
        title=f"{verb} {'replication job' if len(jobs) == 1 else 'replication jobs'} {listed(jobs)}",
        reads=frozenset({Section.REPLICATION_CONFIG}),
        gate=(partial(cluster_health.pmxcfs_writable, node=through), *gate),
        # A job that does not run overwrites nothing.
        allow_cached_facts=not on,
        act=tuple(Command(through, ("pvesr", verb, job), COMMAND_SECONDS) for job in jobs),
        done=tuple(partial(check, job=job) for job in jobs),
        timeout=WITHIN,
        restored_by=until,
    )


@dataclass(frozen=True, slots=True)
class Handover:
    """Whose guests are taken over.

    Attributes:
        since: when the node died, in seconds since the epoch.
        begun: what tells this failover from an earlier one of the same node.
        unheard: the members that nobody waits for, although they do not answer.
    """

    lost: str
    through: str
    pve_names: Mapping[str, str]
    since: int
    begun: str = ""
    unheard: tuple[str, ...] = ()

    @property
    def key(self) -> str:
        """What is in the names of all that is done for its guests."""
        return f"{self.since}{self.begun and '-'}{self.begun}"

    def take(self, guests: Sequence[Relocated]) -> Iterator[Command]:
        """Yield the commands that move the guests' configurations to the nodes that take them.

        Whose disks were taken back is moved by the node that has done that: it knows whether it has failed.
        """
        by: dict[str, list[Relocated]] = {}
        for one in guests:
            by.setdefault(one.target if one.back else self.through, []).append(one)
        for number, (node, those) in enumerate(by.items()):
            # Once any was moved the step has acted, whatever is refused behind that.
            yield replace(self.move(those), node=node, may_refuse=number == 0)

    def move(self, guests: Sequence[Relocated], *, back: bool = False) -> Command:
        """Return the command that moves the guests' configurations to the nodes that take them, or back."""
        words, shown = [], []
        for one in guests:
            path = f"{FOLDERS[one.type]}/{one.vmid}.conf"
            way = (self.pve_names[self.lost], self.pve_names[one.target])
            way = (way[1], way[0]) if back else way
            words += [*way, path, f"{one.vmid}-{self.key}{'-home' if back else ''}", "" if back else one.ha]
            shown.append(f"mv -n {way[0]}/{path} {way[1]}/{path}")
        return Command(
            self.through,
            ("/bin/sh", "-c", _MOVE, "pvefleet-move", "" if back else self.pve_names[self.lost], *words),
            _MOVE_SECONDS * (2 * len(guests) + 1),
            note=f"in /etc/pve/nodes: {'; '.join(shown)}",
            may_refuse=True,
        )


def release_step(released: Sequence[tuple[str, str]], handover: Handover, given_up: Sequence[GivenUp] = ()) -> Step:
    """Return the step that takes guests from HA, which would not let them be moved or started by hand.

    One that HA does not let go stays where it is. *released* are HA's names for them, each with what HA is to do with
    it: that is put back where the step is undone. *given_up* are those that HA has in error.
    """
    sids = tuple(sid for sid, _ in released)
    writable = partial(cluster_health.pmxcfs_writable, node=handover.through)
    home = partial(gates.still_on, node=handover.lost, vmids=tuple(int(sid.partition(":")[2]) for sid in sids))
    back = Step(
        id="ha/back",
        title=f"return {listed(sids)} to HA management",
        reads=frozenset({Section.HA}),
        gate=(writable, home),
        act=ha_commands.look_after(handover.through, dict(released), given_up),
        done=tuple(partial(ha_commands.has_state, sid=sid, state=state) for sid, state in released),
        timeout=WITHIN,
    )
    return Step(
        id="ha/ignore",
        title=f"set the HA state of {listed(sids)} to ignored{ha_commands.told(given_up)}",
        reads=frozenset({Section.HA, Section.TASKS}),
        gate_reads=PROOF,
        gate=(writable, partial(expected.absent_proven, names=(handover.lost,))),
        act=(ha_commands.ignore(handover.through, sids, given_up, key=handover.key),),
        done=(partial(takeover.left_by_ha, sids=sids, key=handover.key),),
        timeout=WITHIN,
        undo=back,
    )


def back_step(node: str, guests: Sequence[Relocated], handover: Handover) -> Step:
    """Return the step that takes disks back to the last moment that all of their guest's disks have in common.

    A guest for which that fails is left where it is, and keeps no other.
    """
    vmids = tuple(one.vmid for one in guests)
    return Step(
        id=f"back/{node}",
        title=f"roll back the disks of {numbers(guests)} on {node} to their last common snapshot",
        reads=frozenset({Section.ZFS, Section.TASKS}),
        gate_reads=PROOF,
        gate=(
            partial(expected.absent_proven, names=(handover.lost,)),
            partial(departure.still_away, lost=handover.lost, since=handover.since),
            partial(gates.still_on, node=handover.lost, vmids=vmids),
        ),
        act=tuple(_roll_back(one, handover) for one in guests),
        done=(partial(takeover.taken_back, node=node, guests=tuple(guests), lost=handover.lost, key=handover.key),),
        timeout=VIEWS_SECONDS,
    )


def _roll_back(guest: Relocated, handover: Handover) -> Command:
    snapshots = [f"{dataset}@{guest.snapshot}" for dataset in guest.back]
    return attempts.attempt(
        guest.target,
        takeover.task_name("back", guest, handover.key),
        ("/bin/sh", "-c", _BACK, "pvefleet-back", str(guest.vmid), guest.ha, *snapshots),
        seconds=_ROLLBACK_SECONDS * len(snapshots),
        note="; ".join(f"zfs rollback -r {full}" for full in snapshots),
    )


def take_step(guests: Sequence[Relocated], handover: Handover) -> Step:
    """Return the step that moves the guests' configurations: from then on the other nodes own them."""
    targets = sorted({one.target for one in guests})
    return Step(
        id="take",
        title=f"move the configuration of {numbers(guests)} from {handover.lost} to {', '.join(targets)}",
        reads=frozenset({Section.GUESTS, Section.TASKS}),
        gate_reads=PROOF,
        gate=(
            partial(expected.absent_proven, names=(handover.lost,)),
            partial(departure.still_away, lost=handover.lost, since=handover.since),
            partial(cluster_health.pmxcfs_writable, node=handover.through),
            partial(gates.all_heard, but=handover.unheard),
            partial(takeover.not_elsewhere, lost=handover.lost, guests=tuple(guests)),
            partial(gates.runs_nowhere_else, guests=tuple(guests)),
        ),
        act=tuple(handover.take(guests)),
        done=(partial(takeover.gone_or_failed, guests=tuple(guests), lost=handover.lost, key=handover.key),),
        timeout=VIEWS_SECONDS,
        undo=_give_back_step(guests, handover),
    )


def _give_back_step(guests: Sequence[Relocated], handover: Handover) -> Step:
    """Return the step that gives the configurations back, as long as no guest has written anything on its new node.

    Nor may any of them be about to: a start that was begun goes on, whoever has ended meanwhile.
    """
    starts = [(one.target, takeover.task_name("start", one, handover.key)) for one in guests if one.start]
    return Step(
        id="take/back",
        title=f"move the configuration of {numbers(guests)} back to {handover.lost}",
        reads=frozenset({Section.GUESTS}),
        gate_reads=frozenset({Section.ZFS, Section.TASKS}),
        gate=(
            partial(cluster_health.pmxcfs_writable, node=handover.through),
            *(partial(detached_rules.idle, node=node, task=name) for node, name in starts),
            partial(takeover.untouched, guests=tuple(guests), lost=handover.lost),
        ),
        act=(handover.move(guests, back=True),),
        done=(partial(gates.still_on, node=handover.lost, vmids=tuple(one.vmid for one in guests)),),
        timeout=VIEWS_SECONDS,
    )


def unlock_step(guests: Sequence[Relocated], handover: Handover) -> Step:
    """Return the step that takes off the locks of tasks that died with the node."""
    return Step(
        id="unlock",
        title=f"remove the stale lock from {numbers(guests)}",
        reads=frozenset({Section.GUEST_MARKS, Section.TASKS}),
        gate=(),
        act=tuple(
            attempts.attempt(
                one.target,
                takeover.task_name("unlock", one, handover.key),
                (PROGRAMS[one.type], "unlock", str(one.vmid)),
                seconds=COMMAND_SECONDS,
            )
            for one in guests
        ),
        done=tuple(
            partial(takeover.unlocked_or_failed, guest=one, lost=handover.lost, key=handover.key) for one in guests
        ),
        timeout=VIEWS_SECONDS,
    )


def numbers(guests: Sequence[Relocated]) -> str:
    """Return the guests by their numbers: ``guest 101``, ``guests 101, 100``."""
    return gates.numbers([one.vmid for one in guests])
