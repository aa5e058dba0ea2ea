"""Derive the object that a failed step concerns from its targets, commands and native error, and how to probe it."""

from __future__ import annotations

import re
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from itertools import takewhile

from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.engine.commands import Command
from pvefleet.engine.repeated_failures import is_same_error
from pvefleet.engine.steps import ActionStep, Step, commands_of
from pvefleet.facts.guests.configs import GUEST_CONFIGS
from pvefleet.facts.guests.tasks import GUEST_TASKS, GuestTask
from pvefleet.facts.runs.detached import TASKS
from pvefleet.facts.section import Reads
from pvefleet.features.guests.storages import names_used_by
from pvefleet.model.cluster import Cluster
from pvefleet.model.guests.guest import Guest
from pvefleet.model.runs.detached_tasks import task_on

_UNIT = re.compile(r"\bsystemctl (?:-\S+ )*(?:(?:try-)?(?:reload-or-)?(?:re)?start|reload|stop) (?:-\S+ )*([\w@.-]+)")
_STORAGE = re.compile(r"\bstorage '([\w.-]+)'")
_LOGIN = re.compile(r"\bssh\b|Permission denied \(|[Hh]ost key")


@dataclass(frozen=True, slots=True)
class Probe:
    """A native command that shows why an object fails, and changes nothing."""

    node: str
    argv: tuple[str, ...]


def reads_for(step: Step) -> Reads:
    """Return the sections from which the object and the native output of *step* are derived."""
    tasks = {TASKS} if any(command.queued for command in commands_of(step)) else set()
    return frozenset({*tasks, *((GUEST_CONFIGS, GUEST_TASKS) if _vmids(step) else ())})


def native_output(cluster: Cluster, step: Step) -> tuple[str, ...]:
    """Return the end of the output of the step's first failed task."""
    return next(filter(None, (_output(cluster, command) for command in commands_of(step))), ())


def _output(cluster: Cluster, command: Command) -> tuple[str, ...]:
    task = task_on(cluster, node=command.node, task=command.queued.name) if command.queued else None
    return task.last_lines if task else ()


def step_nodes(step: Step, reason: str, names: Collection[str]) -> tuple[str, ...]:
    """Return the nodes of a step: those that its *reason* names, and otherwise those that it acts on."""
    stopped = step.stops_node if isinstance(step, ActionStep) else ""
    acting = dict.fromkeys(filter(None, (stopped, *(command.node for command in commands_of(step)))))
    own = [name for name in step.id.split("/") if name in names] or list(acting)
    named = [name for name in own or names if name in _words(reason)]
    return tuple(named or own)


def failing_object(cluster: Cluster, step: Step, reason: str) -> tuple[Failure, tuple[GuestTask, ...]]:
    """Return what has failed. For a guest, also return its latest tasks that ended with this error, oldest first."""
    names = [node.name for node in cluster.nodes]
    errors = (reason, *native_output(cluster, step))
    failure, tasks = Failure(ObjectKind.NODE, "", step_nodes(step, reason, names), errors), tuple[GuestTask, ...]()
    if guest := _failed_guest(cluster, step, reason):
        tasks = _tasks_with_error(cluster, guest.node, guest.vmid, errors)
        kind = ObjectKind.CONTAINER if guest.type == "lxc" else ObjectKind.VM
        targets = (word for command in commands_of(step) for word in command.argv[1:] if word in names)
        nodes = tuple(dict.fromkeys((guest.node, *targets)))
        failure = Failure(kind, str(guest.vmid), nodes, errors, names_used_by(guest.conf))
    elif unit := next(filter(None, (_UNIT.search(command.shown) for command in commands_of(step))), None):
        return replace(failure, kind=ObjectKind.SERVICE, name=unit[1].removesuffix(".service")), ()
    if len(failure.nodes) == 2 and guest and _LOGIN.search(reason):
        return replace(failure, kind=ObjectKind.LOGIN, name="", uses=()), tasks
    if storage := _STORAGE.search(reason):
        # A migration checks the storages of its target, and marks those lines with the node's name.
        nodes = tuple(node for node in failure.nodes if f"[{node}]" in " ".join(errors)) or failure.nodes
        return replace(failure, kind=ObjectKind.STORAGE, name=storage[1], nodes=nodes), tasks
    return failure, tasks


def probes(failure: Failure) -> tuple[Probe, ...]:
    """Return the probes of *failure*, the most telling one first.

    A guest has none. Its start needs a gate and is left to the step's retry, and ``qm showcmd`` activates its volumes.
    """
    node, target = failure.nodes[0], failure.nodes[-1]
    match failure.kind:
        case ObjectKind.STORAGE:
            return (Probe(node, ("pvesm", "status", "--storage", failure.name)),)
        case ObjectKind.SERVICE:
            return (_journal_probe(node, failure.name),)
        case ObjectKind.LOGIN:
            known_hosts = f"UserKnownHostsFile=/etc/pve/nodes/{target}/ssh_known_hosts"
            options = ("BatchMode=yes", "ConnectTimeout=5", "UpdateHostKeys=no", f"HostKeyAlias={target}", known_hosts)
            argv = ("ssh", "-v", *(f"-o{option}" for option in options), f"root@{target}", "true")
            return Probe(node, argv), _journal_probe(target, "ssh")
    return ()


def _journal_probe(node: str, unit: str) -> Probe:
    return Probe(node, ("journalctl", "-b", "-u", unit, "-n", "40", "-o", "cat", "--no-pager"))


def _vmids(step: Step) -> list[int]:
    diagnosed = step.diagnosis.guests if step.diagnosis else ()
    return list(dict.fromkeys((*(target.vmid for target in step.targets), *diagnosed)))


def _failed_guest(cluster: Cluster, step: Step, reason: str) -> Guest | None:
    """Return the step's only guest, or its first failed guest."""
    vmids = _vmids(step)
    if len(vmids) > 1:
        arguments = {word for command in commands_of(step) if _output(cluster, command) for word in command.argv}
        vmids = [vmid for vmid in vmids if str(vmid) in (arguments or _words(reason))]
    return cluster.guests_by_vmid.get(vmids[0]) if vmids else None


def _tasks_with_error(cluster: Cluster, node: str, vmid: int, errors: Sequence[str]) -> tuple[GuestTask, ...]:
    listing = cluster.node(node).recent_guest_tasks.or_none
    tasks = [task for task in (listing.tasks if listing else ()) if task.vmid == vmid and task.ended_at is not None]
    last = tasks[-1] if tasks else None
    if last is None or not last.errors or not any(last.errors[-1] in line for line in errors):
        return ()
    # HA stops a guest between two attempts to start it.
    same_type = (task for task in reversed(tasks) if task.type == last.type)
    failed = takewhile(lambda task: task.errors and is_same_error(task.errors[-1], last.errors[-1]), same_type)
    return tuple(failed)[::-1]


def _words(text: str) -> set[str]:
    return set(re.findall(r"[\w-]+", text))
