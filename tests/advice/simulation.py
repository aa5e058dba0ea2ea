"""Time and power in a :class:`Model`: daemons make their rounds, watchdogs expire, and nodes boot."""

from __future__ import annotations

from contextlib import suppress

from lab.pve.cfs import CommandError
from tests.advice import guests, replication, services
from tests.advice.ha_daemons import HaDaemons, HaFiles
from tests.advice.model import CRM, LRM, Model

ROUND = 10
_SCHEDULER_PERIOD = 60
_BOOT_SECONDS = 60.0
_LRM_STOP_SECONDS = 90.0


class Simulation:
    """Advances a model. *boots* holds the time at which each node that is booting comes up."""

    def __init__(self, model: Model) -> None:
        self.model, self.ha = model, HaDaemons(model)
        self.boots: dict[str, float] = {}

    def advance(self, seconds: float) -> None:
        """Let time pass."""
        model, end = self.model, self.model.now + seconds
        while (next_round := (model.now // ROUND + 1) * ROUND) <= end:
            model.now = next_round
            self._run_round()
        model.now = end
        services.update_membership(model)
        self.ha.publish()

    def _run_round(self) -> None:
        model = self.model
        for name in self.ha.expired_watchdogs():
            self.power_off(name)
            self.power_on(name)
        for name in [name for name, at in self.boots.items() if at <= model.now]:
            self._boot(name)
        services.update_membership(model)
        services.sync_conf(model)
        for name, host in model.hosts.items():
            if host.startall_pending and model.is_writable(name):
                self._start_onboot_guests(name)
        self.ha.run_round()
        guests.write(model)
        if model.now % _SCHEDULER_PERIOD == 0:
            replication.run_scheduler(model)

    def power_off(self, name: str) -> None:
        """Cut the power of a node."""
        host, node = self.model.hosts[name], self.model[name]
        for vmid in (*node.vms, *node.containers):
            guests.stop(self.model, name, vmid)
        host.is_powered = host.startall_pending = False
        for unit in sorted(host.active):
            services.stop_unit(self.model, name, unit)
        self.ha.forget(name)

    def power_on(self, name: str) -> None:
        """Begin the boot of a node that is off."""
        if not self.model.hosts[name].is_powered:
            self.boots.setdefault(name, self.model.now + _BOOT_SECONDS)

    def _boot(self, name: str) -> None:
        host = self.model.hosts[name]
        host.is_powered, host.booted_at = True, self.boots.pop(name) - _BOOT_SECONDS / 2
        host.exits.clear()
        for unit in sorted(host.enabled):
            with suppress(CommandError):
                services.start_unit(self.model, name, unit)
        host.startall_pending = "pve-guests" in host.enabled
        host.missed_guests = set() if host.startall_pending else set(self._onboot_guests(name))

    def _onboot_guests(self, name: str) -> list[int]:
        own = (vmid for owner, _, vmid in self.model.shared.confs if owner == name and not self.is_ha_managed(vmid))
        return [vmid for vmid in own if self.model.config(vmid).options.get("onboot") == "1"]

    def _start_onboot_guests(self, name: str) -> None:
        """Do what startall does. It removes a backup lock, and no other lock."""
        self.model.hosts[name].startall_pending = False
        for vmid in self._onboot_guests(name):
            if self.model.config(vmid).options.get("lock") == "backup":
                guests.set_lock(self.model, vmid, "")
            with suppress(CommandError):
                guests.start(self.model, name, vmid)

    def is_ha_managed(self, vmid: int) -> bool:
        """Check that qm and pct pass a start or stop of the guest on to HA."""
        resources = HaFiles(self.model, "").resources()
        return any(sid[3:] == str(vmid) and options.get("state") != "ignored" for sid, options in resources.items())

    def stop_unit(self, name: str, unit: str, *, wait: bool = True) -> None:
        """Stop a unit cleanly. An LRM ends only after the CRM has frozen its resources."""
        if unit == CRM:
            self.ha.stop_crm(name)
        if unit != LRM or name not in self.ha.lrm_statuses:
            services.stop_unit(self.model, name, unit)
            return
        self.ha.lrm_statuses[name].stop, deadline = "restart", self.model.now + _LRM_STOP_SECONDS
        while wait and name in self.ha.lrm_statuses:
            if self.model.now > deadline:
                raise CommandError(f"{LRM} is still stopping", 124)
            self.advance(ROUND)
