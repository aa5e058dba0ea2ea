"""The CRM, the LRMs and the watchdogs of a :class:`Model`. The decisions are those of the lab's emulation."""

from __future__ import annotations

import contextlib
import io
from collections.abc import Iterator, Mapping, Sequence
from copy import deepcopy
from pathlib import Path
from typing import Any

from lab.pve.cfs import CommandError
from lab.pve.ha import cli
from lab.pve.ha.cli_context import Context
from lab.pve.ha.crm import ERROR, REMOVABLE_LOCKS, SUCCESS, WRONG_NODE, Manager, RoundInputs
from lab.pve.ha.files import Files
from lab.pve.ha.lrm import Agent
from lab.pve.ha.placement import from_rules
from lab.pve.ha.timing import Timing
from lab.pve.layout import NodeSettings
from tests.advice import guests, replication
from tests.advice.model import CRM, LRM, WATCHDOG, Model

_TIMING = Timing()
_MANAGER_LOCK = "manager"


class HaFiles(Files):
    """The files in /etc/pve/ha, as one node sees them."""

    def __init__(self, model: Model, node: str) -> None:
        super().__init__(Path("/nonexistent"))
        self.model, self.node = model, node

    def text(self, name: str) -> str:
        return getattr(self.model.ha, Path(name).stem.removeprefix("crm_")) or ""

    def write(self, name: str, text: str) -> None:
        setattr(self.model.ha, Path(name).stem.removeprefix("crm_"), text)

    def manager_status(self) -> dict[str, Any]:
        return self.model.ha.manager

    def lrm_status(self, node: str) -> dict[str, Any] | None:
        return self.model.ha.lrm_statuses.get(node)

    def members(self, me: str) -> dict[str, bool]:
        online = [member for member in self.model.members(me) if member.pmxcfs != "stopped"]
        return {node.name: node in online for node in self.model.nodelist}

    def owner(self, vmid: str) -> tuple[str, str] | None:
        place = self.model.place(int(vmid))
        return place[:2] if place else None

    def is_quorate(self) -> bool:
        return self.model.is_writable(self.node)

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        if not self.is_quorate():
            raise CommandError("cfs-lock 'domain-ha' error: no quorum!")
        yield


def ha_manager(model: Model, node: str, arguments: Sequence[str]) -> str:
    """Run ``ha-manager`` and return its output."""
    with contextlib.redirect_stdout(io.StringIO()) as output:
        cli.run(Context(NodeSettings(node, (), pve="9.2"), HaFiles(model, node)), list(arguments))
    return output.getvalue()


