"""The step that removes a node from the corosync nodelist, used by every removal and by the undo of a join."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from pvefleet.core.formatting import count
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.engine import expected_findings
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.steps import ActionStep, OnResume, Revert
from pvefleet.features.corosync.rollback_timer import LOCK_FUNCTIONS
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.membership import join_checks as joining
from pvefleet.features.membership import removal
from pvefleet.model.runs import detached_tasks as detached
from pvefleet.model.verdict import Check

_TIMEOUT = 240.0
"""Timeout of the script. A delnode takes up to 18 s, and another process's stale lock expires within two minutes."""

_DELNODE = shell_script(__package__, "delnode.sh", LOCK_FUNCTIONS, REFUSED=REFUSED)


@dataclass(frozen=True, slots=True)
class LeavingNode:
    """A node to remove from the nodelist, and the member that removes it.

    Attributes:
        through: the member that runs ``pvecm``.
        staying: the members that must keep running without the node.
        votes: the expected votes to set whenever the remaining members lack quorum; 0 never changes them. Use a nonzero
            value only with a gate that proves that no other partition can be quorate.
        before: total votes with the node in the nodelist; 0 if not calculated.
        after: total votes without the node.
    """

    node: str
    pve_name: str
    through: str
    staying: tuple[str, ...]
    votes: int = 0
    before: int = 0
    after: int = 0


def delnode_step(
    leaving: LeavingNode,
    *,
    gate: tuple[Check, ...],
    timeout: float,
    id: str = "",
    title: str = "",
    done: Check | None = None,
    gate_timeout: float = 0.0,
    is_leftover: bool = False,
) -> ActionStep:
    """Return the step that removes a node from the nodelist.

    *gate* must prove that this is safe: the node is powered off, or never became a member. *id*, *title* and *done*
    replace those of an ordinary removal. With *is_leftover*, the entry rarely exists.
    """
    name, votes = leaving.pve_name, leaving.votes
    native = f"pvecm delnode {name}"
    expect = f"corosync-quorumtool -e {votes}"
    quorum = leaving.after // 2 + 1
    counted = f" (new total: {count(leaving.after, 'vote')} instead of {leaving.before}, quorum: {quorum})"
    return ActionStep(
        id=id or f"delnode/{leaving.node}",
        title=title or f"remove {leaving.node} from the corosync nodelist{counted if leaving.before else ''}",
        gate=gate,
        gate_timeout=gate_timeout,
        allow_cached_facts=is_leftover,
        act=(
            Command(
                leaving.through,
                ("/bin/sh", "-c", _DELNODE, "pvefleet-delnode", name, str(votes)),
                _TIMEOUT,
                note=f"{expect}; {native}; {expect}" if votes else native,
                may_refuse=True,
            ),
        ),
        gives_quorum=ReleasedStarts(leaving.staying),
        done=(done or partial(removal.is_removed_from_nodelist, pve_name=name, staying=leaving.staying),),
        settled=(partial(removal.are_remaining_nodes_healthy, staying=leaving.staying),),
        timeout=timeout,
        expects=expected_findings.nodelist_change(leaving.node),
        hidden_if_done=is_leftover,
        on_resume=OnResume.REPEAT if is_leftover else OnResume.REQUIRE,
        revert=Revert.not_needed() if is_leftover else None,
    )


def clear_stale_entry_step(
    leaving: LeavingNode, *, timeout: float, id: str = "", done: Check | None = None
) -> ActionStep:
    """Return the step that removes the stale nodelist entry of an incomplete join, so that the node can join again.

    The node itself must report that it is in no cluster, which proves that it cannot be part of any quorum.
    """
    node = leaving.node
    return delnode_step(
        leaving,
        id=id or f"clear/{node}",
        title=f"remove the stale nodelist entry of {node}",
        gate=(
            partial(detached.is_not_running, node=node, task=joining.JOIN_TASK),
            partial(joining.has_stale_entry, node=node),
            partial(joining.members_see_each_other, others=leaving.staying),
        ),
        done=done or partial(joining.has_no_stale_entry, node=node),
        timeout=timeout,
        is_leftover=True,
    )


def clear_for_qdevice_step(leaving: LeavingNode, *, timeout: float) -> ActionStep:
    """Return a :func:`clear_stale_entry_step` that unblocks removing a QDevice.

    Without a QDevice, the join clears the entry.
    """
    done = partial(joining.allows_qdevice_removal, node=leaving.node, members=leaving.staying)
    return clear_stale_entry_step(leaving, timeout=timeout, id=f"unlist/{leaving.node}", done=done)
