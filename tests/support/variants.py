"""Variants of the lab on which a runbook takes other steps: more guests, other storage, HA rules, a late operator."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from lab.node import SHARED_DIRECTORY

SHARED = "shared"
"""The name of a storage that all nodes really share. It exists if a guest of the variant uses it."""
_ADD_SHARED = rf"printf '\ndir: {SHARED}\n\tpath {SHARED_DIRECTORY}\n\tcontent images,rootdir,backup\n\tshared 1\n'"
_TEMPLATE = "local:vztmpl/debian-13-standard_13.1-2_amd64.tar.zst"


@dataclass(frozen=True)
class Guest:
    """A guest in addition to the lab's sample guests, which are 100 to 105.

    Attributes:
        replica: the target of a replication job. The job runs only on demand, so later writes stay unreplicated.
        rule: the nodes of an HA node affinity rule, such as ``pve03:2,pve01:1``. HA fails back to the preferred node.
    """

    vmid: int
    node: str
    storage: str = "local-zfs"
    replica: str = ""
    ha: bool = False
    rule: str = ""
    container: bool = False
    running: bool = True
    onboot: bool = True

    @property
    def sid(self) -> str:
        return f"{'ct' if self.container else 'vm'}:{self.vmid}"

    def commands(self, *, has_rules: bool) -> Iterator[str]:
        """Yield the native commands that create the guest. Proxmox VE 8 has groups instead of rules."""
        options = f"--memory 256 --onboot {self.onboot:d}"
        if self.container:
            yield f"pct create {self.vmid} {_TEMPLATE} --hostname ct{self.vmid} {options} --rootfs {self.storage}:1"
        else:
            yield f"qm create {self.vmid} --name vm{self.vmid} {options} --scsi0 {self.storage}:1"
        if self.running:
            yield f"{'pct' if self.container else 'qm'} start {self.vmid}"
        if self.replica:
            yield f"pvesr create-local-job {self.vmid}-0 {self.replica} --schedule yearly"
            yield f"timeout 60 sh -c 'until pvesr run --id {self.vmid}-0; do sleep 1; done'"
        name, in_group = f"home-{self.vmid}", self.rule and not has_rules
        if in_group:
            yield f"ha-manager groupadd {name} --nodes {self.rule}"
        if self.ha:
            state = "started" if self.running else "stopped"
            yield f"ha-manager add {self.sid} --state {state}" + (f" --group {name}" if in_group else "")
        if self.rule and has_rules:
            yield f"ha-manager rules add node-affinity {name} --resources {self.sid} --nodes {self.rule}"


@dataclass(frozen=True)
class Variant:
    """How a rehearsal differs from the usual one. Lines are those of a runbook's lab block.

    Attributes:
        shape: fields of ``LabSpec``, such as ``nodes``, ``ha``, ``pve`` and ``guests``.
        setup: lines that run after the guests are created and before the markers are written.
        settings: the runbook's parameters, as for ``--set``.
        before_fault: lines that run after the markers are written and the page is printed.
        after_fault: lines that run before the operator arrives, such as :func:`await_recovery`.
        removed: guests that may be missing at the end.
    """

    shape: Mapping[str, Any] = field(default_factory=dict)
    guests: tuple[Guest, ...] = ()
    setup: tuple[str, ...] = ()
    settings: tuple[str, ...] = ()
    before_fault: tuple[str, ...] = ()
    after_fault: tuple[str, ...] = ()
    removed: tuple[int, ...] = ()

    def setup_lines(self, *, has_rules: bool) -> Iterator[str]:
        if user := next((guest for guest in self.guests if guest.storage == SHARED), None):
            yield f"{user.node}# {_ADD_SHARED} >>/etc/pve/storage.cfg"
        for guest in self.guests:
            yield f"{guest.node}# {' && '.join(guest.commands(has_rules=has_rules))}"
        yield from self.setup


def await_recovery(guest: Guest, viewer: str) -> str:
    """Return a line that waits until *viewer* sees that HA has started *guest* on another node."""
    started = f"ha-manager status | grep -F 'service {guest.sid} (' | grep -vF '({guest.node},' | grep -q started"
    return f"{viewer}# until {started}; do sleep 2; done"
