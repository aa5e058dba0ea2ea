"""Continue the rescue that an open run has held up, once that run has released its lease."""

from __future__ import annotations

from collections.abc import Callable, Collection

from pvefleet.core.task_call import TaskCall
from pvefleet.facts.section import Reads
from pvefleet.features.guests import rescue
from pvefleet.model.cluster import Cluster


def rescue_command(
    observe: Callable[[Reads], Cluster], nodes: Collection[str], down: Collection[str]
) -> TaskCall | None:
    """Return the next command for the guests of the run's *nodes*, or an empty string if none is being rescued.

    A failover is advised only from the nodes that are confirmed *down*. The run may have shut another down on purpose.
    """
    guests = rescue.rescued_guests(observe(rescue.READS)).values()
    return rescue.next_command(
        [guest for guest in guests if guest.home in (down if guest.node == guest.home else nodes)]
    )
