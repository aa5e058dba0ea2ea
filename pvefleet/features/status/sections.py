"""The sections of ``cluster.status``. This module imports only facts, so that the poll can start early."""

from pvefleet.facts.agent.black_box import BLACK_BOX
from pvefleet.facts.agent.guard import GUARD
from pvefleet.facts.backup.takeovers import TAKEOVERS
from pvefleet.facts.guests.held import HELD_GUESTS
from pvefleet.facts.guests.listing import GUESTS
from pvefleet.facts.guests.machine_states import MACHINE_STATES
from pvefleet.facts.guests.owed_starts import OWED_STARTS
from pvefleet.facts.guests.replication import REPLICATION
from pvefleet.facts.host.next_boot import NEXT_BOOT
from pvefleet.facts.host.services import UNIT_JOURNALS, UNIT_STATES
from pvefleet.facts.host.usage import ROOT_DISK, STATISTICS
from pvefleet.facts.isolation import ISOLATION
from pvefleet.facts.pve.database_error import DATABASE_ERROR
from pvefleet.facts.pve.ha import HA
from pvefleet.facts.quorum.corosync import REACH
from pvefleet.facts.runs.held_run import RUNS
from pvefleet.facts.runs.last_shutdown import LAST_SHUTDOWN
from pvefleet.facts.storage.device_mapper import MAPPED_DEVICES
from pvefleet.features.certificates.sources.handshake import FAILED_HANDSHAKE
from pvefleet.features.diagnosis.sources.mounts import MOUNTS
from pvefleet.features.diagnosis.sources.pool_health import POOL_STATES
from pvefleet.features.guests.sources.trials import ACTIVE_RESTORE_TEST
from pvefleet.features.status.sources.memory_usage import MEMORY_USAGE

USAGE_SECTIONS = (ROOT_DISK, MEMORY_USAGE, STATISTICS)
SERVICE_SECTIONS = (UNIT_STATES, UNIT_JOURNALS)
STATUS_SECTIONS = (
    *(REACH, RUNS, GUESTS, MACHINE_STATES, HA, REPLICATION, NEXT_BOOT, BLACK_BOX, LAST_SHUTDOWN),
    *(POOL_STATES, MOUNTS, *USAGE_SECTIONS, *SERVICE_SECTIONS, ISOLATION, HELD_GUESTS, MAPPED_DEVICES),
    *(ACTIVE_RESTORE_TEST, TAKEOVERS, DATABASE_ERROR, OWED_STARTS, FAILED_HANDSHAKE, GUARD),
)
"""The sections that ``cluster.status`` always reads."""