class HaDaemons:
    """The HA stack of all nodes.

    Attributes:
        locks: the node that holds each lock, and when it last renewed the lock.
        watchdogs: when each daemon, given as its node and unit, last updated its watchdog.
        written_at: when each LRM, or the CRM master, last wrote its status.
    """

    def __init__(self, model: Model) -> None:
        self.model = model
        self.locks: dict[str, tuple[str, float]] = {}
        self.watchdogs: dict[tuple[str, str], float] = {}
        self.written_at: dict[str, float] = {}
        self.lrm_statuses: dict[str, Agent] = {}
        self.master, self.manager = "", Manager({}, self, _TIMING)

    def run_round(self) -> None:
        """Let every daemon that is running make one round."""
        model = self.model
        for name, host in model.hosts.items():
            if CRM in host.active - host.hung:
                self._run_crm(name)
        for name, host in model.hosts.items():
            if LRM in host.active - host.hung:
                self._run_lrm(name)
        self.publish()

    def publish(self) -> None:
        """Update the ages of the status files, and the nodes whose watchdog is armed."""
        ages = {name: self.model.now - at for name, at in self.written_at.items()}
        self.model.ha.manager_age, self.model.ha.lrm_ages = ages.pop(_MANAGER_LOCK, 0), ages
        self.model.armed = {name for name, _ in self.watchdogs}

    def expired_watchdogs(self) -> set[str]:
        """Return the nodes that their watchdog resets now."""
        return {name for (name, _), at in self.watchdogs.items() if self.model.now - at > _TIMING.watchdog}

    def forget(self, name: str) -> None:
        """End the daemons of a node that has lost power. Their locks remain until they expire."""
        self.watchdogs = {client: at for client, at in self.watchdogs.items() if client[0] != name}
        self.lrm_statuses.pop(name, None)
        self.master = "" if self.master == name else self.master

    def stop_crm(self, name: str) -> None:
        """Stop a CRM cleanly."""
        self.watchdogs.pop((name, CRM), None)
        if self.master == name:
            self.master = ""
            del self.locks[_MANAGER_LOCK]

    def hold(self, lock: str, name: str) -> bool:
        """Take or renew a cluster-wide lock."""
        holder, renewed = self.locks.get(lock, (name, 0.0))
        if not self.model.is_writable(name) or (holder != name and self.model.now - renewed < _TIMING.lock):
            return False
        self.locks[lock] = (name, self.model.now)
        return True

    def _run_crm(self, name: str) -> None:
        model, files = self.model, HaFiles(self.model, name)
        has_work = model.ha.resources or model.ha.commands or model.ha.manager
        if not (has_work and WATCHDOG in model.hosts[name].active and self.hold(_MANAGER_LOCK, name)):
            self.watchdogs.pop((name, CRM), None)
            self.master = "" if self.master == name else self.master
            return
        if self.master != name:
            self.master, self.manager = name, Manager(deepcopy(model.ha.manager), self, _TIMING)
        resources = files.resources()
        for sid, options in resources.items():
            options |= {"node": owner} if (owner := model.owner(int(sid[3:]))) else {}
        members, commands = files.members(name), files.take_commands()
        self.manager.round(
            RoundInputs(model.now, members, model.ha.lrm_statuses, resources, from_rules(files.rules()), commands)
        )
        self.watchdogs[name, CRM] = self.written_at[_MANAGER_LOCK] = model.now
        if (self.manager.disarm or {}).get("state") == "disarmed":
            del self.watchdogs[name, CRM]
        model.ha.manager = deepcopy(self.manager.status) | {"master_node": name}

    def _run_lrm(self, name: str) -> None:
        model = self.model
        agent = self.lrm_statuses.setdefault(name, Agent(name, _LrmNode(self, name), _TIMING))
        has_ended = agent.round(model.ha.manager, HaFiles(model, name).resources()) is None
        if model.is_writable(name):
            model.ha.lrm_statuses[name], self.written_at[name] = deepcopy(agent.report(model.now)), model.now
        if has_ended:
            del self.lrm_statuses[name]
            model.hosts[name].active.remove(LRM)

    def log(self, message: str, *, warning: bool = False) -> None:
        """Discard a message of the CRM."""

    def fenced(self, node: str) -> bool:
        """Check that the lock of the node's LRM has expired."""
        return self.model.now - self.locks.get(node, ("", 0.0))[1] >= _TIMING.lock

    def steal(self, sid: str, source: str, target: str) -> None:
        """Unlock a guest and move its configuration from a fenced node."""
        if self.model.config(int(sid[3:])).options.get("lock") in REMOVABLE_LOCKS:
            guests.set_lock(self.model, int(sid[3:]), "")
        guests.move_config(self.model, int(sid[3:]), target)

    def set_requested(self, sid: str, state: str) -> None:
        """Change the requested state of a resource."""
        self.model.apply_ha_manager(["ha-manager", "set", sid, "--state", state])


class _LrmNode:
    """What an LRM needs of its node. Every task ends before the next round."""

    def __init__(self, daemons: HaDaemons, name: str) -> None:
        self.daemons, self.model, self.name = daemons, daemons.model, name
        self.ended: dict[str, int] = {}

    def log(self, message: str, *, warning: bool = False) -> None:
        pass

    def is_quorate(self) -> bool:
        return self.model.is_writable(self.name)

    def hold_lock(self) -> bool:
        return self.daemons.hold(self.name, self.name)

    def release_lock(self) -> None:
        self.daemons.locks.pop(self.name, None)

    def open_watchdog(self) -> bool:
        if WATCHDOG in self.model.hosts[self.name].active:
            self.daemons.watchdogs.setdefault((self.name, LRM), self.model.now)
        return (self.name, LRM) in self.daemons.watchdogs

    def update_watchdog(self) -> None:
        self.daemons.watchdogs[self.name, LRM] = self.model.now

    def close_watchdog(self) -> None:
        self.daemons.watchdogs.pop((self.name, LRM), None)

    def is_settled(self, sid: str, wanted: str) -> bool:
        return (self.name in self.model.running_on(int(sid[3:]))) == (wanted == "started")

    def work(self, sid: str, order: str, service: Mapping[str, Any]) -> None:
        vmid = int(sid[3:])
        self.ended[sid] = SUCCESS
        try:
            if self.model.owner(vmid) != self.name:
                self.ended[sid] = WRONG_NODE
            elif order == "started":
                guests.start(self.model, self.name, vmid)
            elif order == "stopped":
                guests.stop(self.model, self.name, vmid)
            else:
                replication.migrate(self.model, self.name, vmid, service["target"])
        except CommandError:
            self.ended[sid] = ERROR

    def done(self) -> dict[str, int]:
        ended, self.ended = self.ended, {}
        return ended
