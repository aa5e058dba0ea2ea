"""``cluster.reset``: remove the cluster configuration from a node that is not a member, so that it can join again."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

from pvefleet.core.advice import NextStep, pvefleet_step, remark, suggest
from pvefleet.core.finding import Finding
from pvefleet.core.formatting import listed
from pvefleet.core.node_runtime.revert_timer import ARM_RUN_TIMER
from pvefleet.core.node_runtime.scripts import shell_script
from pvefleet.core.stored_names import stored_as
from pvefleet.core.task_call import TaskCall
from pvefleet.engine import detached, expected_findings
from pvefleet.engine.commands import REFUSED, Command
from pvefleet.engine.lanes import Lane
from pvefleet.engine.outcome import Outcome
from pvefleet.engine.procedure import Confirmation, Procedure, Traits
from pvefleet.engine.steps import ActionStep, Step
from pvefleet.facts.agent import alerts, black_box
from pvefleet.facts.runs.detached import UNIT
from pvefleet.facts.section import STANDBYS
from pvefleet.features.access.prepare.local_key import KEYS_DIR
from pvefleet.features.guests.steps.released_starts import ReleasedStarts
from pvefleet.features.membership import kept_guests, reset_checks
from pvefleet.features.membership.join_checks import JOIN_TASK
from pvefleet.features.membership.remove import RemoveNode, RemovePremise, deferred_qdevice_note
from pvefleet.features.membership.separated_guests import guest_confs, release_steps
from pvefleet.model.cluster import Cluster
from pvefleet.model.membership import is_in_nodelist
from pvefleet.model.nodes.separated import separated_nodes
from pvefleet.model.runs import detached_tasks

_POLL_TIMEOUT = 20.0
_RESET_TIMEOUT = 180.0
"""Timeout of reset.sh. Stopping the services has taken as long as 22 s, and the LRM can be slow to stop."""


def start_reset(
    node: str,
    storages: Sequence[str],
    deletable_guests: Sequence[int] = (),
    login_keys: Sequence[str] | None = None,
    onboot_off: Sequence[int] = (),
) -> Command:
    """Return the command that starts reset.sh as a detached task. For *login_keys*, see ``ResetNode``."""
    script = shell_script(
        __package__,
        "reset.sh",
        ARM_RUN_TIMER,
        f"remove_metrics() {alerts.REMOVE_METRICS}",
        ONBOOT_OFF=" ".join(map(str, onboot_off)),
        LOGIN_KEYS=" ".join(login_keys or ()),
        DROP_ROOT_KEYS="" if login_keys is None else "yes",
        GUARD_SECONDS=round(_RESET_TIMEOUT + 20),
        JOIN_UNIT=f"{UNIT}{JOIN_TASK}",
        DELETED_FILES=" ".join(reset_checks.DELETED_FILES),
        AGENT_KEYS=f"{KEYS_DIR}/authorized_keys.root",
        AGENT_KEY_PREFIX=black_box.KEY_COMMENT_PREFIX,
        BLACK_BOX_UNIT=black_box.UNIT,
        BLACK_BOX_FILES=(
            f"{black_box.FOLDER}/blackbox.zip {black_box.LAST_SEEN} {black_box.PEERS} {black_box.LAST_HEALTHY}"
        ),
        ALERT_FILES=f"{alerts.ALERTS_DIRECTORY} {alerts.WAIVERS_FILE} {alerts.OBJECTIVES_FILE} {alerts.STANDBYS_FILE}",
        REFUSED=REFUSED,
    )
    argv = ("/bin/sh", "-c", script, "pvefleet-separate", ",".join(map(str, deletable_guests)), *storages)
    note = (
        "stop pve-cluster and corosync; pmxcfs -l; clear onboot of guests that may run elsewhere; disable the shared "
        "storages; remove corosync.conf, authkey, the other nodes' directories and root keys, the black box and the "
        "alert settings; start pve-cluster"
    )
    return detached.start(node, reset_checks.RESET_TASK, argv, seconds=_RESET_TIMEOUT, note=note)


@dataclass(frozen=True, slots=True)
class ResetPremise:
    """The facts on which the plan of a reset depends.

    Attributes:
        storages: the node's storages that the cluster also uses.
        removal: the premise for removing the node from the nodelist; None if this run does not remove it.
        deletable_guests: other nodes' guests whose configuration may be deleted from the node, because the cluster has
            it too.
        isolated: true if the reset runs on the node's console and no other node can be notified.
        departed_guests: the guests that the cluster still assigns to the node, and that the node keeps.
        onboot_off: the node's guests that lose ``onboot``, because they may run elsewhere.
    """

    storages: tuple[str, ...]
    removal: RemovePremise | None
    deletable_guests: tuple[int, ...] = field(default=(), metadata=stored_as("elsewhere"))
    isolated: bool = field(default=False, metadata=stored_as("untold"))
    departed_guests: tuple[int, ...] = ()
    onboot_off: tuple[int, ...] = ()


@dataclass(frozen=True, slots=True)
class ResetNode(Procedure[ResetPremise]):
    """Remove the cluster configuration from a node and make it standalone.

    Attributes:
        accepted: the accepted risks, as ``CODE:SUBJECT``.
        login_keys: the public keys, in base64, that pvefleet may log in with. They stay authorized even if they belong
            to a member. None if they are unknown: then /etc/pve/priv/authorized_keys is left unchanged.
    """

    name = "cluster.reset"
    extra_reads = frozenset({STANDBYS})
    traits = Traits(keeps_backup=True, edits_cluster_files=False)

    node: str
    accepted: tuple[str, ...] = ()
    login_keys: tuple[str, ...] | None = None

    @property
    def summary(self) -> str:
        return f"separate {self.node} from its cluster"

    def confirmation(self, premise: ResetPremise | None) -> Confirmation:  # noqa: ARG002
        return Confirmation(f"reset {self.node}")

    def advice(self, outcome: Outcome[ResetPremise]) -> Iterator[NextStep]:
        if not outcome.applied:
            return
        yield remark(f"{self.node} is now a standalone node and can join a cluster")
        keys = f"The other members' root SSH keys were removed from {self.node}, except any key used for this login"
        if self.login_keys is None:
            keys = (
                f"{self.node} still accepts the root SSH keys of the cluster members. "
                "Remove them from /etc/pve/priv/authorized_keys on that node"
            )
        yield remark(keys)
        yield from kept_guests.onboot_advice(self.node, outcome.premise.onboot_off)
        if outcome.premise.isolated:
            condition = f"If {self.node} is still in the cluster's nodelist"
            yield pvefleet_step("run on a member", TaskCall("cluster.remove", self.node), condition=condition)
        elif outcome.premise.removal:
            yield from deferred_qdevice_note(outcome.premise.removal)
        if outcome.premise.removal and (departed := outcome.premise.departed_guests):
            (leaving,) = outcome.premise.removal.leaving
            yield from release_steps(self.node, leaving.pve_name, leaving.through, departed)
        elif outcome.done:
            yield suggest(TaskCall("-H", self.node, "cluster.join"))

    def findings(self, cluster: Cluster) -> Iterator[Finding]:
        """Yield the blockers of the reset, and the configuration that the node loses."""
        yield from reset_checks.reset_findings(cluster, self.node)

    def premise(self, cluster: Cluster) -> ResetPremise:
        """Return the storages to disable on the node, and how to remove the node from the nodelist."""
        removal_premise = None
        is_last = reset_checks.is_last_node(cluster, self.node)
        in_nodelist = is_in_nodelist(cluster, self.node) and not is_last
        cut_off = reset_checks.is_isolated_local_node(cluster, self.node)
        if in_nodelist and not cut_off:
            # No shutdown is needed: once it is standalone, the node can no longer act as a member.
            removal_premise = replace(RemoveNode((self.node,)).premise(cluster), is_member=False)
        assigned = cluster.reported_on(self.node) if removal_premise else {}
        # A reinstalled node has none of these guests, so they do not leave with the node.
        kept = {vmid for vmid, _ in guest_confs(cluster.node(self.node))}
        keeps_guests = self.node in separated_nodes(cluster) or kept.issuperset(assigned)
        return ResetPremise(
            reset_checks.shared_storages(cluster, self.node),
            removal_premise,
            reset_checks.deletable_guests(cluster, self.node, self.accepted),
            isolated=in_nodelist and cut_off,
            departed_guests=tuple(sorted(assigned)) if keeps_guests else (),
            onboot_off=() if is_last else kept_guests.unsafe_onboot_guests(cluster, self.node),
        )

    def impact(self, premise: ResetPremise, cluster: Cluster) -> tuple[str, ...]:
        """Return what is deleted from the node, and which storages it stops using."""
        lines = [f"the cluster, HA and replication configuration is deleted from {self.node}"]
        proven = reset_checks.guests_found_elsewhere(cluster, self.node)
        if only_copies := [vmid for vmid in premise.deletable_guests if vmid not in proven]:
            lines.append(f"guest configurations deleted with no known copy on another node: {listed(only_copies)}")
        if premise.departed_guests:
            lines.append(f"guests that leave the cluster with {self.node}: {listed(premise.departed_guests)}")
        if premise.onboot_off:
            lines.append(f"onboot is cleared for guests that may run elsewhere: {listed(premise.onboot_off)}")
        if premise.storages:
            lines.append(f"shared storages disabled on {self.node}: {listed(premise.storages)}")
        return tuple(lines)

    def lanes(self, premise: ResetPremise) -> Iterator[Lane]:
        """Yield one lane that resets the node first, so that it cannot be part of a quorum when it is unlisted."""
        node = self.node
        separate_step = ActionStep(
            id=f"separate/{node}",
            title=f"remove the cluster configuration from {node}",
            gate=(
                partial(reset_checks.is_safe_to_reset, node=node),
                partial(reset_checks.watchdog_released, node=node),
                partial(detached_tasks.is_not_running, node=node, task=reset_checks.RESET_TASK),
            ),
            act=(start_reset(node, premise.storages, premise.deletable_guests, self.login_keys, premise.onboot_off),),
            gives_quorum=ReleasedStarts((node,), prevented=premise.onboot_off, prevents_ha=True),
            done=(partial(reset_checks.is_standalone, node=node),),
            settled=(partial(reset_checks.reset_has_finished, node=node, storages=premise.storages),),
            watch=(detached.watch_task(node, reset_checks.RESET_TASK),),
            timeout=_RESET_TIMEOUT + _POLL_TIMEOUT,
            expects=expected_findings.nodelist_change(node),
        )
        steps: list[Step] = [separate_step]
        if premise.removal is not None:
            # As for a dead node, the guests of a separated node cannot migrate, and their configurations are kept.
            (lane,) = RemoveNode((node,), dead=bool(premise.departed_guests)).lanes(premise.removal)
            steps += lane.steps
        yield Lane(tuple(steps))
