"""The sections that fill the common fields of :class:`NodeFacts`. Almost every poll reads one of them."""

from __future__ import annotations

from pvefleet.facts.host import machine
from pvefleet.facts.pve import fingerprint, pmxcfs
from pvefleet.facts.quorum import corosync
from pvefleet.facts.section import Section

BASE = Section("base", (*machine.SOURCES, *fingerprint.SOURCES, *corosync.SOURCES, *pmxcfs.SOURCES, pmxcfs.FOLDERS))
"""The host, corosync and its configuration, pmxcfs and the guest list. Commands need not request it."""
QUORUM = Section("quorum", (*machine.SOURCES, *fingerprint.SOURCES, *corosync.QUORUM_SOURCES, *pmxcfs.SOURCES))
"""Replaces BASE for changes to guests, which need neither corosync's link status nor its cmap."""
NO_BASE = Section("no-base", ())
"""Omits BASE from a poll that reads only the guests' marks and the tasks."""
