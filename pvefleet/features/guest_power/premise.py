"""What a change of the guests' power state rests on. Journals store these types."""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import StrEnum

from pvefleet.features.guests.backup.other_site import SiteLink
from pvefleet.features.guests.startup import Startup
from pvefleet.features.guests.steps.guest_lanes import PlacedGuest
from pvefleet.features.guests.steps.state_deviations import GuestPromise


class Action(StrEnum):
    """What is done to a guest. The value is the subcommand of ``qm`` and ``pct``, and the prefix of the step's id."""

    START = "start"
    SHUTDOWN = "shutdown"
    STOP = "stop"
    REBOOT = "reboot"
    RESUME = "resume"

    @property
    def verb(self) -> str:
        """The action in a sentence."""
        return "shut down" if self is Action.SHUTDOWN else self.value

    @property
    def powers_off(self) -> bool:
        """Whether the guest is off afterwards."""
        return self in (Action.SHUTDOWN, Action.STOP)


@dataclass(frozen=True, slots=True)
class PowerGuest:
    """A guest whose power state is changed.

    Attributes:
        ha_state: the requested HA state if HA manages the guest; empty if ``qm`` or ``pct`` acts on it directly.
        hibernated: the VM is off and has saved its RAM, which a start restores.
        instance: identifies the guest's process before a reboot.
        link: set for the start of a guest that is held for another cluster.
    """

    vmid: int
    type: str
    node: str
    name: str = ""
    startup: Startup = field(default_factory=Startup)
    ha_state: str = ""
    hibernated: bool = False
    instance: str = ""
    link: SiteLink | None = None

    @property
    def place(self) -> PlacedGuest:
        """The guest on its node."""
        return PlacedGuest(self.vmid, self.type, self.node)

    @property
    def label(self) -> str:
        """The guest in a plan: ``VM 100 (web) on pve01``."""
        return f"{self.short_label}{f' ({self.name})' if self.name else ''} on {self.node}"

    @property
    def short_label(self) -> str:
        """The guest in a message: ``VM 100``."""
        return self.promise(running=True).label

    @property
    def sid(self) -> str:
        """The guest's name as an HA resource."""
        return self.promise(running=True).sid

    def promise(self, *, running: bool) -> GuestPromise:
        """Return the guest's planned state. HA may choose another node."""
        return GuestPromise(self.vmid, self.type, running, "" if self.ha_state else self.node)


@dataclass(frozen=True, slots=True)
class BlockedGuest:
    """A selected guest that cannot be changed, with the code of the finding and the reason, which may state an age."""

    guest: PowerGuest
    code: str
    reason: str = field(compare=False)


@dataclass(frozen=True, slots=True)
class Premise:
    """The guests to change, and those that cannot be changed.

    Attributes:
        ha_node: the node that runs ``ha-manager``; empty if no guest is managed by HA.
        without_overrule: nodes whose ``qm stop`` and ``pct stop`` lack ``--overrule-shutdown``.
        to_hold, hold_node: the guests that are held for another cluster first, and the node that does it.
        stopped: those of *to_hold* that are off already.
        settled: the guests whose recorded start is removed after the change.
        may_be_rescue: a node is offline or a start was recorded, so the advice polls for the stage of a rescue.
    """

    guests: tuple[PowerGuest, ...]
    blocked: tuple[BlockedGuest, ...] = ()
    ha_node: str = ""
    without_overrule: tuple[str, ...] = ()
    to_hold: tuple[int, ...] = ()
    hold_node: str = ""
    stopped: tuple[int, ...] = ()
    settled: tuple[int, ...] = ()
    may_be_rescue: bool = field(default=False, compare=False)
