"""Taking a node out of the nodelist: the one step that every removal ends in, and every join that is taken back.

``pvecm delnode`` needs quorum, and its reload counts the votes of the new nodelist. Where more nodes are down, quorum
is gone again at once. Then Proxmox VE cannot give up its own lock, which keeps the next delnode out for two minutes. So
the votes are set anew right behind it, and we give up the lock: it is known by its time, and without quorum nobody else
can have taken it.
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import partial

from pvefleet.cluster import detached_tasks as detached
from pvefleet.cluster import removal
from pvefleet.cluster.verdict import Check
from pvefleet.core.formatting import count
from pvefleet.corosync.fallback import LOCK
from pvefleet.engine.procedure import REFUSED, Command, Step
from pvefleet.facts.section import Section
from pvefleet.joining import checks as joining

_SECONDS = 240.0
"""A delnode takes up to 18 s, and somebody else's lock is left over for two minutes at the most."""

_DELNODE = f"""\
set -u
umask 077
{LOCK}name=$1 votes=$2
writable() {{ [ "$(timeout 5 stat -c %A /etc/pve/local 2>/dev/null)" = lrwxr-xr-x ]; }}
locked() {{ timeout 5 test -d "$lock"; }}
listed() {{ timeout 5 grep -q "^[[:space:]]*name:[[:space:]]*$name\\$" /etc/pve/corosync.conf; }}
enough() {{
  # Without quorum, and where that was asked for: as many votes are expected as there are.
  [ "$votes" -gt 0 ] || return 0
  timeout 5 corosync-quorumtool -s >/dev/null 2>&1 || timeout 5 corosync-quorumtool -e "$votes"
  tries=40
  until writable; do
    tries=$((tries - 1))
    [ "$tries" -gt 0 ] || return 0
    sleep 0.5
  done
}}
enough
# An earlier delnode that was killed may have left it.
release
tries=130
while locked && [ "$tries" -gt 0 ]; do
  # Somebody else's: Proxmox VE's own way to ask whether it is left over.
  timeout 5 touch -d @0 "$lock" 2>/dev/null
  tries=$((tries - 1))
  sleep 1
done
pvecm delnode "$name"
said=$?
if [ "$said" -ne 0 ] && [ "$votes" -eq 0 ] && listed; then exit {REFUSED}; fi
if locked && ! writable; then timeout 5 stat -c %Y "$lock" >"$mine"; fi
enough
release
exit "$said"
"""


@dataclass(frozen=True, slots=True)
class Leaving:
    """Who leaves, and who sees to it.

    Attributes:
        through: the member that runs ``pvecm``.
        staying: the members that must run without it.
        votes: so many are expected wherever those who stay have no quorum; 0 leaves quorum alone. Only for a caller
            whose gate proves that nobody else can have it.
        before: what the votes come to while the nodelist has the node; 0 where nobody has counted.
        after: and without it.
    """

    node: str
    pve_name: str
    through: str
    staying: tuple[str, ...]
    votes: int = 0
    before: int = 0
    after: int = 0


def delnode_step(
    leaving: Leaving,
    *,
    gate: tuple[Check, ...],
    within: float,
    reads: frozenset[Section] = frozenset(),
) -> Step:
    """Return the step that takes a node out of the nodelist.

    The *gate* proves that it may: that the node is off, or has never become a member.
    """
    name, votes = leaving.pve_name, leaving.votes
    native = f"pvecm delnode {name}"
    expect = f"corosync-quorumtool -e {votes}"
    quorum = leaving.after // 2 + 1
    counted = f" (new total: {count(leaving.after, 'vote')} instead of {leaving.before}, quorum: {quorum})"
    return Step(
        id=f"delnode/{leaving.node}",
        title=f"remove {leaving.node} from the corosync nodelist{counted if leaving.before else ''}",
        reads=reads,
        gate=gate,
        act=(
            Command(
                leaving.through,
                ("/bin/sh", "-c", _DELNODE, "pvefleet-delnode", name, str(votes)),
                _SECONDS,
                note=f"{expect}; {native}; {expect}" if votes else native,
                may_refuse=True,
            ),
        ),
        done=(partial(removal.unlisted, pve_name=name, staying=leaving.staying),),
        settled=(partial(removal.well, staying=leaving.staying),),
        timeout=within,
    )


def clear_step(leaving: Leaving, *, within: float) -> Step:
    """Return the step that takes the node out, so that it can join again.

    The node itself has to say that it is in no cluster: then it can have quorum with nobody.
    """
    node = leaving.node
    step = delnode_step(
        leaving,
        reads=frozenset({Section.PREFLIGHT, Section.TASKS}),
        gate=(
            partial(detached.idle, node=node, task=joining.TASK),
            partial(joining.half_listed, node=node),
            partial(joining.others_together, others=leaving.staying),
        ),
        within=within,
    )
    title = f"remove the stale nodelist entry that an incomplete join of {node} left behind"
    done = (partial(joining.not_half_listed, node=node),)
    return replace(step, id=f"clear/{node}", title=title, done=done, is_cleanup=True, allow_cached_facts=True)


def unlist_step(leaving: Leaving, *, within: float) -> Step:
    """Return the same for a QDevice that has to go: without one, a node that is still listed is left to its join."""
    done = (partial(joining.frees_device, node=leaving.node, members=leaving.staying),)
    return replace(clear_step(leaving, within=within), id=f"unlist/{leaving.node}", done=done)
