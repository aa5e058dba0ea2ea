"""The nodes that have failed or are isolated, and what the operator knows about them."""

from __future__ import annotations

from copy import deepcopy

from pvefleet.core.errors import UnreachableReason


class Outages:
    """Cuts a node's power or its cables, and repairs them.

    Attributes:
        off: how the operator knows that a node is off, by node. No pending reboot or reset starts such a node.
        broken: the nodes that not even their BMC starts before they are repaired.
        isolated: whether the workstation still reaches the node, for each node whose corosync links are cut.
    """

    def __init__(self, stage, note):
        self.stage, self.world, self.note = stage, stage.world, note
        self.off, self.broken, self.isolated = {}, set(), {}
        stage.after_boot.append(self._after_boot)

    def _after_boot(self, node):
        if self.is_silent(node):
            self.world[node].unreachable = UnreachableReason.TIMEOUT

    def is_silent(self, node):
        """Check whether the node has lost the management network too."""
        return self.isolated.get(node) is False

    def cut_power(self, node):
        self.note(f"{node} loses power")
        self.stage.power_off(node)
        self.broken.add(node)
        self.off[node] = "its power supply has failed"

    def switch_off(self, node):
        self.note(f"the operator switches {node} off")
        self.stage.power_off(node)
        self.off.setdefault(node, "I have switched it off")

    def switch_on(self, node):
        if node not in self.broken and not self.world[node].is_powered:
            self.note(f"{node} boots")
            self.off.pop(node, None)
            self.stage.power_on(node)

    def isolate(self, node, *, is_reachable):
        """The node keeps its own copy of /etc/pve, its guests, and its connection to the shared storage."""
        world = self.world
        self.note(f"{node} loses its corosync links{'' if is_reachable else ' and the management network'}")
        self.isolated[node] = is_reachable
        world.cut |= {(node, link) for link in range(world.links)}
        world.own[node], world.cfgs[node] = deepcopy(world.shared), world.cfg
        world.copy(node)
        if world.device:
            world.device.states[node] = "Connecting"
        if not is_reachable:
            world[node].unreachable = UnreachableReason.TIMEOUT

    def age_copies(self, seconds):
        """Nothing renews the HA status in the copy of an isolated node."""
        for copy in self.world.copies.values():
            copy.manager_age += seconds
            copy.lrm_ages = {node: copy.lrm_ages.get(node, 3) + seconds for node in copy.lrm_statuses}

    def repair(self, node):
        """Reconnect the node, and boot it if it is off."""
        world = self.world
        self.broken.discard(node)
        if self.isolated.pop(node, None) is not None:
            self.note(f"{node} is reconnected")
            world.cut -= {(node, link) for link in range(world.links)}
            del world.own[node], world.cfgs[node], world.copies[node]
            if world.device:
                world.device.states.pop(node, None)
            if world[node].is_powered:
                world[node].unreachable = None
        self.switch_on(node)
