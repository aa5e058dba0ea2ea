"""The conditions that a runbook can name. Each is a native test, so that tool and paper ask the very same."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from pvefleet.core.formatting import listed
from pvefleet.runbooks.filled import Condition, NativeCommand
from pvefleet.runbooks.values import GuestValue, NodeValue

_QUORATE = "corosync-quorumtool -s | grep -q '^Quorate: *Yes'"
_WRITABLE = "timeout 5 stat -c %A /etc/pve/local | grep -q ^lrw"
_OSDS_CAN_STOP = "cat /var/lib/ceph/osd/*/whoami 2>/dev/null | xargs -r timeout 20 ceph osd ok-to-stop"
_MONITORS_CAN_STOP = "ls /var/lib/ceph/mon 2>/dev/null | cut -d - -f 2- | xargs -r timeout 20 ceph mon ok-to-stop"


def _(text: str) -> str:
    """Mark a text for translation."""
    return text


@dataclass(frozen=True, slots=True)
class Observed:
    """Conditions, as the value of an expression: they are looked at when the step's turn has come."""

    conditions: tuple[Condition, ...]


@dataclass(frozen=True, slots=True)
class Conditions:
    """Its public methods are what templates call; each takes one node or guest, or several. *say* translates."""

    say: Callable[[str], str]

    def quorum(self, nodes: NodeValue | Iterable[NodeValue]) -> Observed:
        """The node has quorum, and its /etc/pve takes writes."""
        return self._each(nodes, _("{node} has quorum"), f"{_QUORATE} && {_WRITABLE}")

    def no_quorum(self, nodes: NodeValue | Iterable[NodeValue]) -> Observed:
        """Its corosync says that it has none."""
        return self._each(nodes, _("{node} has no quorum"), _QUORATE.replace("Yes", "No"))

    def active(self, nodes: NodeValue | Iterable[NodeValue], unit: str) -> Observed:
        """A service runs there."""
        test = f"systemctl -q is-active {shlex.quote(unit)}"
        return self._each(nodes, _("{unit} is running on {node}"), test, unit=unit)

    def inactive(self, nodes: NodeValue | Iterable[NodeValue], unit: str) -> Observed:
        """It does not."""
        test = f"! systemctl -q is-active {shlex.quote(unit)}"
        return self._each(nodes, _("{unit} is not running on {node}"), test, unit=unit)

    def linked(self, nodes: NodeValue | Iterable[NodeValue]) -> Observed:
        """No link of its corosync is down."""
        test = "corosync-cfgtool -s | grep -q connected && ! corosync-cfgtool -s | grep -q disconnected"
        return self._each(nodes, _("all corosync links of {node} are connected"), test)

    def member(self, nodes: NodeValue | Iterable[NodeValue], by: NodeValue | None = None) -> Observed:
        """Its peer, or the node *by*, counts it as a member."""
        return self._listed(nodes, by, _("{node} is in the corosync membership of {by}"), "{node}")

    def gone(self, nodes: NodeValue | Iterable[NodeValue], by: NodeValue | None = None) -> Observed:
        """That one lists its members, and not this node."""
        return self._listed(nodes, by, _("{node} is not in the corosync membership of {by}"), "{by} && ! {node}")

    def runs(self, guests: GuestValue | Iterable[GuestValue], on: NodeValue | None = None) -> Observed:
        """The guest runs on its node, or *on* that one."""
        places: dict[NodeValue, list[GuestValue]] = {}
        for guest in [guests] if isinstance(guests, GuestValue) else guests:
            places.setdefault(on or guest.node, []).append(guest)
        words = self.say(_("these guests are running on {node}: {guests}"))
        return Observed(
            tuple(
                Condition(words.format(node=node, guests=listed(some)), _on(node, " && ".join(_running(some))))
                for node, some in places.items()
            )
        )

    def located(self, guests: GuestValue | Iterable[GuestValue], on: NodeValue) -> Observed:
        """The node *on* owns the guest's configuration."""
        words = self.say(_("guest {guest} is on {node}"))
        return Observed(
            tuple(
                Condition(
                    words.format(guest=guest, node=on), _on(on, f"test -e /etc/pve/local/{shlex.quote(guest.file)}")
                )
                for guest in ([guests] if isinstance(guests, GuestValue) else guests)
            )
        )

    def quorum_without(self, node: NodeValue) -> Observed:
        """The other nodes keep quorum without *node*. A QDevice counts only with the votes that it casts now."""
        count = "/^Total votes:/ {total = $3} /^Quorum:/ {needed = $2} END {exit !(needed && total - lost >= needed)}"
        test = f"corosync-quorumtool -s | awk -v lost={node.votes} '{count}'"
        words = self.say(_("{peer} keeps quorum without {node}"))
        return Observed(
            tuple(Condition(words.format(peer=peer, node=node), _on(peer, test)) for peer in node.others or [node])
        )

    def ceph_without(self, node: NodeValue) -> Observed:
        """Ceph confirms that the OSDs and the monitor of *node* can stop. The two answers are judged separately."""
        osds = self._each(node, _("Ceph confirms that the OSDs of {node} can stop"), _OSDS_CAN_STOP)
        monitors = self._each(node, _("Ceph confirms that the monitor of {node} can stop"), _MONITORS_CAN_STOP)
        return Observed(monitors.conditions + osds.conditions)

    def storage_active(self, nodes: NodeValue | Iterable[NodeValue], storage: str) -> Observed:
        """The storage is active on the node, or is not enabled there."""
        test = f"{_storage_status(storage)} | grep -qE ' (active|disabled) '"
        return self._each(nodes, _("storage {storage} is active or disabled on {node}"), test, storage=storage)

    def storage_inactive(self, nodes: NodeValue | Iterable[NodeValue], storage: str) -> Observed:
        """The node does not report the storage as active."""
        test = f"! {_storage_status(storage)} | grep -q ' active '"
        return self._each(nodes, _("storage {storage} is not active on {node}"), test, storage=storage)

    def _each(self, nodes: NodeValue | Iterable[NodeValue], words: str, test: str, **names: str) -> Observed:
        said = self.say(words)
        return Observed(tuple(Condition(said.format(node=one, **names), _on(one, test)) for one in _several(nodes)))

    def _listed(self, nodes: NodeValue | Iterable[NodeValue], by: NodeValue | None, words: str, test: str) -> Observed:
        found = []
        for node in _several(nodes):
            viewer = by or node.peer
            line = test.format(node=_lists(node), by=_lists(viewer))
            found.append(Condition(self.say(words).format(node=node, by=viewer), _on(viewer, line)))
        return Observed(tuple(found))


def _several(nodes: NodeValue | Iterable[NodeValue]) -> Iterable[NodeValue]:
    return [nodes] if isinstance(nodes, NodeValue) else nodes


def _on(node: NodeValue, line: str) -> NativeCommand:
    return NativeCommand(node.name, node.pve, line)


def _storage_status(storage: str) -> str:
    # pvesm itself waits up to 10 s for an NFS server.
    return f"timeout -s KILL 25 pvesm status --storage {shlex.quote(storage)}"


def _lists(node: NodeValue) -> str:
    return f"corosync-quorumtool -l | grep -qE {shlex.quote(f' {node.pve}( |$)')}"


def _running(guests: Iterable[GuestValue]) -> Iterable[str]:
    """Yield one test for all machines and one for all containers: each native command takes most of a second."""
    for program in ("qm", "pct"):
        numbers = [re.escape(one.id) for one in guests if one.cli == program]
        if len(numbers) == 1:
            yield f"{program} status {numbers[0]} | grep -q running"
        elif numbers:
            yield f"{program} list | grep -cE '^ *({'|'.join(numbers)}) (.* )?running ' | grep -qx {len(numbers)}"


NAMES = tuple(name for name in vars(Conditions) if not name.startswith("_") and name != "say")
"""What templates may call."""
