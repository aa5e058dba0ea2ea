"""The verbose native command for each kind of object, and the suspects of a failure as lines of evidence."""

from __future__ import annotations

import shlex
from collections.abc import Sequence
from dataclasses import dataclass

from pvefleet.core.advice import NextStep, native_step
from pvefleet.core.failure import Failure, ObjectKind
from pvefleet.core.formatting import count, span
from pvefleet.facts.changes.items import ItemKind
from pvefleet.features.changes.describe import describe
from pvefleet.features.changes.differences import Change, Difference

MAX_DIFF_LINES = 6


@dataclass(frozen=True, slots=True)
class Probe:
    """A native command that shows why an object fails. A report only prints a probe that *changes_state*."""

    node: str
    argv: tuple[str, ...]
    purpose: str
    changes_state: bool = False

    @property
    def command(self) -> str:
        """The command line to paste."""
        return shlex.join(self.argv)

    @property
    def step(self) -> NextStep:
        """The advice to run the probe."""
        return native_step(f"{self.purpose} on {self.node}", self.command, node=self.node)


def probes(failure: Failure, *, target_address: str = "") -> tuple[Probe, ...]:
    """Return the probes of *failure*, the most telling one first. A login goes to *target_address*, if that is known.

    A VM has no verbose start, and ``qm showcmd`` activates its volumes. The log of its start task has all messages.
    """
    name, node = failure.name, failure.nodes[0]
    match failure.kind:
        case ObjectKind.CONTAINER:
            return (Probe(node, ("pct", "start", name, "--debug"), f"Start CT {name} with LXC's debug log", True),)
        case ObjectKind.VM:
            return (Probe(node, ("qm", "start", name), f"Start VM {name} and read all of its messages", True),)
        case ObjectKind.STORAGE:
            return (Probe(node, ("pvesm", "status", "--storage", name), f"Query storage {name}"),)
        case ObjectKind.SERVICE:
            return (_journal_probe(node, name),)
        case ObjectKind.LOGIN:
            target = failure.nodes[-1]
            known_hosts = f"UserKnownHostsFile=/etc/pve/nodes/{target}/ssh_known_hosts"
            options = ("BatchMode=yes", "ConnectTimeout=5", "UpdateHostKeys=no", f"HostKeyAlias={target}", known_hosts)
            argv = ("ssh", "-v", *(f"-o{option}" for option in options), f"root@{target_address or target}", "true")
            return Probe(node, argv, f"Test the login to {target}"), _journal_probe(target, "ssh")
        case ObjectKind.NETWORK | ObjectKind.NODE:
            return ()


def _journal_probe(node: str, unit: str) -> Probe:
    argv = ("journalctl", "-b", "-u", unit, "-n", "40", "-o", "cat", "--no-pager")
    return Probe(node, argv, f"Read the journal of {unit}")


def suspect_lines(found: Sequence[Change | Difference], now: float) -> tuple[str, ...]:
    """Return one line of evidence for each suspect, followed by its changed lines. *now* is by the nodes' clock."""
    lines = []
    for suspect in found:
        description = describe(suspect, with_headings=True)
        place = f" on {suspect.node}" if suspect.node else ""
        when = f" ({_age(suspect, now)})" if isinstance(suspect, Change) else ""
        lines.append(f"suspect: {description.item}{place}: {description.summary}{when}")
        lines += [f"  {line}" for line in description.lines[:MAX_DIFF_LINES]]
        if hidden := len(description.lines[MAX_DIFF_LINES:]):
            lines.append(f"  and {count(hidden, 'more line')}")
        if description.command:
            lines.append(f"  to inspect it{place}: {description.command}")
        if downgrade := _downgrade(suspect):
            lines.append(f"  to install the former version: {downgrade}")
    return tuple(lines)


def _downgrade(suspect: Change | Difference) -> str:
    """Return the command that installs the former version of an upgraded package; empty for any other suspect."""
    if not isinstance(suspect, Change) or suspect.transition.key.kind is not ItemKind.PACKAGE:
        return ""
    key, before = suspect.transition.key, suspect.transition.before
    if not (before and before.lines):
        return ""
    return shlex.join(("apt", "install", f"{key.name}={before.lines[0].split()[0]}"))


def _age(change: Change, now: float) -> str:
    earliest, latest = (span(max(0.0, now - at)) for at in (change.transition.earliest, change.transition.latest))
    return f"{latest} ago" if earliest == latest else f"within the last {earliest}"
