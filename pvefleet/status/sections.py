"""The sections of ``cluster.status``. This module imports only facts, so that the poll can start early."""

from pvefleet.facts.black_box import BLACK_BOX
from pvefleet.facts.corosync import REACH
from pvefleet.facts.device_mapper import POOLS_OF_PAUSED_VMS
from pvefleet.facts.guests import GUESTS
from pvefleet.facts.ha import HA
from pvefleet.facts.held_guests import HELD_GUESTS
from pvefleet.facts.held_run import RUNS
from pvefleet.facts.isolation import ISOLATION
from pvefleet.facts.last_shutdown import LAST_SHUTDOWN
from pvefleet.facts.machine_states import MACHINE_STATES
from pvefleet.facts.mounts import MOUNTS
from pvefleet.facts.next_boot import NEXT_BOOT
from pvefleet.facts.replication import REPLICATION
from pvefleet.facts.restore_tests import ACTIVE_RESTORE_TEST
from pvefleet.facts.services import STOPPED_DAEMONS, UNIT_JOURNALS
from pvefleet.facts.takeovers import TAKEOVERS
from pvefleet.facts.usage import MEMORY_USAGE, ROOT_DISK, STATISTICS
from pvefleet.facts.zfs_pools import POOL_STATES

USAGE_SECTIONS = (ROOT_DISK, MEMORY_USAGE, STATISTICS)
SERVICE_SECTIONS = (STOPPED_DAEMONS, UNIT_JOURNALS)
STATUS_SECTIONS = (
    *(REACH, RUNS, GUESTS, MACHINE_STATES, HA, REPLICATION, NEXT_BOOT, BLACK_BOX, LAST_SHUTDOWN),
    *(POOL_STATES, MOUNTS, *USAGE_SECTIONS, *SERVICE_SECTIONS, ISOLATION, HELD_GUESTS, POOLS_OF_PAUSED_VMS),
    *(ACTIVE_RESTORE_TEST, TAKEOVERS),
)
"""The sections that ``cluster.status`` always reads."""
